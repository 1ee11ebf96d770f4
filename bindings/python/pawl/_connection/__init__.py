"""A libpawl client in this process: its calls, threads, log, forks and exit."""
