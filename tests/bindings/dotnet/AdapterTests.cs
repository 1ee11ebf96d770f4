using Medallion.Threading;
using Medallion.Threading.Redis;
using Microsoft.Extensions.DependencyInjection;
using Pawl.DistributedLock;
using StackExchange.Redis;

/// <summary>The theories run on the real DistributedLock.Redis too, which shows that they state its rules.</summary>
public sealed class AdapterTests : IDisposable
{
    private readonly RedisServer redis = new();
    private readonly ConnectionMultiplexer multiplexer;
    private readonly ServiceProvider services;

    public AdapterTests()
    {
        multiplexer = ConnectionMultiplexer.Connect($"{redis.EndPoint},connectTimeout=60000,syncTimeout=60000");
        services = new ServiceCollection()
            .AddPawlDistributedLock(redis.Url, options => (options.WaitTimeout, options.MaxHold) = (Short, Seconds(3)))
            .BuildServiceProvider();
    }

    public static TheoryData<string> Libraries => ["pawl", "DistributedLock"];

    public void Dispose()
    {
        services.Dispose();
        multiplexer.Dispose();
        redis.Dispose();
    }

    private T Provider<T>(string library) where T : notnull => library == "pawl"
        ? services.GetRequiredService<T>()
        : (T)(object)new RedisDistributedSynchronizationProvider(multiplexer.GetDatabase());

    [Theory, MemberData(nameof(Libraries))]
    public async Task ALockIsNotReentrantAndThrowsStandardExceptions(string library)
    {
        var mutex = Provider<IDistributedLockProvider>(library).CreateLock("k");
        var held = await mutex.AcquireAsync();
        Assert.Null(await mutex.TryAcquireAsync());
        Assert.Null(mutex.TryAcquire(Seconds(0.5)));
        Assert.Throws<TimeoutException>(() => mutex.Acquire(TimeSpan.Zero));
        await Assert.ThrowsAsync<TimeoutException>(async () => await mutex.AcquireAsync(TimeSpan.Zero));
        await Assert.ThrowsAnyAsync<OperationCanceledException>(async () =>
            await mutex.AcquireAsync(TimeSpan.FromDays(20), new CancellationTokenSource(Short).Token));
        foreach (var invalid in new[] { Seconds(-2), Seconds(int.MaxValue) })
        {
            Assert.Throws<ArgumentOutOfRangeException>(() => mutex.TryAcquire(invalid));
            Assert.Throws<ArgumentOutOfRangeException>(() => mutex.TryAcquireAsync(invalid).IsCompleted); // before any await
            Assert.Throws<ArgumentOutOfRangeException>(() => mutex.AcquireAsync(invalid).IsCompleted);
        }

        Assert.True(held.HandleLostToken.CanBeCanceled);
        await held.DisposeAsync();
        held.Dispose();
        Assert.Throws<ObjectDisposedException>(() => held.HandleLostToken);
        mutex.Acquire(Long).Dispose();
    }

    [Theory, MemberData(nameof(Libraries))]
    public async Task ReadersShareAndAWriterExcludes(string library)
    {
        var rw = Provider<IDistributedReaderWriterLockProvider>(library).CreateReaderWriterLock("k");
        await using var sameName = await Provider<IDistributedLockProvider>(library).AcquireLockAsync("k", Long);
        await using (await rw.AcquireReadLockAsync(Long))
        using (rw.AcquireReadLock(Long))
            Assert.Null(await rw.TryAcquireWriteLockAsync());
        await using (await rw.AcquireWriteLockAsync(Long))
            Assert.Equal((null, null), (rw.TryAcquireReadLock(), rw.TryAcquireWriteLock()));
        Assert.Equal("k", rw.Name);
    }

    [Theory, MemberData(nameof(Libraries))]
    public async Task ASemaphoreAdmitsItsCount(string library)
    {
        var provider = Provider<IDistributedSemaphoreProvider>(library);
        var semaphore = provider.CreateSemaphore("k", 2);
        await using (await semaphore.AcquireAsync(Long))
        using (semaphore.Acquire(Long))
            Assert.Null(await semaphore.TryAcquireAsync());
        Assert.Equal(2, semaphore.MaxCount);
        Assert.Throws<ArgumentOutOfRangeException>(() => provider.CreateSemaphore("k", 0));
    }

