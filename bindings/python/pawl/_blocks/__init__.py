"""The `with` statement on a lock, and re-entry from the code inside it."""
