# Builds the self-contained libraries on Linux, and tests them on real Linux, Windows and macOS.
# The artifact "packages" leaves out a target whose build failed, and a system whose tests failed.
# Without linux-x64 or win-x64, that artifact is not created.
name: Platforms

on: workflow_call

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target: [linux-x64, linux-arm64, linux-musl-x64, linux-musl-arm64, win-x64, osx-arm64, osx-x64]
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/cache@v6
        with:
          path: ~/.cache/pawl
          key: dist-${{ matrix.target }}-${{ hashFiles('tools/dist/**') }}
      - run: ./dev dist ${{ matrix.target }}
      - uses: actions/upload-artifact@v7
        with:
          name: built-${{ matrix.target }}
          overwrite: true
          path: |
            build-dist/*/libpawl.*
            build-dist/packages/*.whl

  test:
    if: ${{ !cancelled() }}
    needs: build
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - system: linux
            runner: ubuntu-latest
            library: build-dist/linux-x64/libpawl.so
            link: -Wl,-rpath,.
          - system: win
            runner: windows-latest
            library: build-dist/win-x64/libpawl.dll
            link: -lws2_32 -lcrypt32
          - system: osx
            runner: macos-latest
            library: build-dist/osx-arm64/libpawl.dylib
            link: -I/opt/homebrew/include -L/opt/homebrew/lib -Wl,-rpath,.
    env:
      PAWL_LIBRARY: ${{ github.workspace }}/${{ matrix.library }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          pattern: built-${{ matrix.system }}-*
          merge-multiple: true
          path: build-dist
      - uses: actions/setup-dotnet@v6
        with:
          global-json-file: global.json
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - name: Install cmocka and Redis, which starts as a service
        if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y libcmocka-dev redis-server
      - name: Install cmocka and start Redis
        if: runner.os == 'macOS'
        run: |
          brew install cmocka redis
          redis-server --daemonize yes
          until redis-cli ping; do sleep 1; done
      - name: Install cmocka and start Memurai, a port of Redis
        if: runner.os == 'Windows'
        run: |
          /c/msys64/usr/bin/pacman -Sy --noconfirm mingw-w64-ucrt-x86_64-{gcc,cmocka}
          choco install -y memurai-developer
          echo "PAWL_REDIS_SERVER=$PROGRAMFILES/Memurai/memurai.exe" >>"$GITHUB_ENV"
      - name: Enable AOF, without which the store does not count as healthy
        shell: python
        run: |
          import socket
          with socket.create_connection(("127.0.0.1", 6379), timeout=30) as redis:
              redis.sendall(b"CONFIG SET appendonly yes\r\n")
              reply = redis.recv(1024)
          assert reply == b"+OK\r\n", reply
      - name: Conformance
        run: |
          # On Windows, GITHUB_PATH would come after Git's folders, whose DLLs have the same names.
          export PATH="/c/msys64/ucrt64/bin:$PATH"
          cp ${{ matrix.library }} .
          cc -Iinclude -Itests tests/conformance/*.c tests/lib/{events,timing}.c \
            ${{ matrix.library }} ${{ matrix.link }} -lcmocka -o conformance
          ./conformance memory://
          ./conformance "$(python3 -c 'import pathlib; print((pathlib.Path.cwd() / "locks").as_uri())')"
          ./conformance redis://localhost
      - name: .NET binding
        run: dotnet test
      - name: Python binding
        env:
          PAWL_LIBRARY: ""
        run: |
          pip install --no-index --find-links build-dist/packages pawl-lock
          python - <<'PYTHON'
          import time, pawl
          with pawl.Client("redis://localhost").lock("renewed", lease=2) as handle:
              time.sleep(5)
              handle.check()
          PYTHON
      - uses: actions/upload-artifact@v7
        with:
          name: passed-${{ matrix.system }}
          overwrite: true
          path: build-dist/*/libpawl.*

  pack:
    if: ${{ !cancelled() }}
    needs: test
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 30
    env:
      DOTNET_SYSTEM_GLOBALIZATION_INVARIANT: "1"
      PAWL_REQUIRE_DOTNET: "1"
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: actions/setup-dotnet@v6
        with:
          global-json-file: global.json
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/download-artifact@v8
        with:
          pattern: passed-*
          merge-multiple: true
          path: build-dist
      - name: linux-x64 and win-x64 must have passed their tests
        run: ls build-dist/linux-x64/libpawl.so build-dist/win-x64/libpawl.dll
      - run: ./dev dist --pack
        env:
          PAWL_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          overwrite: true
          path: build-dist/packages
