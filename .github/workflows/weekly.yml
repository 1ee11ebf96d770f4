# The checks that take too long for every change, or that can start to fail without a change.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  DOTNET_SYSTEM_GLOBALIZATION_INVARIANT: "1"
  PAWL_REQUIRE_FAULTS: "1"
  PAWL_REQUIRE_STORES: "1"
  PAWL_WERROR: "1"

jobs:
  long:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged # for namespaces and packet filters
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Simulator with fresh seeds
            run: |
              for option in '' --failover --defaults --sentinel --cluster --redlock; do
                ./dev sim $option --first "$(date +%s)00000" --seeds 100000 --seconds 900
              done
          - name: Ordered recipe with fresh seeds
            run: PAWL_SIM_FIRST_SEED="$(date +%s)" ./dev sim recipe
          - name: Fault injection with fresh seeds
            run: |
              for store in redis sentinel cluster redlock postgresql etcd zookeeper file; do
                ./dev fault-injection --store "$store" --minutes 5
              done
          - name: Spin models
            run: ./dev test --all model
          - name: Mutants
            run: ./dev mutants
          - name: Fuzzing
            run: ./dev fuzz --minutes 10
          - name: Comparison with SET NX
            run: ./dev compare
          - name: Accounts of orders and jobs
            run: ./dev accounts
    steps:
      - run: apt-get update && apt-get install -y ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: actions/setup-dotnet@v6
        with:
          global-json-file: global.json
      - run: ${{ matrix.run }}

  # The README's two commands, in an unprivileged container with nothing installed.
  systems:
    runs-on: ubuntu-latest
    container:
      image: ${{ matrix.image }}
      options: --init # reaps the processes that the tests orphan
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        image: ["ubuntu:22.04", "ubuntu:24.04", "ubuntu:26.04", "debian:testing"]
    env:
      PAWL_REQUIRE_FAULTS: ""
      # Ubuntu 22.04's etcd and ZooKeeper are too old.
      PAWL_REQUIRE_STORES: ${{ matrix.image != 'ubuntu:22.04' && '1' || '' }}
    defaults:
      run:
        working-directory: 我的 项目 # a user's path can have spaces, and need not be ASCII
    steps:
      - uses: actions/checkout@v7
        with:
          path: 我的 项目
      - run: ./dev run --detach && examples/orders/verify.sh --port 5000 --logs .run && ./dev stop
      - run: ./dev test
      # The Python binding depends on internals of FastAPI and Django.
      - run: ./dev test --all bindings/python
        if: matrix.image == 'debian:testing'

  rocky:
    runs-on: ubuntu-latest
    container: rockylinux/rockylinux:9
    timeout-minutes: 30
    env:
      PAWL_REQUIRE_STORES: ""
    steps:
      - run: |
          dnf install -y epel-release
          dnf install -y --enablerepo=crb findutils gcc git meson util-linux hiredis-devel \
            jansson-devel libmicrohttpd-devel libpq-devel openssl-devel sqlite-devel
      - uses: actions/checkout@v7
      - run: ./dev build --no-tests && meson install -C build --no-rebuild
      - run: pawl run --url file:///tmp/locks job -- pawl-dashboard --version

  # The recovery rules read the text of INFO and CLUSTER NODES, which any release can change.
  newest-server:
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        server: [redis-server, valkey-server]
    env:
      PAWL_REDIS_SERVER: /opt/server/bin/${{ matrix.server }}
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: micromamba create -y -p /opt/server -c conda-forge ${{ matrix.server }}
      - run: ./dev test --all backends conformance faults -k 'redis or sentinel or cluster or redlock'
      - run: ./dev test --all programs/dashboard/test_critical_alerts.py

  # Debian has OpenSSL 3. Version 4 differs most in how it cleans up at exit. Debian's libpq
  # keeps using version 3, so this also tests both versions in one process.
  openssl-4:
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 60
    env:
      PKG_CONFIG_PATH: /opt/openssl/lib/pkgconfig
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: micromamba create -y -p /opt/openssl -c conda-forge openssl=4
      - run: ./dev build && ldd build/lib/libpawl.so.0 | grep libssl.so.4
      - run: ./dev test --all unit platform conformance backends/postgresql programs/cli/test_tls.py

  # The Python binding depends on how the interpreter and contextlib look up __exit__. Install no
  # compiled package, such as psycopg2: it would select an older Python until it has been rebuilt.
  newest-python:
    runs-on: ubuntu-latest
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: micromamba create -y -p /opt/python -c conda-forge python pytest pytest-timeout pytest-xdist redis-py
      - run: ./dev install test && ./dev build --no-tests
      - run: |
          /opt/python/bin/python -m pytest tests/bindings/python -m 'not slow' -k 'not postgres' \
            --ignore tests/bindings/python/test_fastapi_shapes.py

  # Pawl.AspNetCore depends on internals of ASP.NET Core.
  newest-dotnet:
    runs-on: ubuntu-latest
    container: debian:13
    timeout-minutes: 60
    steps:
      - run: apt-get update && apt-get install -y ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: actions/setup-dotnet@v6
        with:
          global-json-file: global.json
      - name: Install the newest runtime of each channel
        run: |
          curl -fsSL -o /tmp/install.sh https://dot.net/v1/dotnet-install.sh
          for channel in LTS STS; do
            bash /tmp/install.sh --channel "$channel" --runtime aspnetcore \
              --install-dir "$DOTNET_ROOT" --skip-non-versioned-files
          done
      - run: ./dev test --all bindings -k dotnet
        env:
          DOTNET_ROLL_FORWARD: LatestMajor
          PAWL_REQUIRE_DOTNET: "1"
