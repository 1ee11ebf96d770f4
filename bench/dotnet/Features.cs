using System.Diagnostics;
using System.Net;
using System.Transactions;
using Medallion.Threading;
using Medallion.Threading.Redis;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Npgsql;
using Pawl;
using Pawl.AspNetCore;
using StackExchange.Redis;

/// <summary>The .NET and HTTP driver of ../features.py, which describes the commands. The peer is DistributedLock.</summary>
sealed class Features(string redisAddress, string databaseAddress)
{
    const int Permits = 5, WriteEvery = 7, TermMs = 2;
    static readonly TimeSpan Timeout = TimeSpan.FromMinutes(1);

    readonly LockProvider pawl = new(redisAddress);
    readonly IDatabase redis = ConnectionMultiplexer.Connect(redisAddress).GetDatabase();
    readonly Lazy<NpgsqlConnection> database = new(() => NpgsqlDataSource.Create(databaseAddress).OpenConnection());
    readonly NpgsqlDataSource pool = NpgsqlDataSource.Create(databaseAddress);
    readonly HttpClient http = new();

    /// <summary>One operation of a command. Its number is unique among all callers.</summary>
    readonly record struct Call(string Feature, string Library, string Key, int Size, int Number)
    {
        public bool IsPawl => Library == "pawl";
        public bool Writes => Number % WriteEvery == 0;
        public string[] Names => NamesOf($"{Key}:{Number}", Size);
    }

    static string[] NamesOf(string prefix, int count) => [.. Enumerable.Range(0, count).Select(part => $"{prefix}:{part}")];

    /// <summary>Runs the commands on standard input. With <paramref name="httpSizes"/>, each operation is a request.</summary>
    public async Task ServeAsync(int[] httpSizes)
    {
        await using var server = httpSizes.Length > 0 ? await StartServerAsync(httpSizes) : null;
        while (Console.ReadLine()?.Split() is [var feature, var library, var key, var callers, var size, var durationMs])
        {
            var (clock, duration) = (Stopwatch.StartNew(), TimeSpan.FromMilliseconds(int.Parse(durationMs)));
            var (started, inTime) = (0, 0);
            await Task.WhenAll(Enumerable.Range(0, int.Parse(callers)).Select(_ => Task.Run(async () =>
            {
                while (true)
                {
                    var call = new Call(feature, library, key, int.Parse(size), Interlocked.Increment(ref started));
                    await (server is not null ? RequestAsync(call) : call.IsPawl ? CallPawlAsync(call) : CallPeerAsync(call));
                    if (clock.Elapsed >= duration)
                        return;
                    Interlocked.Increment(ref inTime);
                }
            })));
            Console.WriteLine($"{started} {inTime} {(long)clock.Elapsed.TotalMicroseconds}");
        }
    }

    static void Require(bool condition, Call call)
    {
        if (!condition)
            throw new InvalidOperationException($"{call} has an unexpected result.");
    }

    async Task CallPawlAsync(Call call)
    {
        switch (call.Feature)
        {
            case "try":
                Require(await pawl.TryAcquireAsync(call.Key) is null, call);
                return;
            case "transaction":
                await LockInTransactionAsync(call);
                return;
            case "fence":
                await CommitAsync(call);
                return;
            case "inspect":
                Require((await pawl.InspectAsync(call.Key))?.HolderCount == call.Size, call);
                return;
            case "list":
                Require((await pawl.ListAsync($"{call.Key}*")).Count == call.Size, call);
                return;
        }
        await using var handle = await pawl.AcquireAsync(call.Feature switch
        {
            "read-write" => new LockRequest(call.Key) { Shared = !call.Writes },
            "semaphore" => new LockRequest(call.Key) { Limit = Permits },
            "leader" => new LockRequest(call.Key),
            _ => new LockRequest(call.Names),
        }, Timeout);
        if (call.Feature == "leader")
            Thread.Sleep(TermMs); // Task.Delay would round up to a timer tick.
    }

