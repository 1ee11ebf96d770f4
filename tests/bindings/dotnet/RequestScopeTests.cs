using System.Net.Http.Json;
using System.Net.WebSockets;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>How long the lock of an endpoint lasts, and who can re-enter it. An assertion that fails in the server gives 500.</summary>
public sealed class RequestScopeTests
{
    public static TheoryData<string> Styles => EndpointTests.Styles;

    private static async Task AssertReentersAsync(WebApp app, HttpContext http)
    {
        await using var nested = await app.Locks.AcquireAsync(http.GetLock().Name, Seconds(10));
        await using var deeper = await app.Locks.AcquireAsync(http.GetLock().Name, Seconds(10));
        Assert.Equal(http.GetLock().FencingToken, deeper.FencingToken);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task EveryLayerOfTheRequestHasTheLockAndReenters(string style)
    {
        await using var app = await WebApp.StartAsync();
        var layers = new List<string>();
        async Task Visit(HttpContext http, string layer)
        {
            await AssertReentersAsync(app, http);
            layers.Add(layer);
        }
        app.Work.Run = (http, _) => Visit(http, "work");
        app.Work.Filter = async (http, next) =>
        {
            await Visit(http, "filter");
            await next();
            await Visit(http, "filter");
        };
        app.Work.Middleware = async (http, next) =>
        {
            Assert.Throws<InvalidOperationException>(http.GetLock);
            http.Response.OnStarting(() => Visit(http, "starting"));
            await next();
            await Visit(http, "middleware");
        };

        var empty = await app.Client.PostAsync($"{style}/empty", null);
        Assert.Empty(await app.Locks.ListAsync()); // a reply without a body follows the release
        Assert.Equal((200, ""), await WebApp.ReadAsync(empty));
        Assert.NotEqual(true, empty.Headers.TransferEncodingChunked);
        Assert.Equal(["filter", "work", "filter", "middleware", "starting"], layers);

        layers.Clear();
        Assert.Equal((200, """["first","done"]"""), await app.PostAsync($"{style}/stream"));
        Assert.Equal(["filter", "filter", "work", "middleware"], layers.Where(layer => layer != "starting"));
        await app.ReleasedAsync();
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task OnStartingHasTheLockAlsoIfMiddlewareLeavesItsBufferBehind(string style)
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Middleware = (http, next) =>
        {
            http.Response.Body = new MemoryStream();
            http.Response.OnStarting(() => AssertReentersAsync(app, http));
            return next();
        };
        Assert.Equal((200, ""), await app.PostAsync($"{style}/empty"));
    }

    [Fact]
    public async Task ALossThatOnStartingThrowsSkipsTheOtherCallbacks()
    {
        await using var app = await WebApp.StartAsync();
        var commits = 0;
        app.Work.Middleware = (http, next) =>
        {
            http.Response.OnStarting(() => Task.FromResult(commits++));
            http.Response.OnStarting(() => FenceTests.RejectAsync(new(http.GetLock())));
            return next();
        };
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync("/mvc/empty"));
        Assert.Equal(0, commits);
    }

    [Fact]
    public async Task TheLockOfAnEndpointOutlastsAGroupsLockWithTheActionScope()
    {
        await using var app = await WebApp.StartAsync(configure: host => host
            .MapGroup("group").WithLock(new LockAttribute("permit") { Limit = 3, Scope = LockScope.Action })
            .MapPost("inner", () => { }).WithLock("k"));
        app.Work.Middleware = async (http, next) =>
        {
            await next();
            await AssertReentersAsync(app, http);
        };
        Assert.Equal((200, ""), await app.PostAsync("/group/inner"));
    }

