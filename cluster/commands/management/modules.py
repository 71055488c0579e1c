"""MODULE (moduleCommand in module.c). This server cannot load modules. It lists those whose commands it has."""

from __future__ import annotations

from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, array, bulk, integer
from cluster.store.sessions.modules import MODULE_VERSION, listed_modules
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session


@command("module|list")
def module_list(client: Session, argv: list[bytes]) -> bytes:
    rest = [bulk(b"ver"), integer(MODULE_VERSION), bulk(b"path"), bulk(b""), bulk(b"args"), EMPTY_ARRAY]
    names = listed_modules(client.server)
    return array([client.encoder.map([bulk(b"name"), bulk(name.encode()), *rest]) for name in names])


@command("module|load", Flag.PROTECTED)
@command("module|loadex", Flag.PROTECTED)
def module_load(client: Session, argv: list[bytes]) -> bytes:
    name = argv[2].decode("utf-8", "backslashreplace")
    client.server.log.warning(f"Module {name} failed to load: this server cannot load modules")
    raise CommandError(b"ERR Error loading the extension. Please check the server logs.")


@command("module|unload", Flag.PROTECTED)
def module_unload(client: Session, argv: list[bytes]) -> bytes:
    if argv[2].decode("latin-1") in listed_modules(client.server):
        raise CommandError(b"ERR Error unloading module: the module is a part of the server")
    raise CommandError(b"ERR Error unloading module: no such module with that name")
