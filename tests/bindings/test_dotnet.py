"""The .NET packages and the ASP.NET Core example on real servers. The xunit tests are in dotnet/."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import time
import uuid
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import dotnet_sdk
import http_sale
import setup_step
import stores
from binding_helpers import assert_true_in_c
from browser import chromium
from cases import BUILD, DIES_WITH_PARENT, HANG_TIMEOUT_S, LOW_PRIORITY, SOURCE, VERSION, await_true
from dotnet_apps import PACKAGE_README, curl, documented, n_logged, reply, running_app, statuses
from pawl_cli import pawl
from redis_format import n_waiters
from stores.base import Member, free_port, is_listening, require_backend
from stores.redis import RedisServer, server_program
from stores.sentinel import SERVICE, Sentinel
from wall_clock import CORRECTIONS, WallClock

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip(".NET cannot load an instrumented library", allow_module_level=True)

HERE = Path(__file__).parent
TESTS = dotnet_sdk.assembly("Tests")
CLASSES = sorted(path.stem for path in HERE.glob("dotnet/*Tests.cs"))
NO_LIBRARY = "/missing/libpawl.so"
PAWL = f"{BUILD}/bin/pawl"
TRACE_ID = "0af7651916cd43dd8448eb211c80319c"


@pytest.fixture(scope="module", autouse=True)
def built():
    """The build also checks the public API against PublicAPI.*.txt."""
    dotnet_sdk.build(HERE / "dotnet/Tests.csproj")


def xunit(*selection, tests=TESTS, prefix=DIES_WITH_PARENT, **env):
    env = {"PAWL_REDIS_SERVER": server_program(), **env}
    output = dotnet_sdk.run(tests, "-noColor", *selection, env=env, prefix=prefix)
    assert re.search(r"Total: [1-9]\d*, Errors: 0, Failed: 0, Skipped: 0, Not Run: 0", output), (
        output
    )


def scenario(name):
    return ["-explicit", "only", "-method", f"Scenarios.{name}"]


@pytest.mark.parametrize("name", CLASSES)
def test_xunit_class(name):
    prefix = LOW_PRIORITY if name == "AnalyzerTests" else DIES_WITH_PARENT
    xunit("-class", name, prefix=prefix, PAWL_LIBRARY=NO_LIBRARY if name == "MockTests" else "")


def test_lock_excludes_and_reenters_on_every_store(store):
    xunit(*scenario("ExcludeAndReenter"), PAWL_URL=store.url)


@pytest.mark.slow
@pytest.mark.parametrize("direction", CORRECTIONS)
def test_corrected_clock_aborts_no_work(redis, tmp_path, direction):
    clock = WallClock(tmp_path)
    with clock.stepping(CORRECTIONS[direction]):
        xunit(*scenario("CheckThroughThreeClockSteps"), PAWL_URL=redis.url, **clock.env)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_default_maximum_hold_times():
    xunit("-explicit", "only", "-class", "DefaultLimitScenarios")


def test_scheduled_job_on_zookeeper_stops_the_host():
    require_backend("zookeeper")
    xunit(*scenario("ScheduleAJobOnZooKeeper"))


def npgsql_string(server, database="postgres"):
    return (
        f"Host=127.0.0.1;Port={server.port};Database={database};Username=pawl;"
        f"Password={server.password}"
    )


def test_transaction_checks_a_lock_in_postgresql():
    example = documented("WebApplicationFactory", "docs/fencing.md")
    scenarios = (HERE / "dotnet/AssertHeldScenarios.cs").read_text("utf-8")
    assert all(line in scenarios for line in example.splitlines())
    with stores.create("postgresql") as server:
        xunit("-explicit", "only", "-class", "AssertHeldScenarios", PAWL_URL=npgsql_string(server))


def test_lock_outlasts_a_transaction_scope_of_npgsql() -> None:
    with stores.create("postgresql") as server:
        url = npgsql_string(server)
        xunit("-explicit", "only", "-class", "AmbientTransactionScenarios", PAWL_URL=url)


def run_ef_scenarios(tests):
    with stores.create("postgresql") as postgresql, stores.create("mariadb") as mariadb:
        xunit(
            *("-explicit", "only", "-class", "EfTransactionScenarios"),
            tests=tests,
            PAWL_URL=npgsql_string(postgresql),
            MYSQL=f"Server={mariadb.socket};Protocol=Unix;Database=shop;User=pawl",
        )


@pytest.mark.slow
def test_lock_outlasts_a_transaction_of_ef_core() -> None:
    run_ef_scenarios(TESTS)


@pytest.mark.slow
def test_lock_outlasts_a_transaction_of_ef_core_with_runtime_async() -> None:
    only_the_tests = ("--no-restore", "--no-dependencies", "-p:HasRuntimeAsync=true")
    with setup_step.running("building the tests with runtime async"):
        dotnet_sdk.msbuild("build", HERE / "dotnet/Tests.csproj", *only_the_tests)
    run_ef_scenarios(TESTS.parents[1] / "runtime-async" / TESTS.name)


@pytest.mark.slow
@pytest.mark.parametrize("table", ["Transactions", "ApplicationShapes"])
def test_lock_covers_the_transaction_whichever_layer_commits(redis, table):
    with stores.create("postgres") as postgres:
        xunit(
            "-explicit",
            "only",
            "-class",
            table,
            PAWL_URL=redis.url,
            DATABASE=npgsql_string(postgres, "orders"),
        )


@pytest.mark.slow
def test_ports_of_the_migration_guide_keep_their_behavior():
    guide = Path(SOURCE, "docs/migration.md").read_text("utf-8")
    tested = "using Pawl;\n"  # a global using in Tests.csproj
    for name in ("MigrationPorts", "MultiplexerPort"):
        tested += (HERE / f"dotnet/{name}.cs").read_text("utf-8")
    for example in re.findall(r"```csharp\n(.*?)```", guide, re.S):
        if "lockservice" not in example.lower():  # test_job_pages.py runs those
            assert [line for line in example.splitlines() if line not in tested] == []
    with stores.create("postgresql") as server:
        xunit("-explicit", "only", "-class", "MigrationPorts", DATABASE=npgsql_string(server))


def lock_through_multiplexer(configuration, db=-1, **env):
    configuration += ",connectTimeout=60000,syncTimeout=60000"
    xunit("-explicit", "only", "-class", "MultiplexerPort", REDIS=configuration, DB=str(db), **env)


@pytest.mark.slow
@pytest.mark.parametrize("db", [-1, 3])
def test_multiplexer_example_keeps_tls_the_user_and_the_database(db):
    users = ["default off", "app on >p@ss=/% ~* &* +@all"]
    with RedisServer("--tls-auth-clients", "no", tls=True, users=users) as server:
        lock_through_multiplexer(
            f"127.0.0.1:{server.tls_port},ssl=true,sslHost=localhost,"
            "user=app,password=p@ss=/%,defaultDatabase=2",
            db,
            SSL_CERT_FILE=server.path("ca.crt"),
        )


@pytest.mark.slow
def test_multiplexer_example_finds_the_primary_through_the_sentinels():
    with Sentinel(password="secret", sentinel_password="secret") as store:
        pawl(store.url.replace(f"/{SERVICE}", f"/{SERVICE}/3"), "init", "--force", code=0)
        lock_through_multiplexer(f"{store.hosts},serviceName={SERVICE},password=secret", db=3)


@pytest.mark.slow
def test_multiplexer_example_works_on_a_cluster():
    with stores.create("cluster") as store:
        lock_through_multiplexer(f"127.0.0.1:{store.members[0].port}")


def test_declarations_match_the_headers(tmp_path):
    xunit(*scenario("WriteDeclarations"), OUTPUT=str(tmp_path / "facts"))
    facts = (tmp_path / "facts").read_text().splitlines()
    assert len(facts) > 50
    assert_true_in_c(facts)


def test_missing_library_says_what_to_install():
    with pytest.raises(AssertionError, match="DllNotFoundException.*Install libpawl"):
        xunit(*scenario("ExcludeAndReenter"), PAWL_URL="memory://", PAWL_LIBRARY=NO_LIBRARY)


def test_four_languages_lose_no_update(redis, tmp_path):
    counter, program, times = tmp_path / "count", tmp_path / "counter", 25
    counter.write_text("0")
    library = f"{BUILD}/lib/libpawl.so.0"
    subprocess.run(
        [
            "cc",
            f"-I{SOURCE}/include",
            HERE / "counter.c",
            library,
            f"-Wl,-rpath,{BUILD}/lib",
            "-o",
            program,
        ],
        check=True,
    )
    python = f"""import pathlib, pawl, time
