"""Installs the NuGet packages of ./dev dist into new projects, which hold a lock past its lease."""

import json
import os
import shutil
import subprocess
import sys
import zipfile

import pytest

import dotnet_sdk
import runners
import setup_step
import stores
from cases import SOURCE, VERSION
from runners import BUILT, TARGETS, cache, library
from stores.redis import RedisServer

sys.path.append(f"{SOURCE}/bindings/python")

import packages as packer

pytestmark = pytest.mark.xdist_group("nuget")

PACKAGES = library.DIST / "packages"

CONSOLE = """using Microsoft.Extensions.DependencyInjection;
using Pawl;
using var locks = new LockProvider(args[0], new() { Lease = TimeSpan.FromSeconds(3) });
await locks.RunAsync("订单:1", async (handle, lost) =>
{
    await Task.Delay(handle.Lease + TimeSpan.FromSeconds(1), lost);
    await using var nested = await locks.AcquireAsync("订单:1");
    Console.WriteLine($"token {(await locks.InspectAsync("订单:1"))!.Holders[0].FencingToken} on {Environment.Version}");
}, TimeSpan.FromMinutes(1));
new ServiceCollection().AddPawl(args[0]); // so that the trimmer checks it too
"""
WEB = """using Medallion.Threading;
var builder = WebApplication.CreateBuilder();
builder.Logging.ClearProviders();
builder.Services.AddPawlDistributedLock(args[0], options => options.Lease = TimeSpan.FromSeconds(3));
var app = builder.Build();
app.MapGet("/{id}", async (string id, IDistributedLockProvider locks, CancellationToken lost) =>
{
    await Task.Delay(4000, lost);
    return await locks.TryAcquireLockAsync($"order:{id}") is null ? $"token held on {Environment.Version}" : "free";
}).WithLock("order:{id}");
app.Urls.Add("http://127.0.0.1:0");
await app.StartAsync();
Console.WriteLine(await new HttpClient(new HttpClientHandler { UseProxy = false }).GetStringAsync($"{app.Urls.Single()}/1"));
"""
HOSTED = """using Pawl.Scheduling;
var builder = WebApplication.CreateBuilder();
builder.Logging.ClearProviders();
builder.Services.AddPawl(args[0]).AddLeaderService<Work>("leader").AddScheduledJob<Work>("job", "* * * * * *");
var app = builder.Build();
app.MapPawlDashboard("/locks").AllowAnonymous();
app.Urls.Add("http://127.0.0.1:0");
Work.IsStartUpContext.Value = true;
await app.StartAsync();
if ((await Task.WhenAll(Work.Led.Task, Work.Ran.Task).WaitAsync(TimeSpan.FromMinutes(1))).Contains(true))
    throw new InvalidDataException("the leader or the job has inherited an AsyncLocal value");
var http = new HttpClient(new HttpClientHandler { UseProxy = false });
foreach (var (path, text) in new[] { ("", "<title>"), ("/zh_CN.json", "healthy"), ("/api/locks", "leader"), ("/api/doctor", "AOF") })
{
    if (!(await http.GetStringAsync($"{app.Urls.Single()}/locks{path}")).Contains(text))
        throw new InvalidDataException(path);
}
Console.WriteLine($"token shown on {Environment.Version}");
await app.StopAsync();

class Work : BackgroundService, IScheduledJob
{
    public static readonly AsyncLocal<bool> IsStartUpContext = new();
    public static readonly TaskCompletionSource<bool> Led = new(), Ran = new();
    public Task RunAsync(ScheduledRun run, CancellationToken ct) => Task.Run(() => Ran.TrySetResult(IsStartUpContext.Value));
    protected override Task ExecuteAsync(CancellationToken ct) => Task.Run(() => Led.TrySetResult(IsStartUpContext.Value));
}
"""
HOSTED_PACKAGES = ["Pawl.AspNetCore", "Pawl.Scheduling"]
# .NET needs a C++ runtime, and Debian has none for musl. musl can load conda-forge's if this stands
# in for glibc. The last function skips thread-local destructors: with that C++ runtime, a .NET
# program that ends a thread crashes otherwise, also without pawl.
GLIBC_STUB = """char __cpu_model[16], __strftime_l;
void __cpu_indicator_init(void) {}
int __cxa_thread_atexit_impl(void) { return 0; }
"""


def needs(name):
    return pytest.mark.skipif(TARGETS[name] not in BUILT, reason=f"{name} was not built")


def run(*command, cwd):
    return subprocess.run(
        command,
        cwd=cwd,
        input="",
        capture_output=True,
        text=True,
        env={**os.environ, **dotnet_sdk.ENVIRONMENT},
    )


def assert_holds_lock(*command, cwd, url=None):
    with RedisServer(tcp=True, unix=None) as redis:
        done = run(*command, url or redis.url, cwd=cwd)
    assert done.returncode == 0 and done.stdout.startswith("token "), done.stdout + done.stderr
    assert " on 11." in done.stdout


@pytest.fixture
def console(tmp_path):
    return dotnet_sdk.Application(tmp_path, PACKAGES, CONSOLE)


@needs("linux-x64")
def test_portable_application_on_linux(console):
    output = console.publish()
    assert "AspNetCore" not in (output / "app.runtimeconfig.json").read_text()
    assert_holds_lock(dotnet_sdk.find(), "app.dll", cwd=output)
    with stores.create("zookeeper") as store:
        assert_holds_lock(dotnet_sdk.find(), "app.dll", cwd=output, url=store.url)


