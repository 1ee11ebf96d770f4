using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>test_dotnet.py runs these without a native library.</summary>
public sealed class MockTests
{
    [Fact]
    public async Task AFakeProviderServesLockedEndpoints()
    {
        var fake = new FakeLocks();
        await using var app = await WebApp.StartAsync(services => services.AddPawl(url: null).AddSingleton<ILockProvider>(fake));
        app.Work.Run = (http, _) => Task.Run(() => Assert.Equal(42, http.GetLock().FencingToken));
        Assert.Equal((200, "done"), await app.PostAsync("/mvc/order/1"));
        Assert.Equal((409, LockProblemTypes.Busy), await app.PostAsync("/minimal/order/busy"));
        app.Work.Run = (_, _) => fake.Loss.CancelAsync();
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync("/mvc/order/1"));

        var started = false;
        app.Work.Run = (_, _) => Task.FromResult(started = true);
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync("/mvc/order/1"));
        Assert.False(started, "the lock was lost before the action");
    }

    [Fact]
    public async Task AFakeProviderServesScopedLocks()
    {
        var fake = new FakeLocks();
        await using var services = new ServiceCollection().AddPawl(url: null).AddSingleton<ILockProvider>(fake)
            .BuildServiceProvider(validateScopes: true);
        await using var scope = services.CreateAsyncScope();
        Assert.Equal(42, await scope.Locks.RunAndHoldAsync("k", _ => Task.FromResult(scope.Locks.GetLock("k").FencingToken)));
        await Assert.ThrowsAsync<LockLostException>(() => scope.Locks.RunAndHoldAsync("k", _ => fake.Loss.CancelAsync()));
    }

    [Fact]
    public void RequestsAreEqualByValue()
    {
        Assert.Single(new HashSet<LockRequest> { new("a", "b") { Lease = Long }, new("b", "a", "b") { Lease = Long } });
        LockRequest[] different =
        [
            "a", "A", new("a", "b"), new("a") { Shared = true }, new("a") { Limit = 1 }, new("a") { Lease = Long },
            new("a") { MaxHold = Long }, new("a") { MinHold = Long }, new("a") { Renew = false }, new("a") { Reentrant = false },
            new("a") { Owner = LockOwner.Create() }, new("a") { Label = "x" },
        ];
        Assert.All(different, one => Assert.Single(different, other => other.Equals((object)(one with { }))));
    }

    private sealed class FakeLocks : ILockProvider, ILockHandle
    {
        public CancellationTokenSource Loss { get; } = new();
        public string Name => "order:1";
        public long FencingToken => 42;
        public CancellationToken LostToken => Loss.Token;
        public bool IsHeld => !Loss.IsCancellationRequested;
        public TimeSpan Remaining => Lease;
        public LockOwner Owner => throw new NotImplementedException(); // as in a strict mock
        public int HoldCount => 1;
        public TimeSpan Lease => Seconds(30);

        public ILockHandle? TryAcquire(LockRequest request, TimeSpan timeout, CancellationToken ct) =>
            request with { Label = null } == "order:busy" ? null : this;

        public ILockHandle Acquire(LockRequest request, TimeSpan? timeout, CancellationToken ct) =>
            TryAcquire(request, default, ct) ?? throw new LockBusyException("busy");

        public PendingLock<ILockHandle?> TryAcquireAsync(LockRequest request, TimeSpan timeout, CancellationToken ct) =>
            new(TryAcquire(request, timeout, ct));

        public PendingLock<ILockHandle> AcquireAsync(LockRequest request, TimeSpan? timeout, CancellationToken ct) =>
            Task.FromResult(Acquire(request, timeout, ct));

        public long GetFencingToken(string name) => FencingToken;
        public Task ExtendAsync(TimeSpan lease) => Task.CompletedTask;
        public void ThrowIfLost() { }
        public void Dispose() { }
        public ValueTask DisposeAsync() => default;
    }
}
