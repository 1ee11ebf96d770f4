using Medallion.Threading;
using Medallion.Threading.Postgres;
using Medallion.Threading.Redis;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using RedLockNet.SERedis;
using RedLockNet.SERedis.Configuration;
using StackExchange.Redis;
using static Microsoft.AspNetCore.Http.Results;

/// <summary>
/// Runs typical old code beside each port of docs/migration.md, and expects the same of both.
/// DATABASE is an Npgsql connection string.
/// </summary>
public sealed class MigrationPorts : IDisposable
{
    public enum Port { SetNx, ExpiringKey, DistributedLockRedis, DistributedLockPostgres, RedLock }

    private readonly RedisServer server = new();
    private string database = Environment.GetEnvironmentVariable("DATABASE")!;

    public static TheoryData<Port> Ports => [.. Enum.GetValues<Port>()];

    public void Dispose() => server.Dispose();

    [Theory(Explicit = true), MemberData(nameof(Ports))]
    public Task OnlyAnExpiringKeyRejectsRepeats(Port port) => SideBySide(port, async app =>
    {
        var id = Guid.NewGuid();
        for (var i = 0; i < 10; i++)
            await app.OrderAsync(id);
        Assert.Equal(port == Port.ExpiringKey ? 1 : 10, app.Submitted);
    });

    [Theory(Explicit = true), MemberData(nameof(Ports))]
    public Task ATaskThatTheHolderStartsDoesNotEnter(Port port) => SideBySide(port, async app =>
    {
        var id = Guid.NewGuid();
        app.Work = () => app.Submitted == 1 ? Task.Run(() => app.OrderAsync(id)) : Task.CompletedTask;
        await app.OrderAsync(id);
        Assert.Equal(1, app.Submitted);
    });

    [Theory(Explicit = true), MemberData(nameof(Ports))]
    public Task CompetitorsGiveUpWhileTheHolderWorks(Port port) => SideBySide(port, async app =>
    {
        var (id, finish) = (Guid.NewGuid(), new TaskCompletionSource());
        app.Work = () => finish.Task;
        var orders = Enumerable.Range(0, 5).Select(_ => app.OrderAsync(id)).ToList();
        await Eventually(() => orders.Count(order => order.IsCompleted) == 4);
        finish.SetResult();
        await Task.WhenAll(orders);
        Assert.Equal(1, app.Submitted);
    });

    [Fact(Explicit = true)]
    public Task RedLockOutlastsAShortHolder() => SideBySide(Port.RedLock, async app =>
    {
        var (id, section) = (Guid.NewGuid(), new Section());
        app.Work = () => section.PassAsync(Task.Delay(20));
        for (var i = 0; i < 20; i++)
            await Task.WhenAll(app.OrderAsync(id), app.OrderAsync(id), app.OrderAsync(id));
        Assert.Equal(1, section.Peak);
        Assert.InRange(app.Submitted, 45, 60); // RedLock.net retries at random times. Single tries would submit 20.
    });

    [Theory(Explicit = true)]
    [InlineData(Port.DistributedLockRedis, "")]
    [InlineData(Port.RedLock, "redlock:")]
    public Task ALoopContinuesAfterALostLock(Port port, string prefix) => SideBySide(port, async app =>
    {
        var id = Guid.NewGuid();
        app.Work = async () => Assert.True(await app.Multiplexer.GetDatabase().KeyDeleteAsync($"{prefix}lock:order:{id}"));
        await app.OrderAsync(id);
        await app.OrderAsync(id);
        Assert.Equal(2, app.Submitted);
    });

    [Fact(Explicit = true)]
    public async Task ThePortOfRedLockDoesNotHideAWrongPassword()
    {
        using var app = new Application(Port.RedLock, isPorted: true, server, database);
        server.Send("CONFIG SET requirepass x");
        await Assert.ThrowsAsync<LockAccessDeniedException>(() => app.OrderAsync(Guid.NewGuid()));
    }

    [Theory(Explicit = true)]
    [InlineData(Port.SetNx, true)]
    [InlineData(Port.ExpiringKey, true)]
    [InlineData(Port.DistributedLockRedis, false)]
    [InlineData(Port.DistributedLockPostgres, true)]
    [InlineData(Port.RedLock, false)]
    public Task AnOutageThrowsOnlyWhereItDidBefore(Port port, bool throws)
    {
        database = $"Host=127.0.0.1;Port={server.EndPoint.Port};Username=app"; // nothing will listen there
        return SideBySide(port, async app =>
        {
            server.Kill();
            await Eventually(() => !app.Multiplexer.IsConnected);
            var error = await Record.ExceptionAsync(() => app.OrderAsync(Guid.NewGuid()));
            Assert.Equal((throws, 0), (error is not null, app.Submitted));
        });
    }

