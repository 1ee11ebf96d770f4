using System.Net;
using System.Net.WebSockets;
using System.Text;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>IScopedLocks in a request. An assertion that fails in the server gives 500.</summary>
public sealed class ScopedRequestTests
{
    public static TheoryData<string> Paths => ["/mvc/unlocked", "/minimal/unlocked", "/no-filters", "/mvc/order/1"];

    private static Task<WebApp> StartAsync() => WebApp.StartAsync(configure: host =>
    {
        host.MapPost("no-filters", (Work work, HttpContext http, CancellationToken ct) => work.RunAsync(http, ct));
        host.MapPost("no-body", (Work work, HttpContext http, CancellationToken ct) => work.Run(http, ct));
        host.MapPost("action-scope", (Work work, HttpContext http, CancellationToken ct) => work.Run(http, ct))
            .WithLock(new LockAttribute("k") { Scope = LockScope.Action });
    });

    private static int MinThreads()
    {
        ThreadPool.GetMinThreads(out var workers, out _);
        return workers;
    }

    [Theory, MemberData(nameof(Paths))]
    public async Task TheLockLastsUntilThePipelineEnds(string path)
    {
        await using var app = await StartAsync();
        IScopedLocks? own = null;
        app.Work.Run = async (http, _) =>
        {
            await (own = http.Locks).HoldAsync(new("order:1", "own"));
            own.BindToScope();
            await own.HoldAsync(new("own", "second") { Reentrant = false });
        };
        app.Work.Middleware = async (http, next) =>
        {
            await next();
            Assert.Equal(3, (await app.Locks.ListAsync()).Count);
            await http.Locks.HoldAsync(new("second", "order:1"));
            Assert.True(await app.Locks.CanEnter("own", Long));
        };
        Assert.Equal((200, "done"), await app.PostAsync(path));
        Assert.Empty(await app.Locks.ListAsync());
        await Assert.ThrowsAsync<ObjectDisposedException>(() => own!.HoldAsync("own"));
        Assert.All(app.Log.Entries, entry => Assert.StartsWith("memory://", entry.Text)); // logged once per process
    }

