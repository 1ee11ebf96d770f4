"""Which task or thread is running, and which others wait for it."""
