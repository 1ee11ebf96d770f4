"""Builds and checks the self-contained libpawl of one target, in build-dist/TARGET."""

import inspect
import os
import re
import shutil
import sys
from pathlib import Path

import cache
import libpq
import prepare
from check_symbols import declared
from sources import HIREDIS, NGHTTP2, OPENSSL, POSTGRESQL, PROTOBUF_C, ZOOKEEPER

SOURCE = Path(__file__).resolve().parents[2]
DIST = SOURCE / "build-dist"
# The libraries that are part of each operating system or of its C library.
SYSTEM_LIBRARIES = {
    "linux": r"lib(c|m|dl|rt|pthread)\.so(\.\d)?|ld-linux-.*",
    "windows": r"(?i)(kernel32|advapi32|user32|secur32|shell32|ws2_32|bcrypt|crypt32|"
    r"api-ms-win-.*)\.dll",
    "darwin": r"/usr/lib/libSystem\.B\.dylib",
}


def zig_libc():
    return Path(shutil.which("zig")).resolve().parents[1] / "lib/zig/libc"


def write_cross_file(target, folder, ssl_prefix, pq_prefix, prefix):
    """Describe the compiler to Meson, and the dependencies to pkg-config."""
    for name, source, root, flags in [
        ("openssl", OPENSSL, ssl_prefix, "-lssl -lcrypto"),
        ("libcrypto", OPENSSL, ssl_prefix, "-lcrypto"),
        ("libpq", POSTGRESQL, pq_prefix, "-lpq"),
        ("hiredis", HIREDIS, prefix, "-lhiredis"),
        ("libnghttp2", NGHTTP2, prefix, "-lnghttp2"),
        ("libprotobuf-c", PROTOBUF_C, prefix, "-lprotobuf-c"),
    ]:
        (folder / f"{name}.pc").write_text(
            f"libdir={root}/lib\nName: {name}\nDescription:\nVersion: {source.version}\n"
            f'Libs: "-L{root}/lib" {flags}\n'
        )
    c_args = [
        *(f"-isystem{root}/include" for root in (ssl_prefix, pq_prefix, prefix)),
        "-DNGHTTP2_STATICLIB",
        "-ffunction-sections",
        "-fdata-sections",
    ]
    # Without these flags and -dynamic, zig spends minutes on libraries for Meson's test programs.
    cc = [*target.cc, "-g0", "-fno-sanitize=undefined"]
    (folder / "cross.ini").write_text(f"""[binaries]
c = {cc}
ar = ['zig', 'ar']
pkg-config = 'pkg-config'
[built-in options]
c_args = {c_args}
c_link_args = ['-dynamic']
[properties]
zookeeper_libdir = '{prefix}/lib'
pkg_config_libdir = '{folder}'
needs_exe_wrapper = true
[host_machine]
system = '{target.system}'
cpu_family = '{target.cpu}'
cpu = '{target.cpu}'
endian = 'little'
""")


def compile_static(target, ssl_prefix, pq_prefix, prefix):
    """Return libpawl.a, compiled by the project's own Meson build."""
    # Meson reads a cross file only once, so a change to it needs a new folder.
    inputs = (ssl_prefix, pq_prefix, prefix, inspect.getsource(write_cross_file))
    folder = DIST / target.name / f"meson-{cache.digest(inputs)}"
    # zig's local cache must be on the file system of the objects: see use_toolchain().
    env = dict(os.environ, PKG_CONFIG_LIBDIR=str(folder), ZIG_LOCAL_CACHE_DIR=str(folder / "zig"))
    if not (folder / "build.ninja").exists():
        folder.mkdir(parents=True, exist_ok=True)
        write_cross_file(target, folder, ssl_prefix, pq_prefix, prefix)
        cache.run(
            "meson",
            "setup",
            folder,
            SOURCE,
            "--cross-file",
            folder / "cross.ini",
            "-Dprograms=false",
            "-Dbundled_openssl=true",
            "-Ddebug=false",
            "-Dwerror=true",
            "-Detcd=enabled",
            "-Dpostgresql=enabled",
            f"-Dzookeeper={'enabled' if target.has_zookeeper else 'disabled'}",
            env=env,
        )
    cache.run("ninja", "-C", folder, "--quiet", "-k0", f"-j{cache.JOBS}", "src/libpawl.a", env=env)
    return folder / "src/libpawl.a"


