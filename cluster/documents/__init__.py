"""JSON documents: the value, paths and the commands. A node imports this folder at its first document or command."""