client, counter = pawl.Client({redis.url!r}), pathlib.Path("count")
for _ in range({times}):
    with client.lock("counter", wait={HANG_TIMEOUT_S}):
        value = int(counter.read_text())
        time.sleep(0.001)
        counter.write_text(str(value + 1))"""
    shell = f"""for _ in $(seq {times}); do
"$0" run --wait {HANG_TIMEOUT_S}s counter -- sh -c 'n=$(cat count); echo $((n + 1)) >count'; done"""
    env = {
        **os.environ,
        **dotnet_sdk.ENVIRONMENT,
        "PAWL_URL": redis.url,
        "PAWL_LIBRARY": library,
        "COUNTER": str(counter),
        "TIMES": str(times),
        "PYTHONPATH": f"{SOURCE}/bindings/python",
    }

    def start(*argv, **options):
        return subprocess.Popen(
            [*DIES_WITH_PARENT, *map(str, argv)], env=env, cwd=tmp_path, **options
        )

    # Hold the lock until all four are queued, so that they compete from the first increment.
    with start(PAWL, "run", "counter", "--", "cat", stdin=subprocess.PIPE):
        await_true(lambda: redis("EXISTS", "counter"), "the first holder")
        workers = [
            start(program, redis.url, counter, times),
            start(sys.executable, "-c", python),
            start(dotnet_sdk.find(), TESTS, *scenario("Increment")),
            start("sh", "-ec", shell, PAWL),
        ]
        await_true(lambda: n_waiters(redis) == 4, "four waiters", HANG_TIMEOUT_S)
    assert [worker.wait() for worker in workers] == [0] * 4
    assert int(counter.read_text()) == 4 * times


# ---- examples/aspnet ----


def submit(service, order, user="u001"):
    """All requests have the same trace id, which must not make them the same owner."""
    return curl(
        service.port,
        "/api/order/submit",
        "-H",
        f"traceparent: 00-{TRACE_ID}-b7ad6b7169203331-01",
        "--json",
        json.dumps({"orderId": order, "userId": user}),
    )


def get(service, path):
    return json.loads(reply(curl(service.port, path))[1])


@pytest.fixture
def serve(redis, tmp_path):
    """A function that starts an order service."""

    def start(work_ms, *settings, program="aspnet"):
        port = free_port()
        argv = {
            "aspnet": [
                dotnet_sdk.find(),
                dotnet_sdk.assembly("OrderApi"),
                "--contentRoot",
                dotnet_sdk.assembly("OrderApi").parent,
                "--PaymentMs",
                work_ms,
                "--urls",
                f"http://127.0.0.1:{port}",
                "--ConnectionStrings:Redis",
                redis.url,
                *settings,
            ],
            "c": [
                f"{BUILD}/bin/pawl-orders",
                "--port",
                port,
                "--work-ms",
                work_ms,
                "--url",
                f"{redis.url}?prefix=lock:",
            ],
        }[program]
        (tmp_path / program).mkdir(exist_ok=True)
        service = Member(
            argv,
            tmp_path / f"{port}.log",
            lambda: is_listening(port) and reply(curl(port, "/readyz"))[0] == 200,
            {**dotnet_sdk.ENVIRONMENT, "XDG_DATA_HOME": str(tmp_path / "data")},
            cwd=tmp_path / program,
        )
        service.port = port
        running.callback(service.kill)
        return service.start()

    with contextlib.ExitStack() as running:
        yield start


@pytest.fixture(params=["sqlite", "postgres"])
def database(request):
    """The example's arguments that select the database."""
    if request.param == "sqlite":
        yield []
        return
    with stores.create("postgres") as postgres:
        yield ["--ConnectionStrings:PostgreSQL", npgsql_string(postgres, "orders")]