    [Theory(Explicit = true)]
    [InlineData(false, true, false)]
    [InlineData(true, true, true)]
    [InlineData(true, false, false)]
    public async Task OnlyRunAsyncLeavesALockOfPawlBehind(bool isPorted, bool usesRunAsync, bool staysHeld)
    {
        using var app = new Application(Port.DistributedLockRedis, isPorted, server, database);
        var lifetime = app.Get<IHostApplicationLifetime>();
        lifetime.ApplicationStarted.Register(lifetime.StopApplication);
        await using (await app.Get<IDistributedLockProvider>().AcquireLockAsync("single"))
        {
            if (usesRunAsync)
            {
                await app.Host.RunAsync();
            }
            else
            {
                await app.Host.StartAsync();
                await app.Host.WaitForShutdownAsync();
            }
        }
        Assert.Equal(staysHeld, app.Multiplexer.GetDatabase().KeyExists("single"));
    }

    [Theory(Explicit = true), InlineData(false), InlineData(true)]
    public async Task AHostRunsExactlyAsLongAsItHoldsItsLock(bool losesLock)
    {
        using var app = new Application(Port.SetNx, isPorted: true, server, database);
        var (host, locks, lifetime) = (app.Host, app.Get<LockProvider>(), app.Get<IHostApplicationLifetime>());
        var run = Record.ExceptionAsync(async () =>
        {
            var single = new LockRequest("lock:host") { MaxHold = Timeout.InfiniteTimeSpan, Reentrant = false };
            await locks.RunAsync(single, async ct =>
            {
                await host.StartAsync(ct);
                await host.WaitForShutdownAsync(ct);
            }, Timeout.InfiniteTimeSpan);
        });
        await Canceled(lifetime.ApplicationStarted);
        Assert.False((await locks.InspectAsync("lock:host"))!.Holders[0].HasMaxHold);
        if (losesLock)
            await locks.ForceReleaseAsync("lock:host");
        else
            lifetime.StopApplication();
        await Canceled(lifetime.ApplicationStopped);
        Assert.Equal(losesLock ? typeof(LockLostException) : null, (await run)?.GetType());
        Assert.True(await locks.CanEnter("lock:host", losesLock ? Long : default));
    }

    private async Task SideBySide(Port port, Func<Application, Task> check)
    {
        using var before = new Application(port, isPorted: false, server, database);
        using var after = new Application(port, isPorted: true, server, database);
        var errors = await Task.WhenAll(Record.ExceptionAsync(() => check(before)).AsTask(), Record.ExceptionAsync(() => check(after)).AsTask());
        Assert.True(errors is [null, null], $"Before: {errors[0]}\nAfter: {errors[1]}");
    }

    /// <summary>Contains the old code, and the guide's examples line for line.</summary>
    private sealed class Application : IDisposable
    {
        private const string ReleaseScript = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end";

        private readonly TimeSpan expiry = Long;
        private readonly IDatabase redis;
        private int submitted;

        public Application(Port port, bool isPorted, RedisServer server, string database)
        {
            Multiplexer = ConnectionMultiplexer.Connect($"{server.EndPoint},connectTimeout=60000");
            redis = Multiplexer.GetDatabase();
            Host = BuildHost(port, isPorted, port == Port.DistributedLockPostgres ? database : $"{server.EndPoint}");
            OrderAsync = id => (port, isPorted) switch
            {
                (Port.SetNx, false) => SetNxBefore(id),
                (Port.SetNx, true) => SetNxAfter(id, Get<ILockProvider>()),
                (Port.ExpiringKey, false) => ExpiringKeyBefore(id),
                (Port.ExpiringKey, true) => ExpiringKeyAfter(id, Get<ILockProvider>()),
                (Port.RedLock, false) => RedLockBefore(id, Get<RedLockFactory>()),
                (Port.RedLock, true) => RedLockAfter(id, Get<ILockProvider>(), Get<ILogger<Application>>()),
                _ => WithDistributedLock(id, Get<IDistributedLockProvider>()),
            };
        }

