"""The database transactions that keep a lock until their end."""