@pytest.mark.slow
def test_example_gives_one_order_for_twenty_requests_on_two_instances(redis, database, serve):
    services = [serve(200, *database), serve(200, *database)]
    for service in services:
        assert reply(submit(service, f"warm-up-{service.port}"))[0] == 200
    replies = [reply(request) for request in [submit(service, "1001") for service in services * 10]]
    assert {status for status, _ in replies} <= {200, 409}  # 409 after five seconds in the queue
    assert sum('"duplicate":false' in body for _, body in replies) == 1
    assert sum(service.log.read_text().count("payment for order 1001") for service in services) == 1
    assert get(services[0], "/api/stock/default")["stock"] == 97
    redis.kill()
    assert reply(curl(services[0].port, "/readyz")) == (503, "Unhealthy")
    assert reply(submit(services[0], "1002"))[0] == 503


def fail_commits(server, condition, statement="PERFORM pg_terminate_backend(pg_backend_pid())"):
    """Fail the commit of the n-th change of a product if the SQL condition on n holds."""
    server.sql(f"""
        DROP SEQUENCE IF EXISTS commits; CREATE SEQUENCE commits;
        DROP FUNCTION IF EXISTS fail CASCADE;
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$
            DECLARE n bigint := nextval('commits');
            BEGIN
                PERFORM pg_sleep(0.05); -- code without a lock must get the time to oversell
                IF {condition} THEN {statement}; END IF;
                RETURN NULL;
            END $$;
        CREATE CONSTRAINT TRIGGER fail AFTER UPDATE ON "Products" INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION fail()""")