def link(target, static, archives, output):
    """The options correspond to those of libpawl_shared in src/meson.build."""
    if target.system == "linux":
        cache.run(
            *target.cc,
            "-O2",
            "-s",
            "-shared",
            "-o",
            output,
            "-Wl,-soname,libpawl.so",
            "-Wl,--whole-archive",
            static,
            "-Wl,--no-whole-archive",
            *archives,
            f"-Wl,--version-script,{SOURCE}/src/libpawl.sym",
            "-Wl,--gc-sections",
            "-Wl,-z,defs",
            "-Wl,-z,nodelete",
            "-Wl,-z,now",
            "-Wl,-Bsymbolic",
        )
    elif target.system == "windows":
        exports = static.with_suffix(".def")
        exports.write_text("\n".join(["EXPORTS", *sorted(declared(SOURCE / "include")), ""]))
        cache.run(
            *target.cc,
            "-O2",
            "-s",
            "-shared",
            "-o",
            output,
            exports,
            static,
            *archives,
            f"-Wl,--out-implib,{static.with_suffix('.lib')}",
            "-Wl,--gc-sections",
            "-Wl,-z,defs",
            "-ladvapi32",
            "-lws2_32",
            "-lbcrypt",
            "-lcrypt32",
            "-lsecur32",
            "-lshell32",
        )
    else:  # zig's own linker for macOS cannot limit the exports.
        oldest = target.triple.partition("macos.")[2]
        cache.run(
            "ld64.lld",
            "-dylib",
            "-o",
            output,
            "-install_name",
            "@rpath/libpawl.dylib",
            "-arch",
            target.cpu.replace("aarch64", "arm64"),
            "-platform_version",
            "macos",
            oldest,
            oldest,
            "-force_load",
            static,
            *archives,
            zig_libc() / "darwin/libSystem.tbd",
            "-exported_symbol",
            "_pawl_*",
            "-dead_strip",
            "-x",
            "-adhoc_codesign",
        )


def exported_symbols(target, library):
    if target.system == "windows":
        return set(re.findall(r"Name: (\S+)", cache.run("llvm-readobj", "--coff-exports", library)))
    if target.system == "darwin":
        trie = cache.run("llvm-objdump", "--macho", "--exports-trie", library)
        return set(re.findall(r"^0x\w+ +_?(\S+)", trie, re.M))
    return set(re.findall(r" [^A] (\w+)", cache.run("llvm-nm", "-D", "--defined-only", library)))


def check(target, library):
    exported, public = exported_symbols(target, library), declared(SOURCE / "include")
    needed = re.findall(r"^  (\S+)$", cache.run("llvm-readobj", "--needed-libs", library), re.M)
    problems = [
        *(f"exports {name}, which is not public" for name in sorted(exported - public)),
        *(f"does not export {name}" for name in sorted(public - exported)),
        *(
            f"needs {name}, which is not a system library"
            for name in needed
            if not re.fullmatch(SYSTEM_LIBRARIES[target.system], name)
            and name != "@rpath/libpawl.dylib"
        ),
    ]  # its own name
    if problems:
        sys.exit("\n".join(f"dev: {library} {problem}" for problem in problems))


def build(target):
    """Return the path of the library."""
    ssl_prefix, pq_prefix, prefix = prepare.build_dependencies(target)
    cache.say(f"building libpawl for {target.name}")
    static = compile_static(target, ssl_prefix, pq_prefix, prefix)
    library = DIST / target.name / target.library
    link(
        target,
        static,
        [
            *sorted(prefix.glob("lib/*.a")),
            pq_prefix / "lib/libpq.a",
            ssl_prefix / "lib/libssl.a",
            ssl_prefix / "lib/libcrypto.a",
        ],
        library,
    )
    check(target, library)
    return library


def licenses(target):
    """Map a file name to the text, for everything that the library contains besides pawl."""
    files = {
        OPENSSL: ["LICENSE.txt"],
        HIREDIS: ["COPYING"],
        NGHTTP2: ["COPYING"],
        PROTOBUF_C: ["LICENSE"],
        POSTGRESQL: ["COPYRIGHT"],
    }
    if target.has_zookeeper:
        files[ZOOKEEPER] = [
            f"zookeeper-client/zookeeper-client-c/{name}"
            for name in ["NOTICE.txt", "LICENSE", "src/hashtable/LICENSE.txt"]
        ]
    texts = {
        f"{source.name}-{source.version}.txt": b"\n".join(
            (source.unpack() / name).read_bytes() for name in names
        )
        for source, names in files.items()
    }
    texts["postgresql-port.txt"] = libpq.notices()
    # For the compiler's runtime library. zig's conda package does not install this text.
    texts["zig.txt"] = (SOURCE / "tools/dist/zig-license.txt").read_bytes()
    if target.system == "windows":
        texts["mingw-w64.txt"] = (zig_libc() / "mingw/COPYING").read_bytes()
    return texts


def license_expression(targets):
    """The SPDX expression for a package with the libraries of these targets."""
    has_mingw = any(target.system == "windows" for target in targets)
    return (
        "MIT AND Apache-2.0 AND BSD-2-Clause AND BSD-3-Clause AND ISC AND PostgreSQL"
        + " AND ZPL-2.1" * has_mingw
    )