    [Fact]
    public async Task TheLockOutlastsTheMiddlewareOfAnEarlierStartupFilter()
    {
        var filter = new StartupFilter();
        await using var app = await WebApp.StartAsync(services => services.AddSingleton<IStartupFilter>(filter).AddPawl(NewMemoryUrl()));
        Assert.Equal((200, ""), await app.PostAsync("/mvc/empty"));
        Assert.True(filter.SawLock);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ParallelTasksOfTheRequestExcludeEachOtherAndTheEndpoint(string style)
    {
        await using var app = await WebApp.StartAsync();
        var (section, running, asked) = (new Section(), new TaskCompletionSource(), new TaskCompletionSource());
        async Task PassAsync()
        {
            var acquire = app.Locks.AcquireAsync("k", Seconds(10));
            asked.TrySetResult();
            await using var handle = await acquire;
            await section.PassAsync();
        }
        app.Work.Run = async (_, _) =>
        {
            running.SetResult();
            await section.PassAsync(until: Task.WhenAll(asked.Task, Task.Delay(Short)));
        };
        app.Work.Middleware = async (_, next) =>
        {
            var sibling = Task.Run(async () =>
            {
                await running.Task;
                await PassAsync();
            });
            await next();
            await Task.WhenAll(Enumerable.Range(0, 10).Select(_ => PassAsync()).Append(sibling));
        };
        Assert.Equal((200, ""), await app.PostAsync($"{style}/empty"));
        Assert.Equal(1, section.Peak);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ATaskThatOutlivesTheRequestDoesNotReenter(string style)
    {
        await using var app = await WebApp.StartAsync();
        var (ended, entered) = (new TaskCompletionSource(), Task.FromResult(true));
        app.Work.Run = (_, _) => Task.FromResult(entered = ended.Task.ContinueWith(_ => app.Locks.CanEnter("k", Short)).Unwrap());
        await app.PostAsync($"{style}/empty");
        await using var next = await app.Locks.AcquireAsync("k");
        ended.SetResult();
        Assert.False(await entered);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task MiddlewareReentersEachNameOfAMultiKeyLock(string style)
    {
        await using var app = await WebApp.StartAsync();
        var entered = new TaskCompletionSource<bool>();
        app.Work.Middleware = async (_, next) =>
        {
            await next();
            await using var first = await app.Locks.AcquireAsync("constant");
            entered.SetResult(await app.Locks.CanEnter("{cart}:c:1.50", Seconds(10)));
        };
        await app.PostAsync($"{style}/cart", new Cart(new("c")));
        Assert.True(await entered.Task.WaitAsync(Long));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task MiddlewareThatHoldsTheLockItselfIsNoDuplicate(string style)
    {
        await using var app = await WebApp.StartAsync();
        var entered = new TaskCompletionSource<bool>();
        app.Work.Middleware = async (_, next) =>
        {
            await using var outer = await app.Locks.AcquireAsync("once:1");
            await next();
            entered.SetResult(await app.Locks.CanEnter("once:1", Seconds(10)));
        };
        Assert.Equal((200, "done"), await app.PostAsync($"{style}/once/1"));
        Assert.True(await entered.Task.WaitAsync(Long));
        await app.Host.StopAsync();
        app.Locks.Dispose(); // delivers the pending log entries
        Assert.Empty(app.Log.Named("ReentryOutlivesHolder"));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task APipelineThatRunsAgainKeepsItsLock(string style)
    {
        await using var app = await WebApp.StartAsync(wait: Seconds(10));
        var tokens = new List<long>();
        app.Work.Run = (http, _) =>
        {
            tokens.Add(http.GetLock().FencingToken);
            return tokens.Count < 3 ? throw new TimeoutException("transient") : Task.CompletedTask;
        };
        app.Work.Middleware = async (_, next) =>
        {
            while (await Record.ExceptionAsync(next) is { } error)
                Assert.IsType<TimeoutException>(error);
        };
        foreach (var path in new[] { "order/1", "once/1", "permit" })
        {
            tokens.Clear();
            Assert.Equal((200, "done"), await app.PostAsync($"{style}/{path}"));
            Assert.Equal([tokens[0], tokens[0], tokens[0]], tokens);
        }
        await Eventually(async () => (await app.Locks.ListAsync()).Select(info => info.Name).SequenceEqual(["once:1"]));
    }

    [Fact]
    public async Task AnErrorPageWithTheSameLockReenters()
    {
        await using var app = await WebApp.StartAsync(wait: Seconds(10), configure: host => host.UseExceptionHandler("/mvc/order/1"));
        var runs = 0;
        app.Work.Run = (_, _) => ++runs == 1 ? throw new FormatException() : Task.CompletedTask;
        Assert.Equal((500, "done"), await app.PostAsync("/minimal/order/1"));
        await app.ReleasedAsync();
    }

    [Fact]
    public async Task TheLocksOfAGroupAndItsEndpointSurroundAllFiltersInAnyOrder()
    {
        var work = new Work();
        await using var app = await WebApp.StartAsync(configure: host =>
        {
            var group = host.MapGroup("group").AddEndpointFilter(work).WithLock("group").AddEndpointFilter(work);
            group.MapPost("inner", work.RunAsync).WithLock("endpoint").AddEndpointFilter(work);
        });
        var seen = new List<Exception?>();
        work.Filter = async (http, next) =>
        {
            Assert.Equal((2, "group"), ((await app.Locks.ListAsync()).Count, http.GetLock("group").Name));
            seen.Add(await next());
        };
        foreach (var name in new[] { "group", "endpoint" })
        {
            work.Run = async (_, ct) =>
            {
                await app.Locks.ForceReleaseAsync(name, new() { Immediately = true });
                await Canceled(ct);
            };
            seen.Clear();
            Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync("/group/inner"));
            Assert.Equal([name, name, name], seen.Select(error => (error as LockLostException)?.LockName));
        }
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ARequestThatFailsValidationAcquiresNothing(string style)
    {
        await using var app = await WebApp.StartAsync();
        Assert.Equal(400, (await app.PostAsync($"{style}/once/text")).Status);
        Assert.Empty(await app.Locks.ListAsync());
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task TheActionScopeCoversFiltersButNotTheResult(string style)
    {
        await using var app = await WebApp.StartAsync();
        using var disconnect = new CancellationTokenSource();
        var seen = new TaskCompletionSource<LockInfo?>();
        app.Work.Filter = async (http, next) =>
        {
            await next();
            await AssertReentersAsync(app, http);
        };
        app.Work.Run = async (http, ct) =>
        {
            Assert.Throws<InvalidOperationException>(http.GetLock);
            var held = await app.Locks.InspectAsync("k");
            disconnect.Cancel();
            await Canceled(ct);
            seen.SetResult(held);
        };
        _ = app.PostAsync($"{style}/events", ct: disconnect.Token);
        Assert.Null(await seen.Task.WaitAsync(Long));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ThrowIfLostChecksALockWithActionScope(string style)
    {
        await using var app = await WebApp.StartAsync();
        Exception? thrown = null;
        app.Work.Filter = async (http, next) =>
        {
            await next();
            await app.LoseAsync(http);
            thrown = Record.Exception(http.RequestServices.GetRequiredService<IScopedLocks>().ThrowIfLost);
        };
        await app.PostAsync($"{style}/events");
        Assert.IsType<LockLostException>(thrown);
    }

    public static MatrixTheoryData<string, string, string> CaughtLosses => new(
        ["mvc", "minimal"], ["endpoint", "linked token", "re-entry", "service"], ["extend", "acquire", "ThrowIfLost", "Claim", "CheckAsync"]);

    [Theory, MemberData(nameof(CaughtLosses))]
    public async Task AnEndpointThatCatchesALossFindsItsTokenCanceled(string style, string shape, string finder)
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(redis.Url);
        await AssertCaughtLossAsync(app, style, shape, async handle =>
        {
            if (finder == "ThrowIfLost")
                await app.Locks.ForceReleaseAsync("k");
            redis.Send("DEL k");
            await (finder switch
            {
                "extend" => handle.ExtendAsync(Seconds(60)),
                "acquire" => app.Locks.AcquireAsync(new("k") { Lease = Seconds(60) }).AsTask(),
                "ThrowIfLost" => Task.Run(handle.ThrowIfLost),
                _ => FenceTests.RejectAsync(new(handle), finder),
            });
        });
    }

    /// <summary>Runs an endpoint that catches the loss from <c>lose</c>. Every check before a commit must then fail.</summary>
    internal static async Task AssertCaughtLossAsync(WebApp app, string style, string shape, Func<ILockHandle, Task> lose)
    {
        var canceled = new TaskCompletionSource<bool>();
        Task Lose(HttpContext http, ILockHandle handle)
        {
            // The newest callback runs first, so this one delays those of pawl.
            http.GetLock("k").LostToken.Register(() => canceled.Task.Wait(Long));
            return lose(handle);
        }
        app.Work.Middleware = async (http, next) =>
        {
            using var linked = CancellationTokenSource.CreateLinkedTokenSource(http.RequestAborted);
            if (shape == "linked token") // as with UseRequestTimeouts
                http.RequestAborted = linked.Token;
            await next();
        };
        app.Work.Run = async (http, ct) =>
        {
            var loss = await Assert.ThrowsAsync<LockLostException>(() => shape switch
            {
                "service" => http.RequestServices.GetRequiredService<IScopedLocks>().RunAndHoldAsync("k", _ => Lose(http, http.GetLock("k"))),
                "re-entry" => app.Locks.RunAsync("k", (nested, _) => Lose(http, nested)),
                _ => Lose(http, http.GetLock()),
            });
            bool Fails(Action check) => (Record.Exception(check) as LockLostException)?.Reason == loss.Reason;
            canceled.SetResult(ct.IsCancellationRequested && http.RequestAborted.IsCancellationRequested
                && Fails(http.GetLock("k").ThrowIfLost) && Fails(http.Locks.ThrowIfLost));
        };
        var (status, _) = await app.PostAsync(shape == "service" ? $"{style}/unlocked" : $"{style}/empty");
        canceled.TrySetResult(false);
        Assert.Equal((503, true), (status, await canceled.Task));
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task AFailedCallbackOfTheRequestsTokenIsLogged(bool isReplaced)
    {
        await using var app = await WebApp.StartAsync();
        var thrown = new TaskCompletionSource();
        app.Work.Middleware = (http, next) =>
        {
            if (isReplaced)
                http.RequestAborted = new CancellationTokenSource().Token;
            return next();
        };
        app.Work.Run = async (http, ct) =>
        {
            ct.Register(() => throw new FormatException());
            http.GetLock().LostToken.Register(() => thrown.Task.Wait(Long)); // delays pawl's own callbacks
            await app.Locks.ForceReleaseAsync("k");
            Record.Exception(http.GetLock().ThrowIfLost);
            thrown.SetResult();
            // Wait here: the end of the request disposes a linked token, whose pending callbacks then never run.
            await Eventually(() => app.Log.Named("LostCallbackFailed").Any());
        };
        Assert.Equal(503, (await app.PostAsync("/mvc/empty")).Status);
        var entry = Assert.Single(app.Log.Named("LostCallbackFailed"));
        Assert.Equal(("k", true), (entry.LockName, entry.Error!.GetBaseException() is FormatException));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ADisconnectDoesNotReleaseTheLockUnderACommit(string style)
    {
        await using var app = await WebApp.StartAsync();
        using var disconnect = new CancellationTokenSource();
        var held = new TaskCompletionSource<bool>();
        app.Work.Middleware = async (http, next) =>
        {
            await next();
            await http.Response.StartAsync();
            disconnect.Cancel();
            await Canceled(http.RequestAborted);
            held.SetResult(http.GetLock().IsHeld);
        };
        _ = app.PostAsync($"{style}/empty", ct: disconnect.Token);
        Assert.True(await held.Task.WaitAsync(Long));
        await app.ReleasedAsync();
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AClientThatStopsReadingIsAbortedAtTheMaximumHoldTime(string style)
    {
        await using var app = await WebApp.StartAsync();
        using var download = new HttpRequestMessage(HttpMethod.Post, $"{style}/download") { Content = JsonContent.Create(0) };
        using var response = await app.Client.SendAsync(download, HttpCompletionOption.ResponseHeadersRead);
        await app.ReleasedAsync();
        await Eventually(() => app.Log.Named("ReplyCutOff").Any(entry => entry.LockName is "k"));
        using var timeout = new CancellationTokenSource(Long);
        await Assert.ThrowsAsync<HttpRequestException>(() => response.Content.CopyToAsync(Stream.Null, timeout.Token));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AWebSocketIsRefusedWithTheOptionThatAllowsIt(string style)
    {
        await using var app = await WebApp.StartAsync(configure: host => host.UseWebSockets()
            .UseRouting().UseEndpoints(routes => routes
                .MapGet("socket", (HttpContext http, CancellationToken _) => http.WebSockets.AcceptWebSocketAsync() as Task)
                .WithLock(new LockAttribute("k") { Scope = LockScope.Action })));
        app.Work.Run = (http, _) => http.WebSockets.AcceptWebSocketAsync();
        async Task ConnectAsync(string path)
        {
            using var socket = new ClientWebSocket();
            await socket.ConnectAsync(new($"ws://{app.Client.BaseAddress!.Authority}{path}"), app.Client, default);
        }
        await Assert.ThrowsAsync<WebSocketException>(() => ConnectAsync($"{style}/empty"));
        Assert.Contains(app.Log.Entries, entry => entry.Error?.Message.Contains("Scope = LockScope.Action") == true);
        await ConnectAsync("/socket");
    }

    private sealed class StartupFilter : IStartupFilter
    {
        public bool SawLock { get; private set; }

        public Action<IApplicationBuilder> Configure(Action<IApplicationBuilder> configure) => app =>
            configure(app.Use(async (http, next) =>
            {
                await next(http);
                SawLock = http.GetLock().IsHeld;
            }));
    }
}
