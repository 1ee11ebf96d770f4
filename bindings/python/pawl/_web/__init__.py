"""The locks of a web request, for pawl.asgi and pawl.django."""
