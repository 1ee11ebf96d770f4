using System.Collections.Concurrent;
using Microsoft.EntityFrameworkCore;
using Pawl.DistributedLock;
using static AmbientTransactionTests;

// Random programs: several jobs at once add to counters, each under its lock, in every form that the rule covers.
public sealed partial class EfTransactionScenarios
{
    private static readonly string[] Counters = ["a", "b", "c"];

    // The number of handles that are working under each name.
    private readonly ConcurrentDictionary<string, int> working = [];

    public static TheoryData<int> Seeds => [.. Enumerable.Range(1, int.TryParse(Environment.GetEnvironmentVariable("SEEDS"), out var count) ? count : 12)];

    [Theory(Explicit = true), MemberData(nameof(Seeds))]
    public async Task RandomJobsLoseNoUpdateAndNeverOverlap(int seed)
    {
        await db.Database.ExecuteSqlRawAsync("""
            DROP TABLE IF EXISTS counters;
            CREATE TABLE counters AS SELECT unnest(ARRAY['a', 'b', 'c']) AS name, 0 AS value
            """);
        var random = new Random(seed);
        var counts = await Task.WhenAll(Enumerable.Range(0, 30).Select(_ => RunRandomJobAsync(new(random.Next()))));
        Assert.Equal(counts.Sum(), await db.Database.SqlQuery<int>($"SELECT sum(value)::int AS \"Value\" FROM counters").SingleAsync());
        await Eventually(async () => await others.ListAsync() is []);
    }

    /// <summary>Returns how many updates the job and its background task have committed.</summary>
    private async Task<int> RunRandomJobAsync(Random random)
    {
        var (kind, commits) = (Pick("RunInScopeAsync", "BindToScope", "TransactionScope", "none"), random.Next(5) > 0);
        // Each job takes its names in order, so that no two of them deadlock.
        string[] names = [.. random.GetItems(Counters, random.Next(1, 5)).Order(StringComparer.Ordinal)];
        var (count, background) = (0, Task.FromResult(0));
        await (kind is "RunInScopeAsync" or "BindToScope" ? ScopeAsync(kind, RunAsync) : RunAsync());
        return (commits ? count : 0) + await background;

        async Task RunAsync()
        {
            using var ambient = kind == "TransactionScope" ? Scope() : null;
            await using var shop = new Shop(Options);
            await using var transaction = ambient is null ? await shop.Database.BeginTransactionAsync() : null;
            foreach (var name in names)
            {
                // Outside a scope, only the acquiring method enters.
                if (kind == "none")
                {
                    await using (await locks.AcquireAsync(new(name) { Reentrant = random.Next(2) == 0 }))
                        await AddAsync(shop, name);
                    count++;
                    continue;
                }
                count += await AddThroughAsync(Pick("RunAsync", "wrapper", "adapter", "blocking", "try", "nested", "WhenAll", "WaitAsync", "Task.Run"), shop, name);
                // If a transaction kept this lock, under which nothing runs, two jobs would deadlock.
                if (ambient is null)
                    await locks.RunAsync("token", _ => Task.CompletedTask);
            }
            if (kind == "RunInScopeAsync" && random.Next(3) == 0)
                background = Task.Run(() => AddThroughAsync("RunAsync", own: null, names[^1]));
            if (commits && transaction is not null)
                await transaction.CommitAsync();
            if (commits)
                ambient?.Complete();
        }

        string Pick(params string[] choices) => choices[random.Next(choices.Length)];
    }

    private async Task<int> AddThroughAsync(string form, Shop? own, string name)
    {
        await using var created = own is null ? new Shop(Options) : null;
        var shop = own ?? created!;
        await (form switch
        {
            "RunAsync" => RunAsync(),
            "nested" => locks.RunAsync(name, _ => RunAsync()),
            "WhenAll" => Task.WhenAll(RunAsync(), RunAsync()),
            "WaitAsync" => RunAsync().WaitAsync(Long),
            "Task.Run" => Task.Run(RunAsync),
            "try" => locks.TryRunAsync(name, _ => AddAsync(shop, name), Long),
            "blocking" => Task.Factory.StartNew(Block, CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default),
            _ => HoldAsync(),
        });
        return form == "WhenAll" ? 2 : 1;

        Task RunAsync() => locks.RunAsync(name, _ => AddAsync(shop, name));

        void Block()
        {
            using (locks.Acquire(name))
                AddAsync(shop, name).Wait();
        }

        async Task HoldAsync()
        {
            await using var handle = form == "adapter"
                ? await new PawlDistributedSynchronizationProvider(locks).CreateLock(name).AcquireAsync() : await WrapAsync();
            await AddAsync(shop, name);
        }

        async Task<IAsyncDisposable> WrapAsync()
        {
            await Task.Yield();
            return new Wrapper(await locks.AcquireAsync(name));
        }
    }

    private async Task AddAsync(Shop shop, string name)
    {
        Assert.Equal(1, working.AddOrUpdate(name, 1, (_, count) => count + 1));
        var value = await shop.Database.SqlQuery<int>($"SELECT value AS \"Value\" FROM counters WHERE name = {name}").SingleAsync();
        await shop.Database.ExecuteSqlAsync($"UPDATE counters SET value = {value + 1} WHERE name = {name}");
        working.AddOrUpdate(name, 0, (_, count) => count - 1);
    }
}
