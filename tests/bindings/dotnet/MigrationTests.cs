using Medallion.Threading.Redis;
using RedLockNet.SERedis;
using RedLockNet.SERedis.Configuration;
using StackExchange.Redis;

/// <summary>The rolling deployment of docs/migration.md, with the real libraries as the old instances.</summary>
public sealed class MigrationTests : IDisposable
{
    public static readonly TheoryData<string> Libraries = ["DistributedLock", "RedLock.net", "SET NX", "hash"];

    private readonly RedisServer redis = new();
    private readonly ConnectionMultiplexer multiplexer;
    private readonly IDatabase database;

    public MigrationTests()
    {
        multiplexer = ConnectionMultiplexer.Connect($"{redis.EndPoint},connectTimeout=60000,syncTimeout=60000");
        database = multiplexer.GetDatabase();
    }

    public void Dispose()
    {
        multiplexer.Dispose();
        redis.Dispose();
    }

    [Theory, MemberData(nameof(Libraries))]
    public async Task OldAndNewInstancesExcludeEachOther(string library)
    {
        using var locks = NewInstance(library);
        await using (await locks.AcquireAsync("k"))
            Assert.False(await TryOld(library, () => Task.CompletedTask));
        await RunOld(library, async () => Assert.False(await locks.CanEnter("k")));

        var section = new Section();
        await Task.WhenAll(Enumerable.Range(0, 10).Select(i => Task.Run(() => i % 2 == 0
            ? RunOld(library, () => section.PassAsync())
            : locks.RunAsync("k", (_, _) => section.PassAsync()))));
        Assert.Equal(1, section.Peak);
    }

    [Theory, MemberData(nameof(Libraries))]
    public async Task OldInstanceStarvesWhileNewOnesKeepWaiting(string library)
    {
        using var locks = NewInstance(library);
        async Task<ILockHandle> HandOff(ILockHandle holder)
        {
            var next = locks.AcquireAsync(new("k") { Reentrant = false }).AsTask();
            await locks.Queued("k", 1);
            await holder.DisposeAsync();
            return await next;
        }

        // The release of a lock that nobody had to wait for leaves a short gap.
        var holder = await HandOff(await locks.AcquireAsync("k"));
        var old = RunOld(library, () => Task.CompletedTask);
        for (var i = 0; i < 20; i++)
            holder = await HandOff(holder);
        Assert.False(old.IsCompleted);
        await holder.DisposeAsync();
        await old;
    }

    [Fact]
    public async Task ReaderWriterLocksAndSemaphoresAreNotShared()
    {
        using var locks = NewInstance("DistributedLock");
        await using var writer = await new RedisDistributedReaderWriterLock("catalog", database).AcquireWriteLockAsync(Long);
        Assert.True(await locks.CanEnter("catalog"));

        await using var permit = await new RedisDistributedSemaphore("exports", 2, database).AcquireAsync(Long);
        await Fails<LockUsageException>(() => locks.AcquireAsync(new("exports") { Limit = 2 }));
    }

    private LockProvider NewInstance(string library) =>
        new(redis.Url, new() { WaitTimeout = Long, Prefix = library == "RedLock.net" ? "redlock:" : null });

    private Task RunOld(string library, Func<Task> work) => Eventually(() => TryOld(library, work));

    /// <summary>Runs the work if the old library gets the lock "k" at once.</summary>
    private async Task<bool> TryOld(string library, Func<Task> work)
    {
        var release = await TryAcquireOld(library);
        if (release is null)
            return false;
        await work();
        await release();
        return true;
    }

    private async Task<Func<Task>?> TryAcquireOld(string library)
    {
        var owner = Guid.NewGuid().ToString("N");
        switch (library)
        {
            case "DistributedLock":
                var handle = await new RedisDistributedLock("k", database).TryAcquireAsync();
                return handle is null ? null : () => handle.DisposeAsync().AsTask();
            case "RedLock.net":
                var redLock = await RedLockFactory.Create(new List<RedLockMultiplexer> { multiplexer }).CreateLockAsync("k", Long);
                return redLock.IsAcquired ? () => redLock.DisposeAsync().AsTask() : null;
            case "SET NX":
                return await database.LockTakeAsync("k", owner, Long) ? () => database.LockReleaseAsync("k", owner) : null;
            default:
                var acquired = await database.ScriptEvaluateAsync("""
                    if redis.call('EXISTS', KEYS[1]) == 1 and redis.call('HEXISTS', KEYS[1], ARGV[1]) == 0 then return 0 end
                    redis.call('HINCRBY', KEYS[1], ARGV[1], 1)
                    return redis.call('PEXPIRE', KEYS[1], 60000)
                    """, ["k"], [owner]);
                return (int)acquired == 1 ? () => database.HashDeleteAsync("k", owner) : null;
        }
    }
}
