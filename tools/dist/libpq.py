"""Builds a static libpq, without PostgreSQL's own build systems.

Those probe the compiler for the whole server, and need bison and flex. libpq needs few of their
results, and they are known for every target. It gets TLS, but no GSSAPI, LDAP or translations.
"""

import shutil
import sys
import tempfile
from pathlib import Path

import cache
import dependencies
from sources import POSTGRESQL

SOURCES = {
    "interfaces/libpq": """fe-auth fe-auth-scram fe-cancel fe-connect fe-exec fe-misc fe-protocol3
                           fe-secure fe-secure-common fe-secure-openssl fe-trace libpq-events
                           pqexpbuffer""",
    # hmac_openssl.c uses deprecated functions, which pawl's OpenSSL lacks.
    "common": """base64 cryptohash_openssl encnames hmac ip link-canary md5_common pg_prng saslprep
                 scram-common string unicode_norm wchar""",
    "port": """chklocale explicit_bzero getpeereid inet_net_ntop noblock pg_bitutils pg_strong_random
               pgstrcasecmp snprintf strerror strlcat strlcpy timingsafe_bcmp user""",
}
WINDOWS_SOURCES = {
    "interfaces/libpq": "pthread-win32 win32",
    "port": """dirmod inet_aton open pgsleep win32common win32error win32gai_strerror win32ntdll
               win32setlocale win32stat""",
}

# Each entry replaces the text from its first string to the end of its second one.
TLS_CHANGES = [
    # Use the system's roots if the server must be verified and there is no file of roots. A list of
    # revoked certificates works only with such a file, so with a list the error stays.
    (
        'if (strcmp(fnbuf, "system") == 0)',
        "",
        """if (strcmp(fnbuf, "system") == 0 ||
            (conn->sslmode[0] == 'v' && !conn->sslrootcert && !conn->sslcrl && !conn->sslcrldir &&
             stat(fnbuf, &buf) != 0))""",
    ),
    # pawl knows where those roots are: see src/backend/postgresql/bundled_libpq.c.
    (
        "static int	verify_cb(",
        "",
        "int pawli_pg_use_system_roots(SSL_CTX *ctx);\nstatic int verify_cb(",
    ),
    ("SSL_CTX_set_default_verify_paths(", "", "pawli_pg_use_system_roots("),
    ("&&\n\t\t\t\t\t\tstrcmp(conn->sslrootcert,", '"system") == 0', ""),  # it may be NULL now
    # Windows verifies on a helper thread. The socket is writable, so the caller polls meanwhile.
    (
        "return PGRES_POLLING_READING;",
        "",
        "return PGRES_POLLING_READING;\ncase SSL_ERROR_WANT_RETRY_VERIFY:",
    ),
    # libpq copies functions of OpenSSL's socket BIO, with getters that are deprecated since OpenSSL
    # 3.5. Of those functions it needs only a successful flush.
    (
        "!BIO_meth_set_gets(res,",
        "BIO_meth_get_callback_ctrl(biom))",
        "!BIO_meth_set_ctrl(res, my_sock_ctrl)",
    ),
    (
        "static BIO_METHOD *my_bio_methods;",
        "",
        """static BIO_METHOD *my_bio_methods;
        static long my_sock_ctrl(BIO *h, int cmd, long num, void *ptr) { return cmd == BIO_CTRL_FLUSH; }""",
    ),
]
# Only the server needs this function. Wine lacks it, and then libpq can open no file.
NTDLL_CHANGES = [('{"NtFlushBuffersFileEx",', "}", "")]


def change(path, changes):
    text = path.read_text()
    for first, last, replacement in changes:
        if text.count(first) != 1:
            sys.exit(
                f"dev: {path.name} of PostgreSQL {POSTGRESQL.version} must have {first!r} once"
            )
        start = text.index(first)
        end = text.index(last, start + len(first)) + len(last)
        text = text[:start] + replacement + text[end:]
    path.write_text(text)