@pytest.fixture(scope="module")
def on_windows(tmp_path_factory):
    """A function that returns the command for a portable application's folder.

    The shared runtime is made from NuGet's packs. They lack dotnet.exe, so app.exe starts app.dll.
    """
    root = tmp_path_factory.mktemp("windows-dotnet")
    web = dotnet_sdk.Application(root, PACKAGES, "return;", ["Pawl.AspNetCore"])
    output = web.publish("-r", "win-x64", "--self-contained")
    options = json.loads((output / "app.runtimeconfig.json").read_bytes())["runtimeOptions"]
    for framework in options["includedFrameworks"]:
        name, version = framework["name"], framework["version"]
        pack = dotnet_sdk.NUGET_CACHE / f"{name.lower()}.runtime.win-x64" / version
        for part in (*pack.glob("runtimes/win-x64/lib/*"), *pack.glob("runtimes/win-x64/native")):
            shutil.copytree(part, root / "shared" / name / version, dirs_exist_ok=True)
    (root / "host/fxr" / version).mkdir(parents=True)
    shutil.copy(output / "hostfxr.dll", root / "host/fxr" / version)
    wine = ["env", f"DOTNET_ROOT=Z:{root}", *runners.wine()]
    return lambda folder: [*wine, shutil.copy(output / "app.exe", folder)]


@needs("win-x64")
def test_leader_job_and_dashboard_under_wine(on_windows, tmp_path):
    app = dotnet_sdk.Application(tmp_path, PACKAGES, HOSTED, HOSTED_PACKAGES)
    assert_holds_lock(*on_windows(app.publish()), cwd=app.output)


@needs("win-x64")
def test_portable_application_under_wine(on_windows, console):
    command = on_windows(console.publish())
    assert_holds_lock(*command, cwd=console.output)
    done = run(*command, "zookeeper://localhost", cwd=console.output)
    assert done.returncode != 0 and "ZooKeeper is not available on Windows" in done.stderr


@needs("linux-x64")
@pytest.mark.parametrize(
    "code, packages",
    [
        pytest.param(CONSOLE, ["Pawl"], id="console"),
        pytest.param(WEB, ["Pawl.AspNetCore", "Pawl.DistributedLock"], id="web"),
        pytest.param(HOSTED, HOSTED_PACKAGES, id="hosted"),
    ],
)
def test_self_contained_application(code, packages, tmp_path):
    app = dotnet_sdk.Application(tmp_path, PACKAGES, code, packages)
    assert_holds_lock("./app", cwd=app.publish("-r", "linux-x64", "--self-contained"))


@needs("linux-x64")
@pytest.mark.parametrize(
    "properties, files",
    [
        pytest.param(
            "PublishSingleFile=true;IncludeNativeLibrariesForSelfExtract=true",
            {"app"},
            id="single-file",
        ),
        pytest.param(
            "PublishSingleFile=true;PublishTrimmed=true", {"app", "libpawl.so"}, id="trimmed"
        ),
        pytest.param("PublishAot=true", {"app", "libpawl.so"}, id="native-aot"),
    ],
)
def test_deployment_form(properties, files, console, tmp_path):
    """A trimming warning fails the build."""
    output = console.publish("-r", "linux-x64", "--self-contained", f"-p:{properties}")
    assert {path.name for path in output.iterdir()} - {"app.pdb", "app.dbg"} == files
    assert_holds_lock("env", f"DOTNET_BUNDLE_EXTRACT_BASE_DIR={tmp_path}", output / "app", cwd="/")


@needs("linux-musl-x64")
def test_musl(console):
    output = console.publish("-r", "linux-musl-x64", "--self-contained")
    built = library.DIST / "linux-musl-x64/libpawl.so"
    assert (output / "libpawl.so").read_bytes() == built.read_bytes()

    for name in ["libstdc++.so.6", "libgcc_s.so.1"]:
        shutil.copy(cache.conda("libstdcxx", "libstdcxx=16") / "lib" / name, output)
    subprocess.run(
        ["cc", "-shared", "-nostdlib", "-xc", "-", "-o", output / "ld-linux-x86-64.so.2"],
        input=GLIBC_STUB,
        text=True,
        check=True,
    )
    # The application looks for its files beside the running program, which is the loader.
    shutil.copy(
        runners.debian_root(TARGETS["linux-musl-x64"]) / "lib/x86_64-linux-musl/libc.so",
        output / "ld-musl",
    )
    assert_holds_lock("./ld-musl", "--library-path", output, "./app", cwd=output)


@pytest.mark.parametrize("runtime", ["linux-arm", "win-x86"])
def test_publishing_for_a_platform_without_a_library_is_an_error(runtime, console):
    with pytest.raises(AssertionError, match=f"PAWL001.*no native library for {runtime}"):
        console.publish("-r", runtime, "-p:UseAppHost=false")


def test_assemblies_are_optimized_wherever_the_packer_starts(tmp_path, monkeypatch):
    """The Dockerfile starts it outside the clone, where dotnet would default to Debug."""
    dotnet_sdk.find()
    target = BUILT[0]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(packer, "PACKAGES", tmp_path)
    with setup_step.running("packing the NuGet packages"):
        cache.use_toolchain()  # some of the licenses come with it
        packer.write_nuget({target: library.DIST / target.name / target.library})
    dotnet_sdk.assert_assemblies_are_optimized(tmp_path)


def test_metadata_names_the_licenses_of_bundled_code():
    dotnet_sdk.find()
    for name, license in [
        ("Pawl", library.license_expression(BUILT)),
        ("Pawl.AspNetCore", "MIT"),
        ("Pawl.DistributedLock", "MIT"),
        ("Pawl.Scheduling", "MIT"),
    ]:
        with zipfile.ZipFile(PACKAGES / f"{name}.{VERSION}.nupkg") as package:
            assert f">{license}</license>" in package.read(f"{name}.nuspec").decode()