def stocks(server):
    return [int(n) for n in server.sql('SELECT "Stock" FROM "Products" ORDER BY "Sku"').split()]


@pytest.mark.slow
def test_example_sells_exactly_its_stock_although_a_connection_breaks(serve):
    with stores.create("postgresql") as server:
        setting = f"--ConnectionStrings:PostgreSQL={npgsql_string(server)}"
        services = [serve(0, setting), serve(0, setting)]
        # A first request compiles its queries under the product's lock, while buyers wait only 5 s.
        for service in services:
            assert reply(submit(service, f"warm-up-{service.port}"))[0] == 200
        server.sql('DELETE FROM "Orders"; UPDATE "Products" SET "Stock" = 5')
        fail_commits(server, "n = 2")
        buyers = [submit(service, str(order)) for order, service in enumerate(services * 10)]
        assert statuses(buyers) == [200] * 5 + [409] * 15
        assert (stocks(server), int(server.sql('SELECT count(*) FROM "Orders"'))) == ([0], 5)


@pytest.mark.overload
def test_example_survives_a_flash_sale(redis, database, serve, job):
    """A slow holder overloads the product's lock. More buyers would overload the CPUs instead."""
    services = [serve(100, *database), serve(100, *database)]
    for service in services:  # for the JIT compiler
        assert reply(submit(service, f"warm-up-{service.port}"))[0] == 200
    product_lock = "lock:product:default"
    slow_holder = job(redis, name=product_lock)
    slow_holder.token()
    with ThreadPoolExecutor() as pool:
        sale = pool.submit(http_sale.run, [service.port for service in services])
        await_true(lambda: n_waiters(redis, product_lock), "the first buyers")
        time.sleep(7)  # The first buyers give up after 5 s, and hundreds wait behind them.
        slow_holder.finish()
    counts = sale.result()
    assert (counts[200], get(services[0], "/api/stock/default")["stock"]) == (98, 0)
    assert set(counts) == {200, 409}


@pytest.mark.slow
def test_example_instances_in_development_exclude_each_other_without_a_server(serve, tmp_path):
    services = [
        serve(200, "--environment", "Development", "--ConnectionStrings:Redis", "")
        for _ in range(2)
    ]
    replies = [reply(request) for request in [submit(service, "1001") for service in services * 5]]
    assert sum('"duplicate":false' in body for _, body in replies) == 1
    assert sum(service.log.read_text().count("payment for order 1001") for service in services) == 1
    assert (tmp_path / "data/OrderApi/locks/pawl-state").exists()


@pytest.mark.slow
def test_example_database_rejects_a_holder_paused_past_its_lease(redis, database, serve):
    paused, other = serve(20000, *database), serve(0, *database)
    stale = submit(paused, "1001", user="stale")
    await_true(lambda: "payment for order 1001" in paused.log.read_text(), "the payment")
    paused.pause()
    await_true(lambda: not redis("EXISTS", "lock:order:1001"), "the end of the lease", seconds=90)
    assert reply(submit(other, "1001", user="next"))[0] == 200
    paused.resume()
    status, body = reply(stale)
    assert (status, json.loads(body)["type"]) == (503, "urn:pawl:lock-lost")
    await_true(lambda: "does not have the latest claim" in paused.log.read_text(), "the log entry")
    assert get(other, "/api/order/1001")["userId"] == "next"
    assert get(other, "/api/stock/default")["stock"] == 99


