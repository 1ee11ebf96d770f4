"""Builds a static OpenSSL with only what a TLS client needs."""
import shutil
import tempfile
from pathlib import Path

import cache
from sources import OPENSSL

DISABLED = """
    shared module dso engine apps tests docs makedepend legacy deprecated autoload-config winstore
    ui-console async thread-pool filenames
    dgram http quic dtls tls1 tls1_1 comp psk srp srtp nextprotoneg ssl-trace multiblock
    cms cmp ts ct ocsp rfc3779
    dsa ml-dsa slh-dsa ec2m gost sm2 sm3 sm4 aria camellia bf cast des idea rc2 rc4 seed ocb siv
    argon2 blake2 cmac md4 mdc2 rmd160 scrypt siphash whirlpool
""".split()


def configure_arguments(target):
    arguments = [target.openssl, *(f"no-{feature}" for feature in DISABLED), "-O1", "-g0",
                 "-ffunction-sections", "-fdata-sections", "-fstack-protector-strong",
                 f"CC={' '.join(target.cc)}", "AR=zig ar", "RANLIB=zig ranlib"]
    if target.system == "windows":
        # Skips unused parts of windows.h, which take two thirds of the compile time.
        arguments += ["-D__X86INTRIN_H", "-DNOGDI", "-DNOSERVICE", "-DNOMCX", "-DNOIME"]
    if target.system == "darwin":
        # zig has no CommonCrypto headers. OpenSSL then reads /dev/urandom.
        arguments += ["-DOPENSSL_NO_APPLE_CRYPTO_RANDOM"]
    return arguments


def build(target):
    """Return a cached folder with include/ and lib/."""
    arguments = configure_arguments(target)
    # OpenSSL's default location of certificates becomes a folder that nobody can create.
    no_folder = "OPENSSLDIR=" + ("NUL:" if target.system == "windows" else "/dev/null")

    def compile_into(prefix):
        source = OPENSSL.unpack()
        with tempfile.TemporaryDirectory(prefix="pawl-openssl-") as folder:
            work = Path(folder)
            cache.run("perl", source / "Configure", *arguments, cwd=work)
            cache.run("make", "-s", f"-j{cache.JOBS}", no_folder, "build_libs", cwd=work)
            for tree in [source, work]:
                shutil.copytree(tree / "include/openssl", prefix / "include/openssl",
                                dirs_exist_ok=True)
            (prefix / "lib").mkdir()
            for library in ["libssl.a", "libcrypto.a"]:
                shutil.copy(work / library, prefix / "lib")

    inputs = (OPENSSL.sha256, cache.ZIG, arguments, no_folder)
    return cache.folder(f"openssl-{target.name}", inputs, compile_into)
