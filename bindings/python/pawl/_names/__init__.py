"""The name templates of the lock decorator."""
