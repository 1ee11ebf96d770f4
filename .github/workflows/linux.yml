# Lint, the tests and the sanitizers. A release needs all of them.
name: Linux

on: workflow_call

permissions:
  contents: read

env:
  PAWL_REQUIRE_LINT: "1"
  PAWL_REQUIRE_STORES: "1"
  PAWL_WERROR: "1"
  TEST_JOBS: "8" # as in .ci/run

jobs:
  tests:
    runs-on: ubuntu-latest
    container:
      image: ${{ matrix.image }}
      options: --privileged # for namespaces and packet filters
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        image: ["debian:12", "debian:13"]
    env:
      DOTNET_SYSTEM_GLOBALIZATION_INVARIANT: "1"
      PAWL_REQUIRE_DOTNET: "1"
      PAWL_REQUIRE_FAULTS: "1"
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: actions/setup-dotnet@v6
        with:
          global-json-file: global.json
      - uses: mamba-org/setup-micromamba@v3 # for the lint tools and other server versions
      - run: ./dev lint
        if: matrix.image == 'debian:12'
      - run: ./dev test
      - run: ./dev test --slow
      - run: PAWL_EVERY_POINT=1 ./dev test --all -k test_replies.c
      - run: ./dev test-servers
      - run: ./dev test --overload

  sanitizers:
    runs-on: ubuntu-latest
    container:
      image: debian:13
      # ThreadSanitizer turns off address randomization, which the default profile forbids.
      options: --security-opt seccomp=unconfined
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        sanitizer: [address, thread]
    steps:
      - uses: actions/checkout@v7
      - run: ./dev sanitize ${{ matrix.sanitizer }}