def hold_count(store, name):
    return json.loads(pawl(store, "show", "--json", name, code=0).out)["holders"][0]["count"]


@pytest.mark.slow
def test_example_needs_only_postgresql(serve):
    with stores.create("postgresql") as server:
        settings = [
            "--ConnectionStrings:PostgreSQL",
            npgsql_string(server),
            "--ConnectionStrings:Redis",
            "",
        ]
        slow, other = serve(3000, *settings), serve(0, *settings)
        # On a busy machine, the first requests can take so long that a renewal finds the loss first.
        for service in (slow, other):
            assert reply(submit(service, f"warm-up-{service.port}"))[0] == 200
        stale = submit(slow, "1001", user="stale")
        await_true(lambda: "payment for order 1001" in slow.log.read_text(), "the payment")
        # A renewal follows the service's re-entry. After the pause, it too would find the loss.
        await_true(lambda: hold_count(server, "lock:order:1001") == 2, "the renewal")
        slow.pause()
        server.sql("DELETE FROM pawl.entry")  # instead of waiting for the end of the lease
        assert reply(submit(other, "1001", user="next"))[0] == 200
        slow.resume()
        status, body = reply(stale)
        assert (status, json.loads(body)["type"]) == (503, "urn:pawl:lock-lost")
        await_true(lambda: "database has rejected" in slow.log.read_text(), "the log entry")
        assert get(other, "/api/order/1001")["userId"] == "next"
        assert get(other, "/api/stock/default")["stock"] == 97


@pytest.mark.slow
def test_example_and_pawl_orders_exclude_each_other(redis, serve):
    aspnet, native = serve(60000), serve(60000, program="c")
    holders = [submit(aspnet, "a"), submit(native, "c")]
    await_true(lambda: redis("EXISTS", "lock:order:a", "lock:order:c") == 2, "both holders")
    assert TRACE_ID in str(redis("HGETALL", "lock:order:a"))
    for status, body in map(reply, [submit(aspnet, "c"), submit(native, "a")]):
        assert (status, json.loads(body)["message"]) == (409, "当前订单正在处理中，请勿重复提交")
    for holder in holders:
        holder.kill()
        holder.communicate()


# ---- Packages with the library of ./dev build. tests/dist has those of ./dev dist. ----


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_new_project_runs_the_documented_console_example(redis, feed, tmp_path):
    code = documented('new LockProvider("redis://localhost")')
    app = dotnet_sdk.Application(tmp_path, feed, code.replace("redis://localhost", redis.url))
    with ThreadPoolExecutor() as pool:
        tokens = set(map(int, pool.map(dotnet_sdk.run, [app.publish() / "app.dll"] * 2)))
    assert len(tokens) == 2 and min(tokens) > 0
    for runtime in ["linux-musl-x64", "win-x64"]:
        with pytest.raises(AssertionError, match=f"PAWL001.*no native library for {runtime}"):
            app.publish("-r", runtime, "-p:UseAppHost=false")
    app.publish("-r", "win-x64", "-p:UseAppHost=false", "-p:PawlUseSystemLibrary=true")


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_nuget_refuses_every_package_for_netstandard(feed, tmp_path):
    packages = {path.name.removesuffix(f".{VERSION}.nupkg") for path in feed.glob("*.nupkg")}
    dotnet_sdk.Application(tmp_path, feed, "", packages, framework="netstandard2.0")
    with pytest.raises(AssertionError) as failed:
        dotnet_sdk.run("restore", tmp_path, "--disable-build-servers")
    refused = re.findall(r"NU1202: Package (\S+) .* supports: net11.0", str(failed.value))
    assert set(refused) == packages, failed.value


@pytest.fixture(scope="module")
def shop_command(feed, tmp_path_factory):
    """Builds shop/Program.cs with the examples of the documentation pasted in."""
    folder = tmp_path_factory.mktemp("shop")
    program = re.sub(
        r"// Paste from (\S+): (.+)",
        lambda line: documented(line[2], line[1]),
        (HERE / "shop/Program.cs").read_text("utf-8"),
    )
    app = dotnet_sdk.Application(folder, feed, program, ["Pawl.AspNetCore"])
    for name in ("StockController", "UnitOfWorkFilter", "LockExceptionFilter"):
        (folder / f"{name}.cs").write_text(documented(f"class {name}"), "utf-8")
    example = Path(SOURCE, "examples/aspnet/OrderApi.csproj").read_text("utf-8")
    [provider] = re.findall(r'<PackageReference Include="Npgsql.*', example)
    (folder / "Directory.Build.props").write_text(
        f"<Project><ItemGroup>{provider}</ItemGroup></Project>"
    )
    return [dotnet_sdk.find(), app.publish() / "app.dll"]


