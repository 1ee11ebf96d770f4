"""Builds one application from the .NET guide and docs/jobs.md, and runs two instances of it.

It also contains the examples of other pages that need a running application.
"""

import contextlib
import json
import re
import sqlite3
import subprocess
import uuid
from pathlib import Path

import pytest

import dotnet_sdk
from cases import SOURCE, await_true
from dotnet_apps import (
    GUIDE,
    application_files,
    code_blocks,
    curl,
    documented,
    n_logged,
    replace_once,
    reply,
    running_app,
    statuses,
)
from pawl_cli import Job
from redis_format import n_waiters

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("nuget")]

DEADLINE_S = 120
SERVICES = """builder.Services.Configure<Pawl.PawlOptions>(o => o.WaitTimeout = TimeSpan.FromSeconds(150));
builder.Services.AddSingleton<DistributedLockService>().AddSingleton<RetryingLockService>();
builder.Services.AddMassTransit(bus =>
{
    bus.DisableUsageTelemetry();
    bus.AddConsumer<Messages.OrderConsumer>();
    bus.UsingInMemory((context, transport) =>
    {
        transport.UseMessageRetry(retry => retry.Interval(10, TimeSpan.FromSeconds(0.5)));
        transport.ConfigureEndpoints(context);
    });
});
builder.Services.AddHangfire(hangfire => hangfire.UseInMemoryStorage()
    .UseFilter(new AutomaticRetryAttribute { DelaysInSeconds = [0] }));
if (builder.Configuration["Hangfire"] is not null)
    builder.Services.AddHangfireServer();
if (builder.Configuration["Import"] is not null)
    builder.Services.AddHostedService<Import>();
"""
ENDPOINTS = """app.MapPost("/publish", (Messages.PlaceOrder message, IBus bus) => bus.Publish(message));
app.MapGet("/invoices", (IBackgroundJobClient jobs) => jobs.Enqueue<InvoiceJob>(job => job.RunAsync()));
app.MapGet("/succeeded", (JobStorage jobs) => jobs.GetMonitoringApi().SucceededListCount());
app.MapGet("/depose", (Pawl.ILockAdmin admin) => admin.ForceReleaseAsync("lock:outbox"));
"""
# Fails in its first run.
INVOICE_JOB = """using Pawl;
public class InvoiceJob(ILockProvider locks)
{
    public Task RunAsync() => locks.RunAsync("lock:invoices", async ct =>
    {
        if (!Directory.Exists("failed"))
            throw new IOException(Directory.CreateDirectory("failed").Name);
        await Console.Out.WriteLineAsync("Sent the invoices");
    });
}
"""
EXAMPLE_CALLER = """using System.Transactions;
using Microsoft.AspNetCore.Mvc;
using Pawl;
using Pawl.AspNetCore;
public class ExamplesController(ILockProvider locks, RateCache rates) : ControllerBase
{
    int count;

    [HttpPost("/token/{sku}"), SkuLock(TimeoutSeconds = 0)]
    public long Token(string sku) => HttpContext.GetLock().FencingToken;

    // No transaction ends before all callers have the rate.
    [HttpGet("/stampede")]
    public async Task<int> CountLoads()
    {
        var (missing, allServed) = (8, new TaskCompletionSource());
        await Task.WhenAll(Enumerable.Range(0, missing).Select(_ => Task.Run(async () =>
        {
            using var transaction = new TransactionScope(TransactionScopeAsyncFlowOption.Enabled);
            await rates.GetAsync(async ct =>
            {
                await Task.Delay(500, ct);
                return $"{Interlocked.Increment(ref count)}";
            });
            if (Interlocked.Decrement(ref missing) == 0)
                allServed.SetResult();
            await allServed.Task.WaitAsync(TimeSpan.FromSeconds(30));
        })));
        return count;
    }

    [HttpGet("/lend")]
    public async Task<int> CountReservations()
    {
        var items = Enumerable.Range(0, 8);
        EXAMPLE
        return count;
    }

    async ValueTask ReserveAsync(int item, CancellationToken ct)
    {
        await using var nested = await locks.AcquireAsync("lock:order:1", cancellationToken: ct);
        var before = count;
        await Task.Delay(5, ct);
        count = before + 1;
    }
}
"""
# Returns the task of an async local function, as docs/migration.md says.
RETRYING_SERVICE = """using Pawl;
public class RetryingLockService(DistributedLockService service, ILogger<RetryingLockService> logger)
{
    public PendingLock<ILockHandle?> AcquireAsync(string key, string owner, TimeSpan lease, TimeSpan wait)
    {
        return RetryAsync();

        async Task<ILockHandle?> RetryAsync()
        {
            for (var attempt = 1; ; attempt++)
            {
                try
                {
                    return await service.AcquireAsync(key, owner, lease, wait);
                }
                catch (LockStoreException error) when (error.IsTransient && attempt < 3)
                {
                    logger.LogWarning(error, "Attempt {Attempt} to lock {Key} failed", attempt, key);
                    await Task.Delay(TimeSpan.FromSeconds(attempt));
                }
            }
        }
    }
}
"""
# Sells two carts. The first loses its lock when its product has been read.
IMPORT = """using Pawl;
class Import(IServiceScopeFactory scopeFactory, ILockAdmin admin, ILogger<Import> logger) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken ct)
    {
        foreach (var cart in new Cart[] { new(["tea"]), new(["cup"]) }) { EXAMPLE }
        logger.LogInformation("Imported the carts");
    }

    void LoseTea(IServiceScope scope) => scope.ServiceProvider.GetRequiredService<ShopDb>()
        .ChangeTracker.Tracked += (_, _) => admin.ForceReleaseAsync("lock:stock:tea").Wait();
}
"""
# Only the lock prevents a second order. All requests pass the same `owner`.
SERVICE_CALLER = """using Microsoft.AspNetCore.Mvc;
public class OwnServiceController(RetryingLockService lockService) : ControllerBase
{
    readonly string owner = "user 1";
    readonly TimeSpan lease = TimeSpan.FromSeconds(30);

    [HttpPost("/own-service/{id}")]
    public async Task<IActionResult> Post(int id, TimeSpan wait)
    {
        await using var handle = await lockService.AcquireAsync($"lock:order:{id}", owner, lease, wait);
        return handle is null ? Conflict() : Ok(await SubmitAsync(id));
    }

    async Task<object> SubmitAsync(int id)
    {
        await using var nested = await lockService.AcquireAsync($"lock:order:{id}", owner, lease, TimeSpan.Zero);
        await using var inner = await lockService.AcquireAsync($"lock:order:{id}", owner, lease, lease);
        var created = !Directory.Exists("order");
        await Task.Delay(20);
        Directory.CreateDirectory("order");
        return new { created, depth = inner!.HoldCount, owner = nested!.Owner.ToString() };
    }

    [HttpGet("/own-service/has-max-hold")]
    public async Task<bool> HasMaxHold([FromServices] Pawl.ILockAdmin admin, [FromServices] DistributedLockService plain)
    {
        await using var handle = await plain.AcquireAsync("lock:long", owner, lease, lease);
        await using var nested = await WithPolly(plain, handle!.Name, owner, lease, lease);
        await using var inner = await plain.AcquireAsync(nested!.Name, owner, lease, TimeSpan.Zero);
        return (await admin.InspectAsync(inner!.Name))!.Holders[0].HasMaxHold;
    }

    readonly Polly.ResiliencePipeline pipeline = Polly.ResiliencePipeline.Empty;
    Pawl.PendingLock<Pawl.ILockHandle?> WithPolly(
        DistributedLockService service, string key, string owner, TimeSpan lease, TimeSpan wait) { POLLY }
}
"""
CHANGES = {
    'MapPawlDashboard("/locks")': 'MapPawlDashboard("/locks").AllowAnonymous()',
    # As in SQL Server and MySQL.
    "public required string Sku": """
        [System.ComponentModel.DataAnnotations.Schema.Column(TypeName = "TEXT COLLATE NOCASE")]
        public required string Sku""",
}
PROJECT = """<Project>
  <PropertyGroup><Nullable>enable</Nullable></PropertyGroup>
  <ItemGroup>
    <PackageReference Include="Hangfire.InMemory" Version="1.0.0" />
    <PackageReference Include="Hangfire.NetCore" Version="1.8.25" />
    <PackageReference Include="Newtonsoft.Json" Version="13.0.4" />
    <PackageReference Include="Polly.Core" Version="8.9.1" />
    <PackageReference Include="MassTransit" Version="8.5.12" />
    <PackageReference Include="Microsoft.EntityFrameworkCore.Sqlite" Version="11.0.1" />
  </ItemGroup>
</Project>"""