    [Theory, MemberData(nameof(Paths)), InlineData("/no-body")]
    public async Task ALossThatTheEndpointIgnoresIsThrownBeforeAnyCommit(string path)
    {
        await using var app = await StartAsync();
        var (canceled, commits) = (false, 0);
        app.Work.Run = async (http, ct) =>
        {
            await http.Locks.HoldAsync("k");
            await app.Locks.ForceReleaseAsync("k", new() { Immediately = true });
            await Canceled(ct);
            canceled = Record.Exception(http.Locks.ThrowIfLost) is LockLostException
                && Record.Exception(app.Host.Services.GetRequiredService<IScopedLocks>().ThrowIfLost) is LockLostException;
        };
        app.Work.Filter = async (_, next) => commits += await next() is null ? 1 : 0;
        app.Work.Middleware = async (_, next) =>
        {
            await next();
            commits++;
        };
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync(path));
        Assert.Equal((true, 0), (canceled, commits));
    }

    [Theory, MemberData(nameof(Paths))]
    public async Task ParallelInnerScopesTakeTurnsUntilTheirOwnCommit(string path)
    {
        await using var app = await StartAsync();
        var commit = new Section();
        app.Work.Run = (_, _) => Task.WhenAll(Enumerable.Range(0, 10).Select(async _ =>
        {
            await using var scope = app.Host.Services.CreateAsyncScope();
            await scope.Locks.HoldAsync("k");
            await scope.Locks.HoldAsync("k");
            await commit.PassAsync();
        }));
        Assert.Equal((200, "done"), await app.PostAsync(path));
        Assert.Equal(1, commit.Peak);
    }

    [Theory]
    [InlineData("/mvc/empty", "endpoint")]
    [InlineData("/minimal/empty", "endpoint")]
    [InlineData("/mvc/permit", "endpoint")]
    [InlineData("/action-scope", "endpoint")]
    [InlineData("/mvc/unlocked", "request")]
    [InlineData("/mvc/unlocked", "inner scope")]
    public async Task ABackgroundScopeWaitsForTheCommitOfTheHolder(string path, string holder)
    {
        await using var app = await StartAsync();
        LockRequest request = new("k") { Limit = path == "/mvc/permit" ? 1 : null };
        var (committed, background) = (false, Task.FromResult(false));
        async Task<bool> ReadAsync()
        {
            await using var scope = app.Host.Services.CreateAsyncScope();
            return await scope.Locks.RunAndHoldAsync(request, _ => Task.FromResult(committed));
        }
        Task StartReading(CancellationToken _) => Task.FromResult(background = ReadAsync());
        app.Work.Run = async (http, ct) =>
        {
            await using var inner = http.RequestServices.CreateAsyncScope();
            var locks = holder is "endpoint" or "request" ? http.Locks : inner.Locks;
            await (holder == "endpoint" ? StartReading(ct) : locks.RunAndHoldAsync(request, StartReading));
            await locks.HoldAsync(request); // the waiter does not keep the holder out
            await Task.Delay(Short);
            committed = true;
        };
        Assert.Equal(200, (await app.PostAsync(path)).Status);
        Assert.True(await background);
        await app.ReleasedAsync();
    }

    [Fact]
    public async Task OnlyATimeoutBehindTheOwnRequestIsAServerError()
    {
        await using var app = await StartAsync();
        await using var competitor = await app.Locks.AcquireAsync("other");
        (LockRequest Held, Func<IServiceScope, Task> Acquire, int Status)[] cases =
        [
            ("k", inner => inner.Locks.HoldAsync("k", Short), 500),
            (new("k") { Reentrant = false }, inner => inner.Locks.HoldAsync("k", Short), 500),
            ("k", _ => app.Locks.AcquireAsync(new("k") { Reentrant = false }, Short).AsTask(), 500),
            ("k", inner => inner.Locks.HoldAsync("other", Short), 409),
            ("k", _ => app.Locks.AcquireAsync(new("k", "other"), Short).AsTask(), 409),
            ("k", _ => Task.WhenAll(app.Locks.CanEnter(new("k", "other"), 5 * Short), app.Locks.AcquireAsync(new("k", "other"), Short).AsTask()), 409),
        ];
        foreach (var (held, acquire, status) in cases)
        {
            app.Work.Run = async (http, _) =>
            {
                await http.Locks.HoldAsync(held);
                await using var inner = http.RequestServices.CreateAsyncScope();
                await acquire(inner);
            };
            var reply = await app.Client.PostAsync("/mvc/unlocked", null);
            Assert.Equal((status, status == 409), ((int)reply.StatusCode, reply.Headers.RetryAfter is not null));
        }
        Assert.Equal(3, app.Log.Entries.Count(entry => entry.Error is LockBusyException busy && busy.Message.Contains("its own request")));
    }

    [Fact]
    public async Task AnInnerScopeDoesNotWaitForAReaderAFreePermitOrItsExplicitOwner()
    {
        await using var app = await StartAsync();
        LockRequest[] requests = [new("r") { Shared = true }, new("s") { Limit = 2 }, new("o") { Owner = LockOwner.Create() }];
        app.Work.Run = async (http, _) =>
        {
            await using var inner = http.RequestServices.CreateAsyncScope();
            foreach (var request in requests)
                await http.Locks.RunAndHoldAsync(request, _ => inner.Locks.HoldAsync(request, Short));
        };
        Assert.Equal((200, ""), await app.PostAsync("/no-body"));
        Assert.Empty(await app.Locks.ListAsync());
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task ALockEndsWithItsOwnScope(bool reentrant)
    {
        await using var app = await StartAsync();
        LockRequest row = new("row") { Reentrant = reentrant };
        app.Work.Run = async (http, _) =>
        {
            await using (var scope = http.RequestServices.CreateAsyncScope())
            {
                await scope.Locks.RunAndHoldAsync(row, _ => scope.Locks.HoldAsync(row));
                Assert.Equal(reentrant, await scope.Locks.RunAndHoldAsync(row, _ => app.Locks.CanEnter("row", Short)));
            }
            Assert.True(await app.Locks.CanEnter("row"));
        };
        Assert.Equal((200, "done"), await app.PostAsync("/mvc/unlocked"));
    }

    [Fact]
    public async Task RunAndHoldAddsAtMostAHundredThreadsAndRefusesFurtherWaiters()
    {
        await using var app = await StartAsync();
        var (commit, before) = (new Section(), MinThreads());
        app.Work.Run = (http, _) =>
        {
            Assert.Same(Thread.CurrentThread, http.Locks.RunAndHold($"{http.Request.Query["name"]}", _ => Thread.CurrentThread));
            return commit.PassAsync();
        };
        var holder = await app.Locks.AcquireAsync("hot");
        var waiters = Task.WhenAll(Enumerable.Range(0, 100).Select(_ => app.PostAsync("/no-body?name=hot")));
        await Eventually(() => MinThreads() == before + 100);
        Assert.Equal((409, LockProblemTypes.Busy), await app.PostAsync("/no-body?name=hot"));
        Assert.Matches("100 .* RunAndHoldAsync", Assert.Single(app.Log.Named("RequestFailed")).Text);
        Assert.Equal((200, ""), await app.PostAsync("/no-body?name=free"));
        await holder.DisposeAsync();
        Assert.All(await waiters, reply => Assert.Equal(200, reply.Status));
        Assert.Equal((1, before), (commit.Peak, MinThreads()));
    }

    [Fact]
    public async Task ABlockedAcquireLeavesThePoolsSettingsAlone()
    {
        using var locks = Connect(NewMemoryUrl());
        var (holder, before) = (await locks.AcquireAsync(new("k") { Reentrant = false }), MinThreads());
        var waiter = Task.Run(() => locks.Acquire("k").Dispose());
        await locks.Queued("k", 1);
        await Task.Delay(Short);
        Assert.Equal(before, MinThreads());
        await holder.DisposeAsync();
        await waiter;
    }

    [Fact]
    public async Task AJobWithItsOwnScopeKeepsItsLockAfterTheRequest()
    {
        await using var app = await StartAsync();
        IServiceScope? job = null;
        app.Work.Run = (_, _) => (job = app.Host.Services.CreateScope()).Locks.HoldAsync("a");
        Assert.Equal((200, ""), await app.PostAsync("/no-body"));
        Assert.False(await app.Locks.CanEnter("a"));
        await job!.Locks.HoldAsync(new("a", "b"));
        job!.Dispose();
        Assert.Empty(await app.Locks.ListAsync());
    }

    [Fact]
    public async Task AJobKeepsAGrantThatArrivesAfterItsRequestHasEnded()
    {
        await using var app = await StartAsync();
        var job = app.Host.Services.CreateScope();
        var holder = await app.Locks.AcquireAsync("a");
        var work = Task.CompletedTask;
        app.Work.Run = (_, _) => Task.FromResult(work = job.Locks.HoldAsync(new("a") { MinHold = Seconds(170) }, Seconds(20)));
        Assert.Equal((200, ""), await app.PostAsync("/no-body"));
        await holder.DisposeAsync();
        await work;
        var handle = job.Locks.GetLock("a");
        Assert.True(handle.IsHeld);
        job.Dispose();
        Assert.False(handle.IsHeld);
    }

    [Fact]
    public async Task ParallelTasksOfAnInnerScopeBothWaitForAMultiKeyLockOfAnEarlierScope()
    {
        await using var app = await StartAsync();
        (IServiceScope? second, var both) = (null, Task.CompletedTask);
        app.Work.Run = async (http, _) =>
        {
            second = app.Host.Services.CreateScope();
            await using var first = http.RequestServices.CreateAsyncScope();
            await first.Locks.HoldAsync(new("a", "b"));
            both = Task.WhenAll(second.Locks.HoldAsync("a"), second.Locks.HoldAsync("b"));
        };
        Assert.Equal((200, ""), await app.PostAsync("/no-body"));
        await both;
        second!.Dispose();
        Assert.Empty(await app.Locks.ListAsync());
    }

    [Fact]
    public async Task TheScopeOfAWebSocketMessageDoesNotLastForTheConnection()
    {
        await using var app = await WebApp.StartAsync(configure: host => host.UseWebSockets());
        var free = new TaskCompletionSource<bool>();
        app.Work.Middleware = async (http, _) =>
        {
            await http.WebSockets.AcceptWebSocketAsync();
            await using (var message = http.RequestServices.CreateAsyncScope())
                await message.Locks.HoldAsync("k");
            free.SetResult(await app.Locks.CanEnter("k"));
        };
        using var socket = new ClientWebSocket();
        await socket.ConnectAsync(new($"ws://{app.Client.BaseAddress!.Authority}"), app.Client, default);
        Assert.True(await free.Task.WaitAsync(Long));
    }

    [Theory, InlineData(HttpProtocols.Http1), InlineData(HttpProtocols.Http2)]
    public async Task AHubCannotAcceptAWebSocketUnderALockOfMiddleware(HttpProtocols protocol)
    {
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl())
                .Configure<KestrelServerOptions>(server => server.ConfigureEndpointDefaults(port => port.Protocols = protocol))
                .AddSignalR(),
            host => host.MapHub<CounterHub>("/hub"));
        Assert.Null(await Record.ExceptionAsync(GreetHubAsync));

        app.Work.Middleware = LockRequestAsync;
        Assert.IsType<WebSocketException>(await Record.ExceptionAsync(GreetHubAsync));
        await app.ReleasedAsync();

        async Task GreetHubAsync()
        {
            using var timeout = new CancellationTokenSource(Long);
            using var socket = new ClientWebSocket();
            socket.Options.HttpVersion = protocol == HttpProtocols.Http2 ? HttpVersion.Version20 : HttpVersion.Version11;
            socket.Options.HttpVersionPolicy = HttpVersionPolicy.RequestVersionExact;
            await socket.ConnectAsync(new($"ws://{app.Client.BaseAddress!.Authority}/hub"), app.Client, timeout.Token);
            var greeting = Encoding.UTF8.GetBytes("""{"protocol":"json","version":1}""" + '\x1e');
            await socket.SendAsync(greeting, WebSocketMessageType.Text, true, timeout.Token);
            await socket.ReceiveAsync(new byte[100], timeout.Token);
        }
    }

    [Fact]
    public async Task AStrayUpgradeHeaderDoesNotMakeALockedRequestAWebSocket()
    {
        await using var app = await WebApp.StartAsync(
            configure: host => host.MapGet("kind", (HttpContext http) => http.WebSockets.IsWebSocketRequest ? "socket" : "plain"));
        app.Work.Middleware = LockRequestAsync;
        app.Client.DefaultRequestHeaders.Add("Connection", "Upgrade");
        app.Client.DefaultRequestHeaders.Add("Upgrade", "websocket");
        Assert.Equal("plain", await app.Client.GetStringAsync("/kind"));
    }

    [Fact]
    public async Task ALockBeforeUseWebSocketsKeepsItsCheckOfTheOrigin()
    {
        await using var app = await WebApp.StartAsync(configure: host => host
            .Use(LockRequestAsync).UseWebSockets(new() { AllowedOrigins = { "https://shop.example" } }));
        using var socket = new ClientWebSocket { Options = { CollectHttpResponseDetails = true } };
        socket.Options.SetRequestHeader("Origin", "https://other.example");
        await Assert.ThrowsAsync<WebSocketException>(
            () => socket.ConnectAsync(new($"ws://{app.Client.BaseAddress!.Authority}/mvc/empty"), app.Client, default));
        Assert.Equal(HttpStatusCode.Forbidden, socket.HttpStatusCode);
    }

    [Fact]
    public async Task ALockedRequestCanUpgradeToAnotherProtocol()
    {
        await using var app = await WebApp.StartAsync(configure: host => host
            .Use(LockRequestAsync).Run(async http => await http.Features.GetRequiredFeature<IHttpUpgradeFeature>().UpgradeAsync()));
        app.Client.DefaultRequestHeaders.Add("Connection", "Upgrade");
        app.Client.DefaultRequestHeaders.Add("Upgrade", "other");
        using var response = await app.Client.GetAsync("/", HttpCompletionOption.ResponseHeadersRead);
        Assert.Equal(HttpStatusCode.SwitchingProtocols, response.StatusCode);
    }

    private static async Task LockRequestAsync(HttpContext http, Func<Task> next)
    {
        await http.Locks.HoldAsync("device");
        await next();
    }
}
