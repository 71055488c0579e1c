"""The fixed names in a backup's directory. Every restore looks for them, so this module imports little."""

from typing import Final

MANIFEST_NAME: Final = "manifest.json"
FUNCTIONS_NAME: Final = "functions.dump"
USERS_NAME: Final = "users.acl"
