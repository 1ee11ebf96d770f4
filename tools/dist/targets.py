"""The platforms that ./dev dist builds for, named by their .NET runtime identifiers."""

import sys
from dataclasses import dataclass


@dataclass(frozen=True)
class Target:
    name: str
    triple: str  # for zig; it includes the oldest supported glibc or macOS
    openssl: str  # for OpenSSL's Configure
    wheel_tag: str

    @property
    def cpu(self):
        return self.triple.split("-")[0]

    @property
    def system(self):
        """The operating system, as Meson names it."""
        return {"linux": "linux", "win": "windows", "osx": "darwin"}[self.name.split("-")[0]]

    @property
    def library(self):
        """The file name. On Windows, pawl.dll would collide with the .NET assembly Pawl.dll."""
        return "libpawl." + {"linux": "so", "windows": "dll", "darwin": "dylib"}[self.system]

    @property
    def has_zookeeper(self):
        return self.system != "windows"

    @property
    def cc(self):
        return ["zig", "cc", "-target", self.triple]


TARGETS = {
    target.name: target
    for target in [
        Target("linux-x64", "x86_64-linux-gnu.2.17", "linux-x86_64", "manylinux_2_17_x86_64"),
        Target("linux-arm64", "aarch64-linux-gnu.2.17", "linux-aarch64", "manylinux_2_17_aarch64"),
        Target("linux-musl-x64", "x86_64-linux-musl", "linux-x86_64", "musllinux_1_2_x86_64"),
        Target("linux-musl-arm64", "aarch64-linux-musl", "linux-aarch64", "musllinux_1_2_aarch64"),
        Target("win-x64", "x86_64-windows-gnu", "mingw64", "win_amd64"),
        Target("osx-arm64", "aarch64-macos.11.0", "darwin64-arm64", "macosx_11_0_arm64"),
        Target("osx-x64", "x86_64-macos.11.0", "darwin64-x86_64", "macosx_11_0_x86_64"),
    ]
}


def select(names):
    """Return the targets with these names, or all targets if there is no name."""
    for name in names:
        if name not in TARGETS:
            sys.exit(f"dev: unknown target '{name}'; choose from {', '.join(TARGETS)}")
    return [TARGETS[name] for name in names or TARGETS]
