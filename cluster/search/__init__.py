"""Search: indexes over hashes and documents, and queries. A node imports this folder at its first index or command."""
