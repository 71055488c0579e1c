"""The link between the engine for shared records and a server: its clients, users, libraries and files."""
