using Microsoft.Extensions.DependencyInjection;

/// <summary>A decorator with async methods and its own handles behaves like the provider that it wraps.</summary>
public sealed class DecoratorTests
{
    private static Task<WebApp> StartAsync(TimeSpan wait) => WebApp.StartAsync(services => services
        .AddPawl(NewMemoryUrl(), options => options.WaitTimeout = wait)
        .AddSingleton<ILockProvider>(root => new Decorator(root.GetRequiredService<LockProvider>())));

    [Fact]
    public async Task NestedCallsReenterAndSiblingsDoNot()
    {
        using var store = Connect(NewMemoryUrl());
        var (locks, section) = (new Decorator(new Decorator(store)), new Section());
        await Task.WhenAll(Enumerable.Range(0, 5).Select(_ => locks.RunAsync("k", _ => locks.RunAsync("k", _ => section.PassAsync(), Long))));
        Assert.Equal(1, section.Peak);
        var loss = await Assert.ThrowsAsync<LockLostException>(() => locks.RunAsync("k", _ => store.ForceReleaseAsync("k")));
        Assert.Equal(LockLossReason.Revoked, loss.Reason);
    }

    [Fact]
    public void ARenamedRequestKeepsItsOptionsAndChecksItsNames()
    {
        var request = new LockRequest("k") { Owner = LockOwner.Create(), Lease = Long };
        string[] names = ["a", "b", "a"];
        var renamed = request with { Names = names };
        names[0] = "changed";
        Assert.Equal(("k", "a, b"), (request.ToString(), renamed.ToString()));
        Assert.Equal(new("a", "b") { Owner = request.Owner, Lease = Long }, renamed);
        Assert.Throws<ArgumentOutOfRangeException>(() => request with { Names = [] });
        Assert.Throws<InvalidLockNameException>(() => request with { Names = ["a\0b"] });
    }

    [Fact]
    public async Task ARequestReentersOneTaskAtATime()
    {
        await using var app = await StartAsync(Long);
        var (locks, section) = (app.Host.Services.GetRequiredService<ILockProvider>(), new Section());
        app.Work.Middleware = (_, next) => locks.RunAsync("once:1", _ => next());
        app.Work.Run = async (http, _) =>
        {
            await Task.WhenAll(Enumerable.Range(0, 5).Select(_ => http.Locks.RunAndHoldAsync("k", _ => section.PassAsync())));
            Assert.True(await locks.CanEnter("k", Long) && await locks.CanEnter("once:1", Long));
        };
        Assert.Equal((200, "done"), await app.PostAsync("/mvc/once/1"));
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task ScopedLocksUseTheConfiguredTimeout()
    {
        await using var app = await StartAsync(Timeout.InfiniteTimeSpan);
        await using var scope = app.Host.Services.CreateAsyncScope();
        await scope.Locks.HoldAsync("k");
        Assert.Equal(Timeout.InfiniteTimeSpan, ((Decorator)app.Host.Services.GetRequiredService<ILockProvider>()).LastTimeout);
    }
}
