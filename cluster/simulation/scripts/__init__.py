"""The named scenarios, by subject. Most are fixed stories of rare orders of events."""
