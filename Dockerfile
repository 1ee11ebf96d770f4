# docker build --target packages --output packages .    the NuGet packages and the wheels
# docker build --tag pawl .                             an image with the programs
#
# See docs/install.md.

# Debian 12 or 13.
ARG DEBIAN_IMAGE=debian:13-slim
# Only /bin/micromamba is used.
ARG MICROMAMBA_IMAGE=mambaorg/micromamba:2

FROM ${MICROMAMBA_IMAGE} AS micromamba

# The other stages copy from this one. Their layers stay cached while the files that they copy have
# the same content.
FROM ${DEBIAN_IMAGE} AS source
WORKDIR /src
COPY . .
# A checkout on Windows may have CRLF line endings, which break the scripts.
RUN grep -rIlZP '\r$' . | xargs -0 -r sed -i 's/\r$//'
RUN mkdir /apt && awk '/^(build|dist) / { sub(/\|.*/, "", $2); print $2 > ("/apt/" $1) }' tools/packages.list

FROM ${DEBIAN_IMAGE} AS compiler
ENV DEBIAN_FRONTEND=noninteractive
COPY --from=source /apt/build /apt/
RUN apt-get update && xargs -a /apt/build apt-get install -y --no-install-recommends ca-certificates

FROM compiler AS toolchain
COPY --from=source /apt/dist /apt/
# apt's lists stay: if a project's own server is unreachable, its source comes from Debian's mirror.
# Java's package needs the folder of man pages, which a slim image may lack.
RUN mkdir -p /usr/share/man/man1 && \
    apt-get update && xargs -a /apt/dist apt-get install -y --no-install-recommends curl
COPY --from=micromamba /bin/micromamba /usr/local/bin/
WORKDIR /dist
COPY --from=source /src/tools/dist/cache.py ./
RUN python3 -c 'import cache; cache.use_toolchain()' && \
    micromamba clean -q -y --force-pkgs-dirs
RUN curl -fsSLo /tmp/install.sh https://dot.net/v1/dotnet-install.sh && \
    bash /tmp/install.sh --channel 11.0 --install-dir /opt/dotnet
ENV DOTNET_ROOT=/opt/dotnet PAWL_REQUIRE_DOTNET=1

FROM toolchain AS dist
# Separated by spaces. ./dev help lists them.
ARG TARGETS="linux-x64 win-x64"
COPY --from=source /src/tools/dist/dependencies.py /src/tools/dist/libpq.py \
    /src/tools/dist/openssl.py /src/tools/dist/prepare.py /src/tools/dist/sources.py \
    /src/tools/dist/targets.py ./
RUN JOBS=$(nproc) python3 prepare.py ${TARGETS}
COPY --from=source /src /src
RUN sh /src/dev dist ${TARGETS}

FROM scratch AS packages
COPY --from=dist /src/build-dist/packages /

FROM compiler AS programs
WORKDIR /src
COPY --from=source /src .
RUN meson setup build -Ddebug=false -Dtests=false -Detcd=enabled -Dpostgresql=enabled -Dzookeeper=enabled && \
    ninja -C build outputs.stamp && \
    install -D -s -t /out/bin build/bin/pawl build/bin/pawl-dashboard build/bin/pawl-orders && \
    install -D -s -t /out/lib build/lib/libpawl.so.0
# hiredis and the ZooKeeper client are linked statically, so their licenses go with the programs.
# Debian's copyright file lacks ZooKeeper's NOTICE, which zookeeper-license.txt has.
RUN install -D -m 644 -t /out/share/doc/pawl LICENSE tools/dist/zookeeper-license.txt && \
    cp /usr/share/doc/libhiredis-dev/copyright /out/share/doc/pawl/hiredis && \
    cp /usr/share/doc/libzookeeper-st-dev/copyright /out/share/doc/pawl/zookeeper
# The packages of the shared libraries. Their names differ between Debian releases.
RUN objdump -p /out/bin/* /out/lib/* | awk '/NEEDED +lib/ && !/libpawl/ { print "*/" $2 }' | \
    xargs dpkg -S | cut -d : -f 1 | sort -u > /apt/run

FROM ${DEBIAN_IMAGE} AS image
COPY --from=programs /apt/run /tmp/
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive xargs -a /tmp/run apt-get install -y --no-install-recommends ca-certificates && \
    rm -r /var/lib/apt/lists/* /tmp/run && \
    useradd --uid 10001 --home-dir /data --no-create-home pawl && \
    install -d -o pawl -g pawl /data
COPY --from=programs /out /usr/local
# A number, so that Kubernetes can verify runAsNonRoot.
USER 10001
WORKDIR /data
CMD ["pawl", "--help"]
