"""Finds and configures the dotnet command, for the release packer and the tests."""

import os
import shutil
from pathlib import Path

NOT_FOUND = "no .NET 11 SDK in DOTNET_ROOT or PATH; see docs/bindings/dotnet.md"


def find():
    """Return the path of a dotnet command that has SDK 11, or None."""
    for search_path in (os.environ.get("DOTNET_ROOT"), None):
        program = shutil.which("dotnet", path=search_path)
        if program and any(Path(program).resolve().parent.glob("sdk/11.*")):
            return program
    return None


def is_required():
    """Return whether a missing SDK is an error, as in CI, instead of a reason to skip a step."""
    return bool(os.environ.get("PAWL_REQUIRE_DOTNET"))


def environment(home):
    """Return variables that turn telemetry off and keep dotnet's caches in the folder `home`."""
    return {
        "DOTNET_CLI_TELEMETRY_OPTOUT": "1",
        "DOTNET_NOLOGO": "1",
        "NUGET_PACKAGES": str(home / ".nuget/packages"),
        "DOTNET_CLI_HOME": str(home),
        "DOTNET_GENERATE_ASPNET_CERTIFICATE": "0",
        "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE": "1",
        "DOTNET_EnableDiagnostics": "0",
        "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1",
    }