@pytest.fixture(scope="module")
def shops(shop_command, tmp_path_factory):
    """The database, and the ports of two instances for each lock store."""
    logs = tmp_path_factory.mktemp("logs")
    with contextlib.ExitStack() as running:
        server = running.enter_context(stores.create("postgresql"))
        redis = running.enter_context(stores.create("redis"))
        command = [*shop_command, f"--ConnectionStrings:Shop={npgsql_string(server)}"]
        ports = {"redis": [], "postgresql": []}
        for number, locks in enumerate([*ports] * 2):
            app = running_app([*command, f"--Locks={locks}"], redis, logs / f"{number}.log")
            ports[locks].append(running.enter_context(app).port)
        yield server, ports


def restock(server):
    server.sql("""TRUNCATE "Products"; INSERT INTO "Products" VALUES ('tea', 5)""")


SALES = [
    ("redis", "/sell/tea"),
    ("postgresql", "/sell/tea"),
    ("redis", "/unit-of-work/tea"),
    ("redis", "/fence/tea"),
    ("postgresql", "/assert-held/tea"),
]


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
@pytest.mark.parametrize("locks, path", SALES)
def test_documented_sale_sells_exactly_the_stock_although_connections_break(shops, locks, path):
    server, ports = shops
    restock(server)
    fail_commits(server, "n = 2")
    buyers = [curl(port, path, "-X", "POST") for port in ports[locks] * 10]
    assert statuses(buyers) == [200] * 5 + [422] * 15
    assert stocks(server) == [0]


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
@pytest.mark.parametrize("locks, path", SALES)
def test_documented_sale_commits_before_it_replies(shops, locks, path):
    server, ports = shops
    restock(server)
    fail_commits(server, "true", "RAISE 'refused'")
    assert reply(curl(ports[locks][0], path, "-X", "POST"))[0] == 500
    assert stocks(server) == [5]


COMMITTING_LAYERS = {
    "mvc/request": ["endpoint", "filter", "middleware"],
    "mvc/service": ["endpoint", "filter", "middleware"],
    "mvc/action": ["endpoint", "filter"],
    "minimal/request": ["endpoint", "middleware"],
    "minimal/service": ["endpoint", "middleware"],
}


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
@pytest.mark.parametrize(
    "path, commit",
    [(path, layer) for path in COMMITTING_LAYERS for layer in COMMITTING_LAYERS[path]],
)
def test_documented_commit_is_refused_whichever_layer_catches_the_loss(shops, path, commit):
    server, ports = shops
    restock(server)
    fail_commits(server, "false")

    def sell(query):
        return reply(curl(ports["redis"][0], f"/{path}?commit={commit}{query}", "-X", "POST"))[0]

    for layer in ("nobody", "endpoint", "LockExceptionFilter", "UseExceptionHandler"):
        assert (sell(f"&catch={layer}"), stocks(server)) == (503, [5]), layer
    # These layers hide the exception, and leave the status at 200.
    for layer in ("filter", "exception-filter", "middleware"):
        assert sell(f"&catch={layer}") in (200, 503) and stocks(server) == [5], layer
    assert (sell(""), stocks(server)) == (200, [4])


