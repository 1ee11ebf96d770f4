using System.Diagnostics;
using Medallion.Threading;
using Medallion.Threading.Postgres;
using Medallion.Threading.Redis;
using Pawl;
using RedLockNet.SERedis;
using RedLockNet.SERedis.Configuration;
using StackExchange.Redis;

/// <summary>Waits for a lock, and returns what releases it. A library with several clients uses the one with that number.</summary>
delegate Task<IAsyncDisposable> Acquire(string name, int client);

/// <summary>The same for several names, which are sorted.</summary>
delegate Task<IAsyncDisposable> AcquireAll(string[] names);

/// <summary>The kinds of lock that a library has.</summary>
record Library(Acquire Exclusive, Acquire? Shared = null, Func<int, Acquire>? Semaphore = null, AcquireAll? All = null)
{
    public Acquire In(string[] mode) => mode switch
    {
        [] => Exclusive,
        ["shared"] when Shared is not null => Shared,
        ["semaphore", var permits] when Semaphore is not null => Semaphore(int.Parse(permits)),
        _ => throw new NotSupportedException($"The library has no mode '{string.Join(' ', mode)}'."),
    };
}

/// <summary>The compared libraries.</summary>
static class Libraries
{
    static readonly TimeSpan Lease = TimeSpan.FromSeconds(30);
    static readonly TimeSpan Poll = TimeSpan.FromMilliseconds(50);

    /// <summary>How long every library waits for a lock before it throws.</summary>
    public static TimeSpan Timeout { get; set; } = TimeSpan.FromMinutes(1);

    /// <summary>pawl has four clients, which connect on first use. DistributedLock has one pool of connections.</summary>
    public static Dictionary<string, Library> OnPostgreSql(string address)
    {
        var pawl = Enumerable.Range(0, 4)
            .Select(_ => new Lazy<LockProvider>(() => new($"{address};Application Name=pawl"))).ToArray();
        var distributedLock = new PostgresDistributedSynchronizationProvider($"{address};Application Name=DistributedLock");
        return new()
        {
            ["pawl"] = new(async (name, client) => await pawl[client % pawl.Length].Value.AcquireAsync(name, Timeout),
                All: async names => await pawl[0].Value.AcquireAsync(new LockRequest(names), Timeout)),
            ["DistributedLock"] = new(async (name, _) =>
                await distributedLock.CreateLock(new(name, allowHashing: true)).AcquireAsync(Timeout),
                All: async names => await distributedLock.AcquireAllLocksAsync(names, Timeout)),
        };
    }

    /// <summary>Each library has one client. The peers share one StackExchange.Redis connection.</summary>
    public static Dictionary<string, Library> OnRedis(string address)
    {
        var pawl = new LockProvider(address);
        var redis = ConnectionMultiplexer.Connect(address);
        var database = redis.GetDatabase();
        var distributedLock = new RedisDistributedSynchronizationProvider(database);
        var redLock = RedLockFactory.Create(new List<RedLockMultiplexer> { redis });
        return new()
        {
            ["pawl"] = new(
                async (name, _) => await pawl.AcquireAsync(name, Timeout),
                async (name, _) => await pawl.AcquireAsync(new LockRequest(name) { Shared = true }, Timeout),
                permits => async (name, _) => await pawl.AcquireAsync(new LockRequest(name) { Limit = permits }, Timeout),
                async names => await pawl.AcquireAsync(new LockRequest(names), Timeout)),
            ["DistributedLock"] = new(
                async (name, _) => await distributedLock.CreateLock(name).AcquireAsync(Timeout),
                async (name, _) => await distributedLock.CreateReaderWriterLock(name).AcquireReadLockAsync(Timeout),
                permits => async (name, _) => await distributedLock.CreateSemaphore(name, permits).AcquireAsync(Timeout),
                async names => await distributedLock.AcquireAllLocksAsync(names, Timeout)),
            ["RedLock.net"] = new(async (name, _) =>
                await redLock.CreateLockAsync(name, Lease, Timeout, Poll) is { IsAcquired: true } held
                    ? held : throw new TimeoutException(name)),
            ["hash-recipe"] = new((name, _) => new HashLock(database, name).AcquireAsync()),
            ["script"] = new((name, _) => new ScriptLock(database, [name]).AcquireAsync(),
                All: names => new ScriptLock(database, [.. names.Select(name => (RedisKey)name)]).AcquireAsync()),
        };
    }

    /// <summary>Each library has several clients, with separate connections.</summary>
    public static Dictionary<string, Library> OnRedis(string address, int clientCount)
    {
        var clients = Enumerable.Range(0, clientCount).Select(_ => OnRedis(address)).ToArray();
        return clients[0].Keys.ToDictionary(library => library, library =>
            new Library(Spread(library), Semaphore: permits => Spread(library, "semaphore", $"{permits}")));

        Acquire Spread(string library, params string[] mode)
        {
            var acquires = Array.ConvertAll(clients, libraries => libraries[library].In(mode));
            return (name, client) => acquires[client % clientCount](name, client);
        }
    }

    /// <summary>A script that sets all keys or none, with polling and without renewal.</summary>
    sealed class ScriptLock(IDatabase database, RedisKey[] keys) : IAsyncDisposable
    {
        const string AcquireScript = """
            if redis.call('EXISTS', unpack(KEYS)) > 0 then return 0 end
            for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1], 'PX', ARGV[2]) end
            return 1
            """;
        const string ReleaseScript = """
            for _, key in ipairs(KEYS) do
                if redis.call('GET', key) == ARGV[1] then redis.call('DEL', key) end
            end
            """;
        readonly string owner = Guid.NewGuid().ToString("N");

        public async Task<IAsyncDisposable> AcquireAsync()
        {
            await PollAsync(() => database.ScriptEvaluateAsync(AcquireScript, keys, [owner, Lease.TotalMilliseconds]));
            return this;
        }

        public async ValueTask DisposeAsync() => await database.ScriptEvaluateAsync(ReleaseScript, keys, [owner]);
    }

    /// <summary>Repeats a script while it returns 0.</summary>
    static async Task PollAsync(Func<Task<RedisResult>> attempt)
    {
        var waited = Stopwatch.StartNew();
        while ((int)await attempt() == 0)
        {
            await Task.Delay(Poll);
            if (waited.Elapsed >= Timeout)
                throw new TimeoutException();
        }
    }

    /// <summary>The reentrant lock of the tutorials: a hash of owner and count, without renewal.</summary>
    sealed class HashLock(IDatabase database, string name) : IAsyncDisposable
    {
        const string AcquireScript = """
            if redis.call('EXISTS', KEYS[1]) == 1 and redis.call('HEXISTS', KEYS[1], ARGV[1]) == 0 then
                return 0
            end
            redis.call('HINCRBY', KEYS[1], ARGV[1], 1)
            return redis.call('PEXPIRE', KEYS[1], ARGV[2])
            """;
        const string ReleaseScript = """
            if redis.call('HEXISTS', KEYS[1], ARGV[1]) == 1 and redis.call('HINCRBY', KEYS[1], ARGV[1], -1) == 0 then
                redis.call('DEL', KEYS[1])
            end
            """;
        readonly string owner = Guid.NewGuid().ToString("N");

        public async Task<IAsyncDisposable> AcquireAsync()
        {
            await PollAsync(() => database.ScriptEvaluateAsync(AcquireScript, [name], [owner, Lease.TotalMilliseconds]));
            return this;
        }

        public async ValueTask DisposeAsync() => await database.ScriptEvaluateAsync(ReleaseScript, [name], [owner]);
    }
}
