# The tools that ./dev cannot install by itself. Debian 12 has the clang-format that lint needs.
ARG DEBIAN_IMAGE=debian:12
ARG MICROMAMBA_IMAGE=mambaorg/micromamba:2

FROM ${MICROMAMBA_IMAGE} AS micromamba

FROM ${DEBIAN_IMAGE}
COPY --from=micromamba /bin/micromamba /usr/local/bin/
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl git libicu72
RUN micromamba create -q -y -p /opt/dotnet -c conda-forge dotnet=10 && \
    ln -s /opt/dotnet/lib/dotnet/dotnet /usr/local/bin/
ENV DOTNET_ROOT=/opt/dotnet/lib/dotnet