def changed(code):
    for old, new in CHANGES.items():
        code = code.replace(old, new)
    return code


@pytest.fixture(scope="module")
def command(feed, tmp_path_factory):
    """Uses every example. Only the constants above differ from the pages."""
    folder = tmp_path_factory.mktemp("jobs")
    (folder / "Directory.Build.props").write_text(PROJECT)
    # test_dotnet_guide.py and test_mode_pages.py run these two.
    others = (documented("class ShopTests"), documented("lock:scheduler"))
    polly = re.search("`(return pipeline.*?)`", Path(SOURCE, "docs/migration.md").read_text())[1]
    step = replace_once(documented("scopeFactory."), "var locks", "LoseTea(scope); var locks")
    files = application_files(
        [
            *(changed(c) for c in code_blocks("csharp", GUIDE, "docs/jobs.md") if c not in others),
            documented("OnRejected"),
            documented("class SkuLockAttribute"),
            documented("class DistributedLockService", "docs/migration.md"),
            EXAMPLE_CALLER.replace("EXAMPLE", documented(".Lend()")),
            IMPORT.replace("EXAMPLE", step),
            SERVICE_CALLER.replace("POLLY", polly),
            RETRYING_SERVICE,
            INVOICE_JOB,
            SERVICES,
            ENDPOINTS,
        ]
    )
    program = "using Hangfire;\nusing MassTransit;\n" + files.pop("Program.cs")
    for name, code in files.items():
        (folder / name).write_text(code, "utf-8")
    app = dotnet_sdk.Application(folder, feed, program, ["Pawl.AspNetCore", "Pawl.Scheduling"])
    return [dotnet_sdk.find(), app.publish() / "app.dll", "--Logging:LogLevel:MassTransit=Debug"]