    async Task CallPeerAsync(Call call)
    {
        var peer = new RedisDistributedSynchronizationProvider(redis);
        switch (call.Feature)
        {
            case "try":
                Require(await peer.TryAcquireLockAsync(call.Key) is null, call);
                return;
            case "transaction":
                await LockInTransactionAsync(call);
                return;
            case "fence":
                await CommitAsync(call);
                return;
            case "inspect":
                await redis.HashGetAllAsync(call.Key);
                return;
            case "list":
                var keys = redis.Multiplexer.GetServer(redisAddress).Keys(pattern: $"{call.Key}*", pageSize: 1000);
                await Task.WhenAll(keys.Select(key => redis.HashGetAllAsync(key)));
                return;
        }
        await using var handle = await (call.Feature switch
        {
            "read-write" when call.Writes => peer.AcquireWriteLockAsync(call.Key, Timeout),
            "read-write" => peer.AcquireReadLockAsync(call.Key, Timeout),
            "semaphore" => peer.AcquireSemaphoreAsync(call.Key, Permits, Timeout),
            "leader" => peer.AcquireLockAsync(call.Key, Timeout),
            "mutex" => peer.AcquireLockAsync(call.Names[0], Timeout),
            _ => peer.AcquireAllLocksAsync(call.Names, Timeout),
        });
        if (call.Feature == "leader")
            Thread.Sleep(TermMs);
    }

    /// <summary>pawl keeps its lock until the commit. The peer's lock must enclose the transaction.</summary>
    async Task LockInTransactionAsync(Call call)
    {
        await using var outer = call.IsPawl ? null : await new RedisDistributedLock(call.Names[0], redis).AcquireAsync(Timeout);
        using var scope = new TransactionScope(TransactionScopeAsyncFlowOption.Enabled);
        await using (call.IsPawl ? await pawl.AcquireAsync(call.Names[0], Timeout) : null)
        {
            await using var connection = await pool.OpenConnectionAsync();
            await using var write = new NpgsqlCommand("INSERT INTO work DEFAULT VALUES", connection);
            await write.ExecuteNonQueryAsync();
        }
        scope.Complete();
    }

    /// <summary>Commits a write under pawl's lock. The baseline leaves out the fence.</summary>
    async Task CommitAsync(Call call)
    {
        await using var handle = await pawl.AcquireAsync($"{call.Key}:{call.Number}", Timeout);
        await using var transaction = await database.Value.BeginTransactionAsync();
        await using var write = new NpgsqlCommand("INSERT INTO work DEFAULT VALUES", database.Value, transaction);
        var fence = call.IsPawl ? new Fence(handle) : null;
        await (fence?.ClaimAsync(transaction) ?? Task.CompletedTask);
        await write.ExecuteNonQueryAsync();
        await (fence?.CheckAsync(transaction) ?? Task.CompletedTask);
        await transaction.CommitAsync();
    }

    /// <summary>Serves each feature twice: under a <see cref="LockAttribute"/>, and with the peer inside the endpoint.</summary>
    async Task<WebApplication> StartServerAsync(int[] sizes)
    {
        var builder = WebApplication.CreateBuilder();
        builder.Logging.ClearProviders();
        builder.Services.AddPawl(redisAddress);
        var app = builder.Build();
        var wait = Timeout.TotalSeconds;
        Map("try/1", new("{key}") { TimeoutSeconds = 0 });
        Map("read/1", new("{key}") { TimeoutSeconds = wait, Shared = true });
        Map("write/1", new("{key}") { TimeoutSeconds = wait });
        Map("semaphore/1", new("{key}") { TimeoutSeconds = wait, Limit = Permits });
        Map("mutex/1", new(NamesOf("{key}:{number}", 1)) { TimeoutSeconds = wait });
        foreach (var size in sizes)
            Map($"multi-key/{size}", new(NamesOf("{key}:{number}", size)) { TimeoutSeconds = wait });
        app.MapGet("/baseline/{feature}/{size}/{key}/{number}", async (string feature, int size, string key, int number) =>
        {
            await CallPeerAsync(new(feature, "baseline", key, size, number));
            return feature == "try" ? Results.Problem(statusCode: StatusCodes.Status409Conflict) : Results.Ok(number);
        });
        app.Urls.Add("http://127.0.0.1:0");
        await app.StartAsync();
        http.BaseAddress = new(app.Urls.Single());
        return app;

        void Map(string path, LockAttribute settings) =>
            app.MapGet($"/pawl/{path}/{{key}}/{{number}}", (string key, int number) => Results.Ok(number)).WithLock(settings);
    }

    async Task RequestAsync(Call call)
    {
        var path = call is { IsPawl: true, Feature: "read-write" } ? call.Writes ? "write" : "read" : call.Feature;
        using var reply = await http.GetAsync($"/{call.Library}/{path}/{call.Size}/{call.Key}/{call.Number}");
        Require(reply.StatusCode == (call.Feature == "try" ? HttpStatusCode.Conflict : HttpStatusCode.OK), call);
    }
}
