"""Follows the sessions and connections of SQLAlchemy."""
