# The tools that ./dev cannot install by itself. Debian 12 has the clang-format that lint needs.
ARG DEBIAN_IMAGE=debian:12
ARG MICROMAMBA_IMAGE=mambaorg/micromamba:2

FROM ${MICROMAMBA_IMAGE} AS micromamba

FROM ${DEBIAN_IMAGE}
COPY --from=micromamba /bin/micromamba /usr/local/bin/
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl git libicu72
RUN curl -fsSLo /tmp/install.sh https://dot.net/v1/dotnet-install.sh && \
    bash /tmp/install.sh --channel 11.0 --install-dir /opt/dotnet && \
    ln -s /opt/dotnet/dotnet /usr/local/bin/
ENV DOTNET_ROOT=/opt/dotnet
