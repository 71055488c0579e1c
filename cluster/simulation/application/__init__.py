"""The system as an unchanged application sees it. Start reading at ``hosting.py``."""
