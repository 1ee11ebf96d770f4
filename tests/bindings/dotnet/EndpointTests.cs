using System.Diagnostics;
using System.Globalization;
using System.Net.WebSockets;
using System.Security.Claims;
using System.Text;
using System.Text.Json.Nodes;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Components;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Routing;
using Microsoft.AspNetCore.SignalR;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Pawl.AspNetCore;

public sealed class EndpointTests
{
    public static TheoryData<string> Styles => ["/mvc", "/minimal"];

    private static async Task AssertStopsTheHost(string message, Action<WebApplication>? map = null, Type? controller = null)
    {
        var error = await Assert.ThrowsAsync<InvalidOperationException>(() =>
            WebApp.StartAsync(services => services.AddPawl(NewMemoryUrl()).AddSignalR(), map, controller));
        Assert.Contains(message, error.Message);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task RequestsForOneNameRunOneAtATimeAndReenter(string style)
    {
        await using var app = await WebApp.StartAsync();
        var section = new Section();
        app.Work.Run = async (http, _) =>
        {
            await using var nested = await app.Locks.AcquireAsync("order:1");
            Assert.Equal(http.GetLock().FencingToken, nested.FencingToken);
            Assert.EndsWith($":{Activity.Current!.TraceId}", http.GetLock().Owner.ToString());
            await section.PassAsync();
        };
        var replies = await Task.WhenAll(Enumerable.Range(0, 20).Select(_ => app.PostAsync($"{style}/order/1")));
        Assert.All(replies, reply => Assert.Equal((200, "done"), reply));
        Assert.Equal(1, section.Peak);
    }

    [Theory, InlineData(7 * 86400), InlineData(7 * 86400 + 0.0005), InlineData(int.MaxValue)]
    public async Task EveryKindOfAcquireAcceptsAVeryLongWait(double seconds)
    {
        await using var app = await WebApp.StartAsync(wait: Seconds(seconds), configure: host =>
        {
            host.MapPost("/attribute", () => "done").WithLock(new LockAttribute("order:1") { TimeoutSeconds = seconds });
            host.MapPost("/scoped", (IScopedLocks locks) => locks.HoldAsync("order:1", Seconds(seconds)));
            host.MapPost("/provider", (ILockProvider locks) => locks.RunAsync("order:1", _ => Task.CompletedTask, Seconds(seconds)));
        });
        string[] paths = ["/attribute", "/scoped", "/provider", "/mvc/order/1"];
        var held = await app.Locks.AcquireAsync("order:1");
        var replies = Task.WhenAll(paths.Select(path => app.PostAsync(path)));
        await app.Locks.Queued("order:1", paths.Length);
        await held.DisposeAsync();
        Assert.All(await replies, reply => Assert.Equal(200, reply.Status));
    }

    [Fact]
    public Task ANegativeTimeoutStopsTheHost() => AssertStopsTheHost("TimeoutSeconds is -00:00:02, but must be",
        host => host.MapPost("/negative", () => "done").WithLock(new LockAttribute("k") { TimeoutSeconds = -2 }));

    [Theory, MemberData(nameof(Styles))]
    public async Task ABusyLockGives409AfterTheDefaultTimeout(string style)
    {
        await using var app = await WebApp.StartAsync(wait: Seconds(1));
        await using var held = await app.Locks.AcquireAsync("order:1");
        Assert.Equal((409, LockProblemTypes.Busy), await app.PostAsync($"{style}/order/1"));
        Assert.Equal((200, "done"), await app.PostAsync($"{style}/order/2"));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task NamesComeFromPropertiesInTheInvariantCulture(string style)
    {
        await using var app = await WebApp.StartAsync();
        string[] names = [];
        app.Work.Run = async (_, _) => names = [.. (await app.Locks.ListAsync()).Select(info => info.Name)];
        var commas = (CultureInfo)CultureInfo.InvariantCulture.Clone();
        commas.NumberFormat.NumberDecimalSeparator = ",";
        CultureInfo.DefaultThreadCurrentCulture = commas;
        await app.PostAsync($"{style}/cart", new Cart(new("c7")));
        CultureInfo.DefaultThreadCurrentCulture = null;
        Assert.Equal(["constant", "{cart}:c7:1.50"], names);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AMissingOrInvalidValueGives400(string style)
    {
        await using var app = await WebApp.StartAsync();
        foreach (var customer in new Customer?[] { null, new(null), new(""), new("a\0b"), new(new string('x', 600)) })
            Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync($"{style}/cart", new Cart(customer)));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ALossCancelsTheActionAndGives503(string style)
    {
        await using var app = await WebApp.StartAsync();
        Func<CancellationToken, Task>[] reactions =
        [
            ct => Task.Delay(Long, ct),
            Canceled, // returns normally
            async ct =>
            {
                await Canceled(ct);
                throw new IOException("a driver's own exception");
            },
        ];
        foreach (var react in reactions)
        {
            var stopped = false;
            app.Work.Run = async (http, ct) =>
            {
                await app.Locks.ForceReleaseAsync("order:1", new() { Immediately = true });
                await Task.WhenAll(Canceled(ct), Canceled(http.RequestAborted));
                stopped = true;
                await react(ct);
            };
            Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{style}/order/1"));
            Assert.True(stopped);
        }
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AFailedReleaseKeepsTheReplyAndAnOutageGives503(string style)
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(redis.Url, Seconds(2));
        app.Work.Run = (_, _) => Task.Run(redis.Kill);
        Assert.Equal((200, "done"), await app.PostAsync($"{style}/order/1"));
        Assert.Equal((503, LockProblemTypes.Unavailable), await app.PostAsync($"{style}/order/2"));
        Assert.Equal("order:2", Assert.Single(app.Log.Named("RequestFailed")).LockName);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AnErrorOfTheActionPassesThroughAndReleases(string style)
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Run = (_, _) => throw new FormatException();
        Assert.Equal((500, ""), await app.PostAsync($"{style}/order/1"));
        Assert.Contains(app.Log.Entries, entry => entry.Error is FormatException);
        Assert.Empty(await app.Locks.ListAsync());
        app.Work.Run = (_, _) => throw new LockBusyException("another lock");
        Assert.Equal((409, LockProblemTypes.Busy), await app.PostAsync($"{style}/order/1"));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task TheAttributeSelectsProviderModeAndTimes(string style)
    {
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl())
                .AddKeyedPawl("jobs", NewMemoryUrl(), options => options.WaitTimeout = Timeout.InfiniteTimeSpan),
            host => host.MapPost("minimal/job", (CancellationToken ct) => Task.Delay(Long, ct))
                .WithLock(new LockAttribute("job") { TimeoutSeconds = 0, MaxHoldSeconds = 2, Limit = 2, Provider = "jobs" }),
            typeof(JobController));
        var jobs = app.Host.Services.GetRequiredKeyedService<ILockProvider>("jobs");
        await using var first = await jobs.AcquireAsync(new("job") { Limit = 2 });
        await using (await jobs.AcquireAsync(new("job") { Limit = 2 }))
            Assert.Equal((409, LockProblemTypes.Busy), await app.PostAsync($"{style}/job"));
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{style}/job"));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AMinimumHoldRejectsARepeatAtOnce(string style)
    {
        await using var app = await WebApp.StartAsync(wait: Timeout.InfiniteTimeSpan);
        var released = new TaskCompletionSource();
        app.Work.Run = async (http, _) => http.Response.OnCompleted(async () => released.TrySetResult());
        Assert.Equal((200, "done"), await app.PostAsync($"{style}/once/1"));
        await released.Task.WaitAsync(Long);
        var repeat = await app.Client.PostAsync($"{style}/once/1", null);
        Assert.Equal((409, LockProblemTypes.Busy), await WebApp.ReadAsync(repeat));
        Assert.Equal(Seconds(60), repeat.Headers.RetryAfter!.Delta);
        Assert.Equal((200, "done"), await app.PostAsync($"{style}/once/2"));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task NamesComeFromTheRequestOrADelegate(string style)
    {
        await using var app = await WebApp.StartAsync();
        var (name, userClaim) = ("", "");
        app.Work.Run = (http, _) => Task.FromResult(name = http.GetLock().Name);
        app.Work.Middleware = (http, next) =>
        {
            http.User = new(new ClaimsIdentity([new(userClaim, "u7"), new("urn:shop:tenant", "t1")], "test"));
            return next();
        };
        async Task<(int, string?)> PostAsync(string claim)
        {
            userClaim = claim;
            return await app.PostAsync($"{style}/values/s3");
        }

        Assert.Equal((400, LockProblemTypes.InvalidName), await PostAsync("sub"));
        app.Client.DefaultRequestHeaders.Add("idempotency-key", "k9");
        Assert.Equal((400, LockProblemTypes.InvalidName), await PostAsync("email"));
        var refusal = await app.Client.PostAsync($"{style}/values/s3", null);
        Assert.Matches("NameIdentifier or .*sub.*@claim:TYPE", await refusal.Content.ReadAsStringAsync());
        foreach (var claim in new[] { "sub", ClaimTypes.NameIdentifier })
            Assert.Equal(((200, "done"), "u7:t1:k9:s3"), (await PostAsync(claim), name));

        Assert.Equal(((200, "done"), "abc"), (await app.PostAsync($"{style}/computed", new Cart(new("AbC"))), name));
        Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync($"{style}/computed", new Cart(null)));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task OpenApiLists409And503BesideTheSuccess(string style)
    {
        await using var app = await WebApp.StartAsync(services => services.AddPawl(NewMemoryUrl()).AddOpenApi(), host => host.MapOpenApi());
        var paths = JsonNode.Parse(await app.Client.GetStringAsync("/openapi/v1.json"))!["paths"]!;
        JsonObject Replies(string path) => paths[$"{style}/{path}"]!["post"]!["responses"]!.AsObject();
        foreach (var path in new[] { "order/{id}", "empty", "download" })
        {
            Assert.Equal(["200", "409", "503"], Replies(path).Select(reply => reply.Key).Order());
            Assert.Contains("ProblemDetails", Replies(path)["409"]!["content"]!["application/problem+json"]!.ToJsonString());
        }
        Assert.Equal(["200"], Replies("unlocked").Select(reply => reply.Key));
    }

    [Theory, InlineData(202), InlineData(409)]
    public async Task OpenApiIgnoresAResponseWithoutAType(int status)
    {
        await using var app = await WebApp.StartAsync(services => services.AddPawl(NewMemoryUrl()).AddOpenApi(), host =>
        {
            host.MapOpenApi();
            host.MapGet("untyped", () => Results.Ok()).WithMetadata(new ProducesResponseTypeMetadata(status)).WithLock("k");
        });
        var paths = JsonNode.Parse(await app.Client.GetStringAsync("/openapi/v1.json"))!["paths"]!;
        Assert.Equal(["200", "409", "503"], paths["/untyped"]!["get"]!["responses"]!.AsObject().Select(reply => reply.Key).Order());
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task RepliesCanBeCustomized(string style)
    {
        await using var app = await WebApp.StartAsync(services => services.AddPawl(NewMemoryUrl())
            .AddProblemDetails(options => options.CustomizeProblemDetails = context => context.ProblemDetails.Type += ":custom"));
        Assert.Equal((400, LockProblemTypes.InvalidName + ":custom"), await app.PostAsync($"{style}/cart", new Cart(null)));
    }

    [Theory]
    [InlineData("order:{orderId}", "POST / is invalid. {orderId} matches no parameter of the method. It has (id, cart, other)")]
    [InlineData("cart:{cart.Owner}", "{cart.Owner} matches no property of Cart")]
    [InlineData("order:{other}", "which has no stable text")]
    [InlineData("order:{id", "unmatched brace")]
    [InlineData("", "The name is empty")]
    [InlineData("order:{@route:shop}", "{@route:shop} matches no parameter of the route")]
    [InlineData("order:{@cookie:id}", "{@cookie:id} is unknown")]
    public Task AnInvalidNameOfAMinimalApiStopsTheHost(string name, string message) =>
        AssertStopsTheHost(message, host => host.MapPost("/", (int id, Cart cart, Work other) => "").WithLock(name));

    [Fact]
    public Task AnInvalidNameOfAnActionStopsTheHost() => AssertStopsTheHost(
        "MistypedController.Submit is invalid. {orderId} matches no parameter", controller: typeof(MistypedController));

    [Fact]
    public async Task AnInvalidSettingStopsTheHost()
    {
        await AssertStopsTheHost("Its Provider is 'jobs'", controller: typeof(JobController));
        await AssertStopsTheHost("Its Provider is 'typo'",
            host => host.MapPost("/", () => "").WithLock(new LockAttribute("k") { Provider = "typo" }));
        await AssertStopsTheHost("several names",
            host => host.MapPost("/", () => "").WithLock(new LockAttribute("a", "b") { MinHoldSeconds = 1 }));
        await AssertStopsTheHost("MinHold is -00:00:01",
            host => host.MapPost("/", () => "").WithLock(new LockAttribute("k") { MinHoldSeconds = -1 }));
    }

    [Fact]
    public async Task AnIteratorThatWouldRunAfterTheReleaseStopsTheHost()
    {
        const string Cure = "Remove Scope";
        var settings = new LockAttribute("k") { Scope = LockScope.Action };
        await AssertStopsTheHost(Cure, controller: typeof(IteratorController));
        foreach (var iterator in new Delegate[] { Numbers, new Work().StreamAsync })
        {
            await AssertStopsTheHost(Cure, host => host.MapPost("/", iterator).WithLock(settings));
            await AssertStopsTheHost(Cure, host => host.MapGroup("group").WithLock(settings).MapPost("/", iterator));
        }

        static IEnumerable<int> Numbers()
        {
            yield return 1;
        }
    }

    [Fact]
    public async Task TheAttributeOnAnythingButAnActionStopsTheHost()
    {
        await AssertStopsTheHost("Call WithLock", host => host.MapPost("/", [Lock("k")] () => ""));
        await AssertStopsTheHost("no effect on LockedHub.Send", host => host.MapHub<LockedHub>("/hub"));
    }

    [Theory]
    [InlineData(LockScope.Request)]
    [InlineData(LockScope.Action)]
    public async Task ALockOnAnEndpointThatAcceptsConnectionsStopsTheHost(LockScope scope)
    {
        var settings = new LockAttribute("k:{id}") { Scope = scope }; // Correcting this invalid name would not help.
        Func<IEndpointRouteBuilder, IEndpointConventionBuilder>[] maps =
        [
            routes => routes.MapHub<CounterHub>("/live"),
            routes => routes.MapConnectionHandler<HubConnectionHandler<CounterHub>>("/live"),
            routes => routes.MapConnections("/live", _ => { }),
            routes => routes.MapBlazorHub("/live"),
        ];
        foreach (var map in maps)
        {
            await AssertRefused("/live", host => map(host).WithLock(settings));
            await AssertRefused("/a/b/live", host => map(host.MapGroup("/a").WithLock(settings).MapGroup("/b")));
        }
        await AssertRefused(
            "/_blazor", host => host.MapRazorComponents<EmptyComponent>().AddInteractiveServerRenderMode().WithLock(settings));

        static async Task AssertRefused(string route, Action<WebApplication> map)
        {
            var error = await Assert.ThrowsAsync<InvalidOperationException>(() => WebApp.StartAsync(
                services => services.AddPawl(NewMemoryUrl()).AddRazorComponents().AddInteractiveServerComponents(), map));
            Assert.Contains($"WithLock cannot protect '{route}'", error.Message);
            Assert.Contains("RunAndHoldAsync", error.Message);
        }
    }

    [Fact]
    public async Task AHubBesideLockedEndpointsCanLockInItsMethods()
    {
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl()).AddSignalR(),
            host =>
            {
                var group = host.MapGroup("/group");
                group.MapHub<CounterHub>("/hub");
                group.MapPost("/negotiate", () => "done").WithLock("k");
            });
        Assert.Equal((200, "done"), await app.PostAsync("/group/negotiate"));

        using var timeout = new CancellationTokenSource(Long);
        using var socket = new ClientWebSocket();
        await socket.ConnectAsync(new($"ws://{app.Client.BaseAddress!.Authority}/group/hub"), app.Client, timeout.Token);
        async Task<string> ExchangeAsync(string json)
        {
            var reply = new byte[1000];
            await socket.SendAsync(Encoding.UTF8.GetBytes(json + '\x1e'), WebSocketMessageType.Text, true, timeout.Token);
            return Encoding.UTF8.GetString(reply, 0, (await socket.ReceiveAsync(reply, timeout.Token)).Count);
        }
        await ExchangeAsync("""{"protocol":"json","version":1}""");
        Assert.Contains("\"result\":1", await ExchangeAsync("""{"type":1,"invocationId":"1","target":"Count","arguments":[]}"""));
    }

    [Fact]
    public Task ATokenThatALossCannotCancelStopsTheHost() =>
        AssertStopsTheHost("'bundle'", host => host.MapPost("/", ([AsParameters] Bundle bundle) => "").WithLock("k"));

    [Fact]
    public async Task WithoutAddPawlALockedEndpointFailsAndSaysSo()
    {
        using var locks = Connect(NewMemoryUrl());
        await using var app = await WebApp.StartAsync(services => services.AddSingleton<ILockProvider>(locks));
        Assert.Equal((500, ""), await app.PostAsync("/mvc/order/1"));
        Assert.Contains(app.Log.Entries, entry => entry.Error?.Message.Contains("need AddPawl") == true);
    }

    [Fact]
    public async Task ARecoveryPeriodMakesTheHealthCheckDegraded()
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(redis.Url + "?recovery_period=10m").AddHealthChecks().AddPawl(),
            host => host.MapHealthChecks("/readyz"));
        Assert.Equal((200, "Degraded"), await app.PostAsync("/readyz"));
    }

    [Fact]
    public async Task TheHealthCheckTriesTheLockAndProviderOfItsOptions()
    {
        using var redis = new RedisServer();
        redis.Send("ACL SETUSER default resetkeys");
        await using var app = await WebApp.StartAsync(services => services.AddPawl(NewMemoryUrl()).AddKeyedPawl("denied", redis.Url)
            .AddHealthChecks().AddPawl(configure: options => (options.Provider, options.LockName) = ("denied", "probe")));
        var report = await app.Host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync();
        Assert.Equal("probe", Assert.IsType<LockAccessDeniedException>(report.Entries["pawl"].Exception).LockName);
    }

    [Fact]
    public async Task TheHealthCheckReportsAnOutageButNotABusyLock()
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(services => services.AddPawl(redis.Url).AddHealthChecks().AddPawl());
        var health = app.Host.Services.GetRequiredService<HealthCheckService>();
        await using (await app.Locks.AcquireAsync("pawl-health-check", Long))
            Assert.Equal(HealthStatus.Healthy, (await health.CheckHealthAsync()).Status);
        redis.Kill();
        Assert.Equal(HealthStatus.Unhealthy, (await health.CheckHealthAsync()).Status);
    }
}

public sealed record Bundle(int Id, CancellationToken Token);

public sealed class MistypedController : ControllerBase
{
    [HttpPost("mistyped"), Lock("order:{orderId}")]
    public int Submit(int id) => id;
}

public sealed class JobController : ControllerBase
{
    [HttpPost("mvc/job"), Lock("job", TimeoutSeconds = 0, MaxHoldSeconds = 2, Limit = 2, Provider = "jobs")]
    public Task Job(CancellationToken ct) => Task.Delay(Long, ct);
}

public sealed class LockedHub : Hub
{
    [Lock("k")]
    public void Send() { }
}

public sealed class CounterHub(IScopedLocks locks) : Hub
{
    public Task<int> Count()
    {
        locks.BindToScope();
        return locks.RunAndHoldAsync("k", _ => Task.FromResult(1));
    }
}

public sealed class EmptyComponent : ComponentBase;

public sealed class IteratorController : ControllerBase
{
    [HttpPost("numbers"), Lock("k", Scope = LockScope.Action)]
    public IEnumerable<int> Numbers()
    {
        yield return 1;
    }
}