@pytest.fixture
def apps(command, redis, tmp_path):
    with (
        running_app(command, redis, tmp_path / "first.log", cwd=tmp_path) as first,
        running_app(command, redis, tmp_path / "second.log", cwd=tmp_path) as second,
    ):
        yield [first, second]


@pytest.fixture
def race(apps, redis):
    """A function that posts the bodies, and holds a lock until some of them compete for it."""

    def post(name, path, bodies):
        with Job(redis, name=name) as holder:
            holder.token()
            requests = [
                curl(apps[n % 2].port, path, "--json", json.dumps(body))
                for n, body in enumerate(bodies)
            ]
            await_true(lambda: n_waiters(redis, name) >= 2, "waiters", DEADLINE_S)
            holder.finish()
        return requests

    return post


def execute(folder, statement):
    with (
        contextlib.closing(sqlite3.connect(folder / "shop.db", timeout=DEADLINE_S)) as database,
        database,
    ):
        return database.execute(statement).fetchall()


def counts(folder):
    """The stock of each product, and the number of orders."""
    query = "SELECT Sku, Stock FROM Products UNION SELECT 'orders', count(*) FROM Orders"
    return dict(execute(folder, query))


def await_logged(text, times, *apps):
    await_true(lambda: n_logged(text, *apps) >= times, f"{times} times {text}", DEADLINE_S)


def test_every_repeat_gets_the_one_order(race, tmp_path):
    order = uuid.uuid4()
    clicks = race(f"lock:order:{order}", f"/checkout/{order}/cup", [{}] * 20)
    assert set(map(reply, clicks)) == {(200, f'{{"id":"{order}","rejected":false}}')}
    assert counts(tmp_path) == {"tea": 5, "cup": 19, "orders": 1}


def test_normalized_name_is_refused_in_the_applications_own_format(apps, redis):
    request = (apps[0].port, "/token/TEA%20", "-X", "POST")
    status, token = reply(curl(*request))
    assert status == 200 and int(token) > 0
    redis("SET", "lock:stock:tea", "another holder")
    status, body = reply(curl(*request))
    assert status == json.loads(body)["code"] == 409


def test_cache_is_filled_once_and_no_transaction_keeps_its_lock(apps):
    assert reply(curl(apps[0].port, "/stampede")) == (200, "1")


def test_parallel_tasks_enter_a_lent_lock_one_at_a_time(apps):
    assert reply(curl(apps[0].port, "/lend")) == (200, "8")


def test_own_lock_service_reenters_and_gives_each_request_its_own_owner(apps, race, redis):
    with Job(redis, name="lock:order:2") as holder:
        holder.token()
        assert reply(curl(apps[0].port, "/own-service/2?wait=0", "--json", "{}"))[0] == 409
    replies = list(map(reply, race("lock:order:1", "/own-service/1?wait=00:02:00", [{}] * 20)))
    assert [status for status, _ in replies] == [200] * 20
    orders = [json.loads(body) for _, body in replies]
    assert sum(order["created"] for order in orders) == 1
    assert {order["depth"] for order in orders} == {3}
    assert len({order["owner"] for order in orders}) == 20


def test_own_lock_service_has_no_maximum_hold_time(apps):
    assert reply(curl(apps[0].port, "/own-service/has-max-hold")) == (200, "false")


def test_own_lock_service_reenters_after_a_retry(apps, redis):
    redis("CONFIG", "SET", "maxmemory", "1")
    request = curl(apps[0].port, "/own-service/1?wait=0", "--json", "{}")
    await_logged("Attempt 1 to lock lock:order:1 failed", 1, *apps)
    redis("CONFIG", "SET", "maxmemory", "0")
    status, body = reply(request)
    assert (status, json.loads(body)["depth"]) == (200, 3)