AOT_ENDPOINT = """
app.MapPost("/carts", (Cart cart, HttpContext http) => http.GetLock("lock:7:li:s1:an").Name)
    .WithLock("lock:{cart.Id}:{cart.Customer.Name}:{@header:Shop}:{cart.Guests.Name}");
app.MapPawlDashboard("/locks").AllowAnonymous();
app.Run();
record Customer(string Name);
record Cart(int Id, Customer Customer, List<Customer> Guests);
[System.Text.Json.Serialization.JsonSerializable(typeof(Cart))]
partial class Json : System.Text.Json.Serialization.JsonSerializerContext;
"""


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_documented_minimal_api_runs_under_native_aot(redis, feed, tmp_path):
    """A trimming warning fails the build."""
    program = "using Pawl.AspNetCore;\n" + documented('app.MapPost("/orders/{id}"').replace(
        "app.Run();", AOT_ENDPOINT
    ).replace(
        "var app =",
        "builder.Services.ConfigureHttpJsonOptions(json =>"
        " json.SerializerOptions.TypeInfoResolverChain.Add(Json.Default));\nvar app =",
    )
    app = dotnet_sdk.Application(tmp_path, feed, program, ["Pawl.AspNetCore"])
    output = app.publish("-p:PublishAot=true", "-p:TrimmerSingleWarn=false", "-p:Optimize=false")
    with running_app([output / "app"], redis, tmp_path / "log") as service:
        body = {"id": 7, "customer": {"name": "li"}, "guests": [{"name": "wu"}, {"name": "an"}]}
        cart = (service.port, "/carts", "--json", json.dumps(body))
        assert reply(curl(*cart, "-H", "Shop: s1")) == (200, "lock:7:li:s1:an")
        for path in ("", "zh_CN.json", "api/locks", "api/doctor"):
            assert reply(curl(service.port, f"/locks/{path}"))[0] == 200
        status, problem = reply(curl(*cart))
        assert (status, json.loads(problem)["type"]) == (400, "urn:pawl:invalid-lock-name")
        assert reply(curl(service.port, "/orders/1", "-X", "POST")) == (200, "")
        redis("SET", "lock:order:1", "another holder")
        assert reply(curl(service.port, "/orders/1", "-X", "POST"))[0] == 409
        assert "non-public member" not in service.log.read_text()


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_package_has_a_readme_that_works_alone_and_no_path_of_the_builder(feed):
    [package] = feed.glob("Pawl.AspNetCore.*.nupkg")
    with zipfile.ZipFile(package) as files:
        readme = files.read("README.md").decode()
        assert f'id="Pawl" version="[{VERSION}]"' in files.read("Pawl.AspNetCore.nuspec").decode()
        assert str(SOURCE).encode() not in files.read("lib/net11.0/Pawl.AspNetCore.dll")
    assert not re.search(r"\]\((?!https:)", readme), "a relative link leads nowhere in a feed"
    run_by_other_tests = [documented(text, PACKAGE_README) for text in ("WithLock", "LockProvider")]
    assert re.findall(r"```csharp\n(.*?)```", readme, re.S) == run_by_other_tests


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_new_project_gets_the_analyzers_with_the_package(feed, tmp_path):
    app = dotnet_sdk.Application(
        tmp_path,
        feed,
        """using Pawl; using Pawl.AspNetCore;
using var locks = new LockProvider("memory://");
while (true)
{
    var handle = await locks.AcquireAsync("job");
    _ = Task.Run(handle.Dispose);
}
class OrderService { [Lock("order")] public void Submit() { } }
""",
        ["Pawl.AspNetCore"],
    )
    with pytest.raises(AssertionError) as failed:
        app.publish("-p:TreatWarningsAsErrors=false")
    assert set(re.findall(r"Program.cs\((\d+),\d+\): (\w+ \w+)", str(failed.value))) == {
        ("5", "error PAWL003"),
        ("8", "error PAWL002"),
    }, failed.value


@pytest.mark.slow
def test_packing_or_publishing_without_a_library_is_an_error(tmp_path):
    project = "bindings/dotnet/Pawl/Pawl.csproj"
    with pytest.raises(AssertionError, match="PAWL001.*no native library to pack"):
        dotnet_sdk.msbuild("pack", project, "--no-build", "-o", tmp_path, "-p:PawlLibrary=/missing")
    with pytest.raises(AssertionError, match="PAWL001.*no native library for win-x64"):
        dotnet_sdk.msbuild(
            "publish", "examples/aspnet", "-r", "win-x64", "-p:UseAppHost=false", artifacts=tmp_path
        )


# ---- The guide's recipes in real frameworks and in a browser ----


@pytest.fixture(scope="module")
def frameworks_app(feed, tmp_path_factory):
    folder = tmp_path_factory.mktemp("frameworks")
    shutil.copytree(HERE / "dotnet_frameworks", folder, dirs_exist_ok=True)
    (folder / "Cart.cs").write_text("namespace Shop;\n" + documented("class CartService"))
    program = (folder / "Program.cs").read_text()
    return dotnet_sdk.Application(folder, feed, program, ["Pawl.AspNetCore"]).publish()


