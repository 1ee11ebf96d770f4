"""Builds a static OpenSSL with only what a TLS client needs."""

import re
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
# Configure has no option for these files. They are empty with the features above disabled, or
# neither pawl nor libpq reaches them. If that changes, the link fails with an undefined symbol.
UNUSED = """
    aes_cfb aes_ecb aes_misc aes_ofb aes_wrap aesni-mb-x86_64 api argon2 asn1_item_list asn_mime
    async_posix async_win bf_lbuf bf_nbio bf_null bio_asn1 bio_b64 bio_cb bio_ndef bio_ok bio_pk7
    bio_ssl bn_exp2 bn_gf2m bn_mpi bn_nist bn_srp bss_acpt bss_bio bss_conn bss_dgram bss_dgram_pair
    bss_fd bss_log cmeth_lib cts128 cversion d1_srtp d2i_param d2i_pu decoder_err der_digests_gen
    der_ec_key dh_meth dh_prn dh_rfc5114 dsa_ctrl dso_dl dso_dlfcn dso_vms dso_win32 e_aria e_bf
    e_cast e_des e_des3 e_idea e_null e_rc2 e_rc4 e_rc4_hmac_md5 e_rc5 e_sm4 e_xcbc_d ebcdic ec2_oct
    ec2_smpl ec_deprecated ec_print ecp_nist encoder_err err_all_legacy ess_asn1 ess_lib f_impl32
    hpke info kdf_err lh_stats md5_one o_init ocb128 p12_crt p12_npas p5_scrypt p_open p_seal
    pbe_scrypt pem_sign pk7_mime pk7_smime poll_immediate quic_tls_api quic_vlint rand_cpu_arm64
    rand_cpu_x86 rand_deprecated rand_tsc randfile rsa_meth rsa_prn scrypt seed_src_jitter
    sha1-mb-x86_64 sha1_one sha256-mb-x86_64 siv128 ssl_cert_comp ssl_err_legacy ssl_stat ssl_txt
    ssl_utst store_strings t1_trce t_acert t_bitst t_crl t_req t_spki tasn_scn threads_lib
    threads_none tls_srp txt_db v3_addr v3_asid x509_meth x509_r2x x509aset x509spki x86_64-gf2m
    x_ietfatt xts128gb
""".split()
# OpenSSL generates its x64 assembly code for the compiler's version. This script reports none, so
# OpenSSL leaves out the AVX variants: they are slow to generate, and speed up only bulk transfers.
# The code for the AES and SHA instructions remains.
COMPILER_WITHOUT_AVX = '[ "$1" != --version ] || echo clang without a version'


def configure_arguments(target):
    arguments = [
        target.openssl,
        *(f"no-{feature}" for feature in DISABLED),
        "-O1",
        "-g0",
        "-w",
        "-ffunction-sections",
        "-fdata-sections",
        "-fstack-protector-strong",
        f"CC={' '.join(target.cc)}",
        "AR=zig ar",
        "RANLIB=zig ranlib",
    ]
    if target.system == "windows":
        # Skips unused parts of windows.h, which take two thirds of the compile time.
        arguments += ["-D__X86INTRIN_H", "-DNOGDI", "-DNOSERVICE", "-DNOMCX", "-DNOIME"]
    if target.system == "darwin":
        # zig has no CommonCrypto headers. OpenSSL then reads /dev/urandom.
        arguments += ["-DOPENSSL_NO_APPLE_CRYPTO_RANDOM"]
    return arguments


def needed_objects(makefile, library):
    lines = re.findall(rf"^\t\$\(AR\) \$\(ARFLAGS\) {library} (.*)", makefile, re.M)
    return [
        path
        for path in " ".join(lines).split()
        if Path(path).stem.partition("-lib-")[2] not in UNUSED
    ]


def compile_libraries(work, prefix, variables):
    """Build libssl.a and libcrypto.a in the configured folder `work`."""

    def make(*arguments):
        cache.run("make", "-s", f"-j{cache.JOBS}", *variables, *arguments, cwd=work)

    makefile = (work / "Makefile").read_text()
    libraries = {name: needed_objects(makefile, name) for name in ["libssl.a", "libcrypto.a"]}
    assembly = [
        source
        for path, source in re.findall(r"^(\S+): (\S+\.s)$", makefile, re.M)
        if path in libraries["libcrypto.a"]
    ]
    (work / "without-avx").write_text(COMPILER_WITHOUT_AVX)
    make("CC=sh without-avx", "build_generated", *assembly)
    (prefix / "lib").mkdir(parents=True)
    for name, objects in libraries.items():
        make(*objects)
        cache.run("zig", "ar", "rcs", prefix / "lib" / name, *objects, cwd=work)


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
            compile_libraries(work, prefix, [no_folder])
            for tree in [source, work]:
                shutil.copytree(
                    tree / "include/openssl", prefix / "include/openssl", dirs_exist_ok=True
                )

    inputs = (OPENSSL.sha256, cache.ZIG, arguments, no_folder, UNUSED, COMPILER_WITHOUT_AVX)
    return cache.folder(f"openssl-{target.name}", inputs, compile_into)