    [Fact]
    public async Task AnyStringIsADistinctName()
    {
        var provider = Provider<IDistributedLockProvider>("pawl");
        string[] names = ["", "a", "A", "a\0", "a\0b", "pawl:a", "\ud800", "\udc00", "\ufffd", new('x', 5000), new('x', 5001)];
        var held = new List<IDistributedSynchronizationHandle>();
        foreach (var name in names)
        {
            held.Add(await provider.AcquireLockAsync(name, Long));
            Assert.Null(await provider.TryAcquireLockAsync(name));
            Assert.Equal(name, provider.CreateLock(name).Name);
        }
        held.ForEach(handle => handle.Dispose());
    }

    [Fact]
    public async Task GarbageCollectionReleasesALeakedHandle()
    {
        await Task.Run(() => { Provider<IDistributedLockProvider>("pawl").AcquireLock("k"); });
        await Eventually(() =>
        {
            GC.Collect();
            return redis.Send("EXISTS k") == ":0";
        });
    }

    [Fact]
    public async Task WaitsAndHoldsHaveNoLimitButALossIsReported()
    {
        var mutex = Provider<IDistributedLockProvider>("pawl").CreateLock("k");
        var held = await mutex.AcquireAsync();
        var waiting = mutex.AcquireAsync().AsTask();
        await Task.Delay(Seconds(4)); // longer than WaitTimeout and MaxHold
        Assert.False(waiting.IsCompleted || held.HandleLostToken.IsCancellationRequested);
        await services.GetRequiredService<ILockAdmin>().ForceReleaseAsync("k", new() { Immediately = true });
        await Canceled(held.HandleLostToken);
        await (await waiting.WaitAsync(Long)).DisposeAsync();
    }

    [Theory]
    [InlineData("redis://{0}?recovery_period=10m", false)]
    [InlineData("{0},abortConnect=false", true)]
    [InlineData("valkey://{0}", true)]
    [InlineData("redis+sentinel://{0}/primary", true)]
    [InlineData("redis+cluster://{0}", true)]
    public async Task UnavailableRedisCountsAsNotAcquiredAndIsLogged(string address, bool isDown)
    {
        if (isDown)
            redis.Kill();
        var log = new RecordingLogger();
        using var locks = Connect(string.Format(address, redis.EndPoint), log);
        var mutex = new PawlDistributedSynchronizationProvider(locks).CreateLock("k");
        await Task.WhenAll(
            Task.Run(() => Assert.Null(mutex.TryAcquire())),
            Task.Run(async () => Assert.Null(await mutex.TryAcquireAsync())),
            Assert.ThrowsAsync<TimeoutException>(async () => await mutex.AcquireAsync(Short)),
            Assert.ThrowsAsync<LockStoreException>(() => locks.CanEnter("k")));
        Assert.Equal(3, log.Named("NotAcquiredInOutage").Count());
    }

    [Theory]
    [InlineData("redis://nobody:wrong@{0}")]
    [InlineData("{0},defaultDatabase=99")]
    public async Task AWrongAddressThrowsEvenInAnInfiniteWait(string address)
    {
        using var locks = Connect(string.Format(address, redis.EndPoint));
        var mutex = new PawlDistributedSynchronizationProvider(locks).CreateLock("k");
        await Assert.ThrowsAsync<LockAccessDeniedException>(() => mutex.AcquireAsync().AsTask().WaitAsync(Long));
        Assert.Throws<LockAccessDeniedException>(() => mutex.TryAcquire());
    }

    [Theory]
    [InlineData("pawl", "DistributedLock")]
    [InlineData("DistributedLock", "pawl")]
    public async Task OldAndNewInstancesExcludeEachOther(string holder, string other)
    {
        var mutex = Provider<IDistributedLockProvider>(other).CreateLock("k");
        await using (await Provider<IDistributedLockProvider>(holder).AcquireLockAsync("k", Long))
            Assert.Null(await mutex.TryAcquireAsync());
        await (await mutex.AcquireAsync(Long)).DisposeAsync();
    }
}
