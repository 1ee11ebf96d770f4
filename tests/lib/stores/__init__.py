"""Private lock stores and databases for the tests and for ./dev run.

Each module here, except base, defines one store: a subclass of Store, exported as STORE. The
module's name, with "-" for "_", is the store's name and its group in tools/packages.list.
"""
import importlib
import pkgutil


def names():
    return sorted(module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__)
                  if module.name != "base")


def create(name, folder=None):
    """Return the named store, not yet started. See Store for `folder`."""
    return importlib.import_module(f"{__name__}.{name.replace('-', '_')}").STORE(folder)
