using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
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
    });

    [Theory, MemberData(nameof(Paths))]
    public async Task TheLockLastsUntilThePipelineEndsHoweverTheServiceWasResolved(string path)
    {
        await using var app = await StartAsync();
        IScopedLocks? own = null;
        app.Work.Run = async (http, _) =>
        {
            await (own = http.Locks).HoldAsync(new("order:1", "own"));
            await app.Host.Services.GetRequiredService<IScopedLocks>().HoldAsync(new("own", "root"));
            await using var inner = http.RequestServices.CreateAsyncScope();
            await inner.Locks.HoldAsync(new("inner", "order:1"));
        };
        app.Work.Middleware = async (http, next) =>
        {
            await next();
            Assert.Equal(4, (await app.Locks.ListAsync()).Count);
            await http.Locks.HoldAsync(new("inner", "order:1", "root"));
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
            await app.Locks.ForceReleaseAsync("k", immediately: true);
            await Canceled(ct);
            canceled = Record.Exception(http.Locks.ThrowIfLost) is LockLostException;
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
            await scope.Locks.HoldAsync("order:1");
            await scope.Locks.HoldAsync("order:1");
            await commit.PassAsync();
        }));
        Assert.Equal((200, "done"), await app.PostAsync(path));
        Assert.Equal(1, commit.Peak);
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
    public async Task ParallelTasksOfAnInnerScopeShareOneTurnInAMultiKeyLock()
    {
        await using var app = await StartAsync();
        app.Work.Run = async (http, _) =>
        {
            await using var second = http.RequestServices.CreateAsyncScope();
            Task both;
            await using (var first = http.RequestServices.CreateAsyncScope())
            {
                await first.Locks.HoldAsync(new("a", "b"));
                both = Task.WhenAll(second.Locks.HoldAsync("a", Seconds(20)), second.Locks.HoldAsync("b", Seconds(20)));
            }
            await both;
        };
        Assert.Equal((200, ""), await app.PostAsync("/no-body"));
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
        using var socket = new System.Net.WebSockets.ClientWebSocket();
        await socket.ConnectAsync(new($"ws://{app.Client.BaseAddress!.Authority}"), app.Client, default);
        Assert.True(await free.Task.WaitAsync(Long));
    }
}
