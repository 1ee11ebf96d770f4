"""Packs the self-contained libraries into wheels and NuGet packages, in build-dist/packages."""

import os
import sys
import tempfile
from pathlib import Path

import build_backend
import cache
import dotnet_cli
from library import DIST, SOURCE, license_expression, licenses

PACKAGES = DIST / "packages"


def write_wheel(target, library):
    build_backend.write_wheel(
        PACKAGES,
        target.wheel_tag,
        library.name,
        library.read_bytes(),
        license_expression([target]),
        licenses(target),
    )


def write_sdist():
    build_backend.build_sdist(PACKAGES)


def write_nuget(libraries):
    """`libraries` maps each target to the path of its library."""
    dotnet = dotnet_cli.find()
    if dotnet is None:
        if dotnet_cli.is_required():
            sys.exit(f"dev: {dotnet_cli.NOT_FOUND}")
        cache.say(f"not building the NuGet packages: {dotnet_cli.NOT_FOUND}")
        return
    files = {}
    for target, library in libraries.items():
        files[f"runtimes/{target.name}/native/{library.name}"] = library.read_bytes()
        files.update({f"licenses/{name}": text for name, text in licenses(target).items()})
    with tempfile.TemporaryDirectory() as folder:
        for name, data in files.items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_bytes(data)
        cache.run(
            dotnet,
            "pack",
            SOURCE / "bindings/dotnet",
            "-c",  # the default is Debug in a folder without a solution, as in the Dockerfile
            "Release",
            "-o",
            PACKAGES,
            "--artifacts-path",
            DIST / "dotnet",
            "--disable-build-servers",
            f"-p:PawlDistFiles={folder}",
            f"-p:PawlDistLicense={license_expression(libraries)}",
            env={**os.environ, **dotnet_cli.environment(DIST / "dotnet")},
        )