        public ConnectionMultiplexer Multiplexer { get; }
        public IHost Host { get; }
        public Func<Guid, Task> OrderAsync { get; }
        public Func<Task> Work { get; set; } = () => Task.CompletedTask;
        public int Submitted => submitted;

        public T Get<T>() where T : notnull => Host.Services.GetRequiredService<T>();

        public void Dispose()
        {
            Host.Dispose();
            Multiplexer.Dispose();
        }

        private IHost BuildHost(Port port, bool isPorted, string connectionString)
        {
            var builder = new HostApplicationBuilder(new HostApplicationBuilderSettings { DisableDefaults = true });
            builder.Configuration.AddInMemoryCollection([new("ConnectionStrings:Redis", connectionString)]);
            switch (port, isPorted)
            {
                case (Port.DistributedLockRedis, false):
                    builder.Services.AddSingleton<IDistributedLockProvider>(new RedisDistributedSynchronizationProvider(redis));
                    break;
                case (Port.DistributedLockRedis, true):
                    builder.Services.AddPawlDistributedLock(builder.Configuration.GetConnectionString("Redis"));
                    break;
                case (Port.DistributedLockPostgres, false):
                    builder.Services.AddSingleton<IDistributedLockProvider>(new PostgresDistributedSynchronizationProvider(connectionString));
                    break;
                case (Port.DistributedLockPostgres, true):
                    builder.Services.AddPawlDistributedLock(connectionString);
                    break;
                case (Port.RedLock, false):
                    builder.Services.AddSingleton(RedLockFactory.Create(new List<RedLockMultiplexer> { Multiplexer }));
                    break;
                case (Port.RedLock, true):
                    builder.Services.AddPawl(connectionString, options => options.Prefix = "redlock:");
                    break;
                case (_, true):
                    builder.Services.AddPawl(connectionString);
                    break;
            }
            return builder.Build();
        }

        private async Task<IResult> SetNxBefore(Guid id)
        {
            var owner = Guid.NewGuid().ToString();
            if (!await redis.StringSetAsync($"lock:order:{id}", owner, TimeSpan.FromSeconds(30), When.NotExists))
                return Conflict();
            using var watchdog = new Timer(_ => Renew($"lock:order:{id}", owner), null, 10_000, 10_000);
            try { return Ok(await SubmitAsync(id)); }
            finally { await redis.ScriptEvaluateAsync(ReleaseScript, [$"lock:order:{id}"], [owner]); }
        }

        private async Task<IResult> SetNxAfter(Guid id, ILockProvider locks)
        {
            var request = new LockRequest($"lock:order:{id}") { Reentrant = false };
            await using var handle = await locks.TryAcquireAsync(request);
            if (handle is null)
                return Conflict();
            return Ok(await SubmitAsync(id, handle.LostToken));
        }

        private async Task ExpiringKeyBefore(Guid id)
        {
            if (await redis.StringSetAsync($"lock:order:{id}", 1, expiry, When.NotExists))
                await SubmitAsync(id);
        }

        private async Task ExpiringKeyAfter(Guid id, ILockProvider locks)
        {
            var request = new LockRequest($"lock:order:{id}") { MinHold = expiry, Reentrant = false };
            await locks.TryRunAsync(request, ct => SubmitAsync(id, ct));
        }

        private async Task RedLockBefore(Guid id, RedLockFactory factory)
        {
            await using var redLock = await factory.CreateLockAsync($"lock:order:{id}", expiry);
            if (redLock.IsAcquired)
                await SubmitAsync(id);
        }

        private async Task RedLockAfter(Guid id, ILockProvider locks, ILogger logger)
        {
            var request = new LockRequest($"lock:order:{id}") { Reentrant = false };
            try
            {
                await locks.TryRunAsync(request, ct => SubmitAsync(id, ct), TimeSpan.FromSeconds(1));
            }
            catch (PawlException error) when (error is LockLostException or LockStoreException { IsTransient: true })
            {
                logger.LogWarning(error, "Order {Id} may not have been submitted", id);
            }
        }

        private async Task WithDistributedLock(Guid id, IDistributedLockProvider provider)
        {
            await using var handle = await provider.TryAcquireLockAsync($"lock:order:{id}");
            if (handle is not null)
                await SubmitAsync(id);
        }

        private void Renew(string key, string owner) => redis.LockExtend(key, owner, Seconds(30));

        private async Task<Guid> SubmitAsync(Guid id, CancellationToken ct = default)
        {
            Interlocked.Increment(ref submitted);
            await Work().WaitAsync(ct);
            return id;
        }
    }
}
