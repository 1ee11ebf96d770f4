using System.Collections.Concurrent;
using StackExchange.Redis;

/// <summary>
/// The example of docs/migration.md that starts from a multiplexer. REDIS is a StackExchange.Redis connection string,
/// and DB is the argument of GetDatabase.
/// </summary>
public sealed class MultiplexerPort
{
    [Fact(Explicit = true)]
    public async Task ExcludesALockOfTheMultiplexer()
    {
        using var multiplexer = ConnectionMultiplexer.Connect(Environment.GetEnvironmentVariable("REDIS")!);
        var (id, db) = (Guid.NewGuid(), int.Parse(Environment.GetEnvironmentVariable("DB")!));
        var redis = multiplexer.GetDatabase(db);
        async Task SubmitAsync(Guid order, CancellationToken _) =>
            Assert.False(await redis.LockTakeAsync($"lock:order:{order}", "old", Long));

        for (var i = 0; i < 2; i++)
            await multiplexer.GetLocks(db).RunAsync($"lock:order:{id}", ct => SubmitAsync(id, ct));
        Assert.True(await redis.LockTakeAsync($"lock:order:{id}", "old", Long));
        Assert.Same(multiplexer.GetLocks(db), redis.Multiplexer.GetLocks(redis.Database));
    }
}

public static class RedisLocks
{
    private static readonly ConcurrentDictionary<string, Lazy<LockProvider>> Providers = new();

    public static ILockProvider GetLocks(this IConnectionMultiplexer multiplexer, int db = -1)
    {
        var options = ConfigurationOptions.Parse(multiplexer.Configuration);
        options.DefaultDatabase = multiplexer.GetDatabase(db).Database;
        var address = options.ToString(includePassword: true);
        return Providers.GetOrAdd(address, key => new(() => new LockProvider(key))).Value;
    }
}
