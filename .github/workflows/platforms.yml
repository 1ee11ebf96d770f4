# Builds the self-contained libraries on Linux, and tests them on real Windows and macOS.
# This workflow passes actionlint, but has not run on GitHub yet.
name: Platforms

on: workflow_call

permissions:
  contents: read

jobs:
  dist:
    runs-on: ubuntu-latest
    container: debian:12
    timeout-minutes: 120
    env:
      DOTNET_SYSTEM_GLOBALIZATION_INVARIANT: "1"
      PAWL_REQUIRE_DOTNET: "1"
    steps:
      - run: apt-get update && apt-get install -y bzip2 ca-certificates curl git
      - uses: actions/checkout@v4
      - uses: actions/setup-dotnet@v4
        with:
          dotnet-version: "10.0.x"
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/cache@v4
        with:
          path: ~/.cache/pawl
          key: dist-${{ hashFiles('tools/dist/**') }}
          restore-keys: dist-
      - run: ./dev dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: |
            build-dist/*/libpawl.*
            build-dist/packages

  test:
    needs: dist
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - runner: windows-latest
            library: build-dist/win-x64/libpawl.dll
            link: -lws2_32 -lcrypt32
          - runner: macos-latest
            library: build-dist/osx-arm64/libpawl.dylib
            link: -I/opt/homebrew/include -L/opt/homebrew/lib -Wl,-rpath,.
    env:
      PAWL_LIBRARY: ${{ github.workspace }}/${{ matrix.library }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: build-dist
      - uses: actions/setup-dotnet@v4
        with:
          dotnet-version: "10.0.x"
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - name: Install cmocka and start Redis
        if: runner.os == 'macOS'
        run: brew install cmocka redis && redis-server --daemonize yes
      - name: Install cmocka and start Memurai, a port of Redis
        if: runner.os == 'Windows'
        run: |
          /c/msys64/usr/bin/pacman -Sy --noconfirm mingw-w64-ucrt-x86_64-{gcc,cmocka}
          echo C:/msys64/ucrt64/bin >>"$GITHUB_PATH"
          choco install -y memurai-developer
      - name: Conformance
        run: |
          cp ${{ matrix.library }} .
          cc -Iinclude -Itests tests/conformance/*.c tests/lib/{events,timing}.c \
            ${{ matrix.library }} ${{ matrix.link }} -lcmocka -o conformance
          ./conformance memory://
          ./conformance "$(python3 -c 'import pathlib; print((pathlib.Path.cwd() / "locks").as_uri())')"
          ./conformance redis://localhost
      - name: .NET binding
        run: dotnet test tests/bindings/dotnet --filter 'ReentryTests|RegistrationTests|TelemetryTests'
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
