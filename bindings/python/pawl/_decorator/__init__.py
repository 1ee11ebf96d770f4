"""The lock decorator, and its checks for code that would run without the lock."""