def configuration(target):
    """Return the macros of pg_config.h. All targets have 64 bits."""
    major, minor = map(int, POSTGRESQL.version.split("."))
    is_windows, is_mac = target.system == "windows", target.system == "darwin"
    features = """USE_OPENSSL HAVE_ASN1_STRING_GET0_DATA HAVE_BIO_METH_NEW HAVE_OPENSSL_INIT_SSL
                  HAVE_SSL_CTX_SET_CERT_CB HAVE_X509_GET_SIGNATURE_INFO PG_USE_STDBOOL HAVE_INET_PTON
                  HAVE_SOCKLEN_T HAVE_STRINGS_H HAVE_DECL_STRNLEN HAVE_FSEEKO HAVE__BUILTIN_CLZ
                  HAVE__BUILTIN_CTZ HAVE__BUILTIN_OP_OVERFLOW HAVE__STATIC_ASSERT""".split()
    if is_windows:
        features += ["HAVE_LONG_LONG_INT_64", "HAVE_CRTDEFS_H"]
    else:
        features += [
            "HAVE_LONG_INT_64",
            "HAVE_INET_ATON",
            "HAVE_LANGINFO_H",
            "HAVE_STRERROR_R",
            "HAVE_DECL_FDATASYNC",
        ]
    if is_mac:
        features += ["HAVE_GETPEEREID", "HAVE_DECL_STRLCAT", "HAVE_DECL_STRLCPY"]
    if is_mac or "musl" in target.name:
        features += ["STRERROR_R_INT"]
    return {
        **dict.fromkeys(features, 1),
        "PG_VERSION": f'"{POSTGRESQL.version}"',
        "PG_MAJORVERSION": f'"{major}"',
        "PG_VERSION_NUM": major * 10000 + minor,
        "DEF_PGPORT": 5432,
        "DEF_PGPORT_STR": '"5432"',
        "PG_INT64_TYPE": "long long int" if is_windows else "long int",
        "INT64_MODIFIER": '"ll"' if is_windows else '"l"',
        "SIZEOF_LONG": 4 if is_windows else 8,
        "SIZEOF_SIZE_T": 8,
        "SIZEOF_VOID_P": 8,
        "MAXIMUM_ALIGNOF": 8,
        "BLCKSZ": 8192,
        "XLOG_BLCKSZ": 8192,
        "MEMSET_LOOP_LIMIT": 1024,
        "PG_KRB_SRVNAM": '"postgres"',
        "PG_C_PRINTF_ATTRIBUTE": "printf",
        "pg_restrict": "__restrict",
        # Old names, which pawl's OpenSSL lacks.
        "SSL_get_peer_certificate": "SSL_get1_peer_certificate",
        "SSLerr(function, reason)": "",
    }


def write_headers(target, source, folder):
    macros = configuration(target)
    (folder / "pg_config.h").write_text(
        "".join(f"#define {name} {value}\n" for name, value in macros.items())
    )
    (folder / "pg_config_ext.h").write_text(f"#define PG_INT64_TYPE {macros['PG_INT64_TYPE']}\n")
    # The place of pg_service.conf. On Windows, any user could create a folder with this path.
    (folder / "pg_config_paths.h").write_text(
        f'#define SYSCONFDIR "{"NUL:" if target.system == "windows" else "/etc/postgresql-common"}"\n'
    )
    system = "win32" if target.system == "windows" else target.system
    shutil.copy(source / f"include/port/{system}.h", folder / "pg_config_os.h")


def notices():
    """Return the opening comments of the files that PostgreSQL has taken from other projects."""
    port = POSTGRESQL.unpack() / "src/port"
    return b"\n".join(
        (port / f"{name}.c").read_bytes().partition(b"#include")[0]
        for name in [
            "inet_aton",
            "inet_net_ntop",
            "snprintf",
            "strlcat",
            "strlcpy",
            "timingsafe_bcmp",
        ]
    )


def build(target, ssl_prefix):
    """Return a cached folder with include/ and lib/."""

    def compile_into(prefix):
        source = POSTGRESQL.unpack() / "src"
        lists = [*SOURCES.items(), *(WINDOWS_SOURCES.items() if target.system == "windows" else [])]
        files = {
            name: source / folder / f"{name}.c" for folder, names in lists for name in names.split()
        }
        if target.system == "darwin":  # its C library has these
            del files["getpeereid"], files["strlcat"], files["strlcpy"]
        with tempfile.TemporaryDirectory(prefix="pawl-libpq-") as folder:
            work = Path(folder)
            write_headers(target, source, work)
            for name, changes in ("fe-secure-openssl", TLS_CHANGES), ("win32ntdll", NTDLL_CHANGES):
                if name in files:
                    files[name] = Path(shutil.copy(files[name], work))
                    change(files[name], changes)
            dependencies.install_headers(
                [
                    source / "interfaces/libpq/libpq-fe.h",
                    source / "include/postgres_ext.h",
                    work / "pg_config_ext.h",
                ],
                prefix / "include",
            )
            folders = [
                work,
                ssl_prefix / "include",
                source / "include",
                source / "port",
                source / "interfaces/libpq",
            ]
            if target.system == "windows":
                folders += [source / "include/port/win32"]
            flags = ["-DFRONTEND", "-D_GNU_SOURCE", "-fno-strict-aliasing", "-fwrapv"]
            dependencies.compile_archive(
                target,
                prefix / "lib/libpq.a",
                files.values(),
                [*flags, *(f"-I{folder}" for folder in folders)],
            )

    inputs = (
        POSTGRESQL,
        cache.ZIG,
        target,
        ssl_prefix,
        dependencies.CFLAGS,
        Path(__file__).read_text(),
    )
    return cache.folder(f"libpq-{target.name}", inputs, compile_into)
