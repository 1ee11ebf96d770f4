// usage: Bench web ADDRESS PORT. Serves the endpoints of OrdersController.cs. See ../web.py.
//        Bench features ADDRESS DATABASE [HTTP_SIZE...]. Runs the commands of ../features.py.
//        Bench redis|postgresql ADDRESS [REDIS_CLIENTS]. Reads commands and prints one line of numbers for each. See ../bindings.py.
//   waits                                        threads that 10,000 pending waits add
//   run LIBRARY CALLERS LOCKS WORK_MS SECONDS    grants, grants within SECONDS, seconds, longest wait in ms, bytes allocated
//   run ... shared, run ... semaphore PERMITS    the same for readers, or for a semaphore
//   crowd LIBRARY RATE WORK_MS WAIT_SECONDS      grants per second and store errors; see ../flash_sale.py
//   shop LIBRARY SALE_RATE RATE WORK_MS SKU...   carts with and without the products on sale; see Shop.cs
// With 0 LOCKS, each acquire has a new name.
// Each caller acquires at least once, so 0 seconds means exactly once. The callers of one lock use different clients, if there are several.
using System.Diagnostics;
using Pawl;

if (args is ["web", var redis, var port])
{
    OrdersController.Serve(redis, port);
    return;
}
if (args is ["features", var store, var database, .. var httpSizes])
{
    await new Features(store, database).ServeAsync([.. httpSizes.Select(int.Parse)]);
    return;
}
var libraries = args switch
{
    ["redis", var address] => Libraries.OnRedis(address),
    ["redis", var address, var clients] => Libraries.OnRedis(address, int.Parse(clients)),
    _ => Libraries.OnPostgreSql(args[1]),
};
var uniqueNames = 0;
while (Console.ReadLine()?.Split() is { } words)
{
    Console.WriteLine(words switch
    {
        ["run", var library, var callers, var names, var workMs, var seconds, .. var mode] =>
            Run(libraries[library].In(mode), int.Parse(callers), int.Parse(names), int.Parse(workMs), double.Parse(seconds)),
        ["crowd", var library, var rate, var workMs, var waitSeconds] =>
            RunCrowd(libraries[library].Exclusive, double.Parse(rate), int.Parse(workMs), double.Parse(waitSeconds)),
        ["shop", var library, var saleRate, var rate, var workMs, .. var onSale] =>
            new Shop(libraries[library].All!, [.. onSale.Select(int.Parse)], int.Parse(workMs)).Run(double.Parse(saleRate), double.Parse(rate)),
        _ => $"{ThreadsAddedByWaits()}",
    });
}

string RunCrowd(Acquire acquire, double rate, int workMs, double waitSeconds)
{
    Libraries.Timeout = TimeSpan.FromSeconds(waitSeconds);
    var (clock, grants, errors) = (Stopwatch.StartNew(), 0, 0);
    for (var next = 0.0; next < 3 * waitSeconds; next -= Math.Log(1 - Random.Shared.NextDouble()) / rate)
    {
        while (clock.Elapsed.TotalSeconds < next)
            Thread.Sleep(1);
        _ = Task.Run(CallAsync);
    }
    return $"{grants / (clock.Elapsed.TotalSeconds - waitSeconds)} {errors}";

    async Task CallAsync()
    {
        try
        {
            await using var handle = await acquire("sku", client: 0);
            if (clock.Elapsed.TotalSeconds >= waitSeconds)
                Interlocked.Increment(ref grants);
            Thread.Sleep(workMs);
        }
        catch (Exception error)
        {
            // A timeout of StackExchange.Redis derives from TimeoutException, but is a store error.
            if (error is not LockBusyException && error.GetType() != typeof(TimeoutException))
                Interlocked.Increment(ref errors);
        }
    }
}

string Run(Acquire acquire, int callers, int names, int workMs, double seconds)
{
    var allocated = GC.GetTotalAllocatedBytes();
    var clock = Stopwatch.StartNew();
    var results = Task.WhenAll(Enumerable.Range(0, callers).Select(caller => Task.Run(async () =>
    {
        var (fixedName, client) = names > 0 ? ($"k:{caller % names}", caller / names) : (null, 0);
        var (grants, grantsInTime, longestWaitMs) = (0, 0, 0.0);
        do
        {
            var start = clock.Elapsed;
            await using var handle = await acquire(fixedName ?? $"order:{Interlocked.Increment(ref uniqueNames)}", client);
            longestWaitMs = Math.Max(longestWaitMs, (clock.Elapsed - start).TotalMilliseconds);
            grants++;
            if (clock.Elapsed.TotalSeconds < seconds)
                grantsInTime++;
            if (workMs > 0)
                Thread.Sleep(workMs); // Task.Delay would round 1 ms up to a timer tick.
        } while (clock.Elapsed.TotalSeconds < seconds);
        return (grants, grantsInTime, longestWaitMs);
    }))).Result;
    return string.Join(' ', results.Sum(result => result.grants), results.Sum(result => result.grantsInTime),
        clock.Elapsed.TotalSeconds, results.Max(result => result.longestWaitMs), GC.GetTotalAllocatedBytes() - allocated);
}

int ThreadsAddedByWaits()
{
    using var locks = new LockProvider(args[1]);
    var held = Enumerable.Range(0, 100).Select(i => locks.Acquire($"k:{i}")).ToList();
    var before = Process.GetCurrentProcess().Threads.Count;
    var waits = Enumerable.Range(0, 10000).Select(async i =>
    {
        await using var handle = await locks.AcquireAsync($"k:{i % held.Count}", TimeSpan.FromMinutes(1));
    }).ToList();
    Thread.Sleep(1000);
    var added = Process.GetCurrentProcess().Threads.Count - before;
    held.ForEach(handle => handle.Dispose());
    Task.WaitAll(waits);
    return added;
}