@pytest.fixture
def start_frameworks_app(frameworks_app, redis, tmp_path):
    def start(*settings, folder=frameworks_app):
        command = [dotnet_sdk.find(), folder / "app.dll", "--contentRoot", folder, *settings]
        return running.enter_context(running_app(command, redis, tmp_path / f"{uuid.uuid4()}.log"))

    with contextlib.ExitStack() as running:
        yield start


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
@pytest.mark.parametrize("framework", ["middleware", "mediatr", "boilerplate"])
def test_documented_service_sells_five_of_five_from_overlapping_carts(
    framework, start_frameworks_app, redis
):
    path = "/api/services/app/Cart/Sell" if framework == "boilerplate" else f"/{framework}"
    with stores.create("postgresql") as db:
        db.sql("""CREATE TABLE "Products" AS SELECT 'tea' AS "Sku", 5 AS "Stock"
            UNION SELECT 'cup' || n, 2 FROM generate_series(0, 19) n""")
        settings = [f"--ConnectionStrings:Shop={npgsql_string(db)}", f"--Framework={framework}"]
        services = [start_frameworks_app(*settings) for _ in range(2)]
        carts = [json.dumps({"skus": [f"cup{n}", "tea", f"cup{n}"]}) for n in range(20)]
        buyers = [curl(services[n % 2].port, path, "--json", cart) for n, cart in enumerate(carts)]
        assert [reply(buyer)[0] for buyer in buyers] == [200] * 20, services[0].log.read_text()
        sold_out = db.sql('SELECT "Sku" FROM "Products" WHERE "Stock" = 0').split()
        assert "tea" in sold_out and len(sold_out) == 1 + 5
        await_true(lambda: not redis("EXISTS", "lock:stock:tea", "lock:job"), "the releases")
        assert n_logged("IScopedLocks was resolved outside a scope", *services) == 2


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_browser_pays_once_if_only_the_release_finds_the_loss(start_frameworks_app, redis):
    service = start_frameworks_app()
    with chromium() as page:
        page.get(f"http://127.0.0.1:{service.port}/form/pay")  # opens the connection
        page.execute_script("setTimeout(() => document.forms[0].submit())")
        await_true(lambda: n_logged("payment began", service), "the payment")
        redis("DEL", *redis("KEYS", "lock:*"))
        reply(curl(service.port, "/finish"))
        await_true(lambda: n_logged("GET /paid responded 200", service), "the redirect")
    await_true(lambda: n_logged("was lost", service), "the log entry")
    assert n_logged("payment began", service) == 1


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_double_click_pays_once_and_shows_as_409_in_logs_and_metrics(start_frameworks_app):
    service = start_frameworks_app()
    with chromium() as page:
        page.get(f"http://127.0.0.1:{service.port}/form/pay-once")
        for event in ("payment began", "INF] HTTP POST /pay-once responded 409"):
            page.execute_script("setTimeout(() => document.forms[0].submit())")
            await_true(lambda event=event: n_logged(event, service), event)
    reply(curl(service.port, "/finish"))
    await_true(lambda: n_logged("payment committed", service), "the commit")
    assert n_logged("payment began", service) == 1
    assert n_logged("ERR]", service) == 0
    metrics = reply(curl(service.port, "/metrics"))[1]
    assert re.search(r'^http_requests_received_total\{code="409".*\} 1$', metrics, re.M)


@pytest.mark.slow
@pytest.mark.xdist_group("nuget")
def test_missing_members_of_aspnet_core_are_named_at_start_up(
    frameworks_app, start_frameworks_app, tmp_path
):
    """Renames the members that pawl looks for, as if ASP.NET Core had renamed its own."""
    library = shutil.copytree(frameworks_app, tmp_path / "app") / "Pawl.AspNetCore.dll"
    members = [
        "_filterFactories",
        "_routeGroupBuilder",
        "_routeEntries",
        "Conventions",
        "DefaultBuilder",
    ]
    for member in members:
        old, new = member.encode("utf-16-le"), member.upper().encode("utf-16-le")
        library.write_bytes(library.read_bytes().replace(old, new))
    service = start_frameworks_app(folder=library.parent)
    named = re.findall(r"lacks the non-public member \w+\.(\w+)", service.log.read_text())
    assert named == [member.upper() for member in members]
    reply(curl(service.port, "/finish"))
    assert [reply(curl(service.port, "/pay-once", "-X", "POST"))[0] for _ in range(2)] == [302, 409]
