"""JSON documents: the value, paths and the commands. A node imports this directory at its first document or command."""