def test_buyers_get_exactly_the_stock(race, tmp_path):
    assert statuses(race("lock:stock:tea", "/sell/tea", [{}] * 20)) == [200] * 5 + [422] * 15
    assert counts(tmp_path)["tea"] == 0


def test_documented_requests_have_the_stated_results(apps, tmp_path):
    for code in code_blocks("sh", GUIDE):
        if not code.startswith("curl "):
            continue
        script = replace_once(code, "localhost:5000", f"127.0.0.1:{apps[0].port}")
        subprocess.run(["env", "no_proxy=*", "sh", "-ec", script], check=True)
    assert counts(tmp_path) == {"tea": 0, "cup": 1, "orders": 1}


def test_another_spelling_does_not_bypass_the_lock(apps, tmp_path):
    assert execute(tmp_path, "SELECT Sku FROM Products WHERE Sku = 'TEA'") == [("tea",)]
    for path in ("/sell/TEA", "/carts"):
        assert reply(curl(apps[0].port, path, "--json", '{"skus": ["TEA"]}'))[0] == 422


def test_overlapping_carts_get_exactly_the_stock(race, tmp_path):
    carts = [{"skus": ["tea", "cup", "cup"]}, {"skus": ["cup", "cup", "tea"]}] * 10
    invalid = [{}, {"skus": []}, {"skus": [None]}, {"skus": [str(n) for n in range(257)]}]
    assert statuses(race("lock:stock:cup", "/carts", carts + invalid)) == [200] * 5 + [422] * 19
    assert counts(tmp_path) == {"tea": 0, "cup": 10, "orders": 0}


def test_repeated_message_is_handled_once(apps, race, tmp_path):
    repeated, *others = ({"id": str(uuid.uuid4()), "cart": {"skus": ["cup"]}} for _ in range(11))
    deliveries = race(f"lock:order:{repeated['id']}", "/publish", [repeated] * 10 + others)
    assert statuses(deliveries) == [200] * 20
    await_logged("RECEIVE loopback", 20, *apps)
    assert counts(tmp_path) == {"tea": 5, "cup": 9, "orders": 11}
    assert n_logged("R-RETRY", *apps) == 0


def test_rejected_order_stays_rejected_after_a_restock(apps, tmp_path):
    message = json.dumps({"id": str(uuid.uuid4()), "cart": {"skus": ["tea"]}})
    for stock, app in enumerate(apps):
        execute(tmp_path, f"UPDATE Products SET Stock = {stock}")
        assert reply(curl(app.port, "/publish", "--json", message))[0] == 200
        await_logged("RECEIVE loopback", 1, app)
        assert execute(tmp_path, "SELECT Rejected FROM Orders") == [(1,)]
        assert counts(tmp_path)["tea"] == stock


def test_report_and_leader_run_on_one_instance_and_show_in_the_dashboard(apps):
    await_logged("Built the report", 1, *apps)
    await_logged("Polling the outbox", 2, *apps)
    [leader] = (app for app in apps if n_logged("Polling the outbox", app))
    assert "<title>pawl" in reply(curl(leader.port, "/locks", "--location"))[1]
    assert "lock:outbox" in reply(curl(leader.port, "/locks/api/locks"))[1]
    leader.terminate()
    await_logged("Polling the outbox", 1, *(app for app in apps if app is not leader))
    reports = [
        line for app in apps for line in re.findall("Built the report.*: ", app.log.read_text())
    ]
    assert len(reports) == len(set(reports))


def test_background_loops_continue_after_a_lost_lock(command, redis, tmp_path):
    with running_app([*command, "--Import=on"], redis, tmp_path / "log", cwd=tmp_path) as app:
        await_logged("Imported the carts", 1, app)
        assert n_logged("The cart was not sold", app) == 1
        assert counts(tmp_path) == {"tea": 5, "cup": 19, "orders": 0}

        await_logged("Polling the outbox", 1, app)
        with Job(redis, name="lock:outbox") as other_leader:
            await_true(lambda: n_waiters(redis, "lock:outbox"), "a standby", DEADLINE_S)
            assert reply(curl(app.port, "/depose")) == (200, "true")
            other_leader.token()
            polls = n_logged("Polling the outbox", app)
            other_leader.finish()
        await_logged("Polling the outbox", polls + 2, app)


def test_report_runs_by_hand(apps):
    assert reply(curl(apps[0].port, "/report", "-X", "POST"))[0] == 200


def test_retry_of_a_failed_hangfire_job_does_the_work(command, redis, tmp_path):
    with running_app([*command, "--Hangfire=on"], redis, tmp_path / "log", cwd=tmp_path) as app:
        assert reply(curl(app.port, "/invoices"))[0] == 200
        await_true(lambda: reply(curl(app.port, "/succeeded"))[1] == "1", "the retry", DEADLINE_S)
        assert n_logged("Sent the invoices", app) == 1
