"""The third-party sources of the self-contained libraries, pinned by checksum."""

import hashlib
import shutil
import subprocess
import sys
import urllib.request
from dataclasses import dataclass

import cache


@dataclass(frozen=True)
class Source:
    name: str  # also the name of Debian's source package
    version: str
    url: str  # {0} is the version
    sha256: str

    def unpack(self):
        """Return the folder with the unpacked source. Do not modify it."""
        return cache.folder(f"{self.name}-{self.version}", self.sha256, self._download)

    def _download(self, folder):
        folder.mkdir()
        archive = folder / "archive"
        failures = []
        for download in [self._from_upstream, self._from_debian, self._from_security_updates]:
            try:
                download(archive)
            except (OSError, subprocess.CalledProcessError) as error:
                failures.append(str(error))
                continue
            found = hashlib.sha256(archive.read_bytes()).hexdigest()
            if found == self.sha256:
                cache.run("tar", "-xf", archive, "-C", folder, "--strip-components=1")
                archive.unlink()
                return
            failures.append(f"the SHA-256 is {found}, not {self.sha256}")
        sys.exit(
            f"dev: cannot download {self.url.format(self.version)}: {failures[0]}\n"
            f"     nor Debian's copy: {'; '.join(failures[1:])}"
        )

    def _from_upstream(self, archive):
        with urllib.request.urlopen(self.url.format(self.version), timeout=20) as reply:
            with open(archive, "wb") as file:
                shutil.copyfileobj(reply, file)

    def _from_debian(self, archive, label="Debian", pool="pool"):
        """Download Debian's copy of the same file from the mirror that apt is configured for."""
        mirrors = subprocess.check_output(
            ["apt-get", "indextargets", "--format", "$(REPO_URI)", f"Label: {label}"], text=True
        )
        if not mirrors:
            raise OSError(f"apt knows no mirror of {label}")
        file = f"{self.name}_{self.version}.orig.tar.{self.url.rpartition('.')[2]}"
        url = f"{mirrors.split()[0]}{pool}/main/{self.name[0]}/{self.name}/{file}"
        archive.unlink(missing_ok=True)
        subprocess.run(
            ["/usr/lib/apt/apt-helper", "download-file", url, str(archive)],
            capture_output=True,
            check=True,
        )

    def _from_security_updates(self, archive):
        self._from_debian(archive, "Debian-Security", "pool/updates")


OPENSSL = Source(
    "openssl",
    "3.5.10",
    "https://github.com/openssl/openssl/releases/download/openssl-{0}/openssl-{0}.tar.gz",
    "809c73022dfbda5dc7c6c6908cb838d59cbbace61c02f4e6b5cbf0b3c456ca03",
)
HIREDIS = Source(
    "hiredis",
    "1.2.0",
    "https://github.com/redis/hiredis/archive/refs/tags/v{0}.tar.gz",
    "82ad632d31ee05da13b537c124f819eb88e18851d9cb0c30ae0552084811588c",
)
NGHTTP2 = Source(
    "nghttp2",
    "1.70.0",
    "https://github.com/nghttp2/nghttp2/releases/download/v{0}/nghttp2-{0}.tar.gz",
    "aa317e2cf9dca6afa0aed68f8fad6ff303ec6982e25a78c75c0b65e2b9b3ded5",
)
PROTOBUF_C = Source(
    "protobuf-c",
    "1.5.1",
    "https://github.com/protobuf-c/protobuf-c/releases/download/v{0}/protobuf-c-{0}.tar.gz",
    "20d1dc257da96f8ddff8be4dd9779215bbd0a6069ed53bbe9de38fa7629be06b",
)
ZOOKEEPER = Source(
    "zookeeper",
    "3.9.3",
    "https://archive.apache.org/dist/zookeeper/zookeeper-{0}/apache-zookeeper-{0}.tar.gz",
    "8bf0b9f872b3c0a6e64f8bc55ffb44cbff6e2712f6467ee5164ca6847466b31b",
)
POSTGRESQL = Source(
    "postgresql-17",
    "17.12",
    "https://ftp.postgresql.org/pub/source/v{0}/postgresql-{0}.tar.bz2",
    "9cf136a703d8ee2f83465c43be4e9e8e7930c82b0bfba13be7e2537be769ac55",
)
CMOCKA = Source(
    "cmocka",
    "1.1.7",
    "https://cmocka.org/files/1.1/cmocka-{0}.tar.xz",
    "810570eb0b8d64804331f82b29ff47c790ce9cd6b163e98d47a4807047ecad82",
)
