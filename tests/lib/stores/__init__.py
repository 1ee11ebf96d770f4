"""Private lock stores and databases for the tests and for ./dev run.

Each module here, except base, defines one store: a subclass of Store, exported as STORE. The
module's name, with "-" for "_", is the store's name and its group in tools/packages.list.
"""

import importlib
import pkgutil


def store_class(name):
    return importlib.import_module(f"{__name__}.{name.replace('-', '_')}").STORE


def names(kind="lock"):
    modules = (module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__))
    return sorted(name for name in modules if name != "base" and store_class(name).kind == kind)


def create(name, folder=None):
    """Return the named store, not yet started. See Store for `folder`."""
    return store_class(name)(folder)
