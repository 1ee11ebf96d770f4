// usage: Bench URL SECONDS. Reads workload names and prints one line for each. See ../bindings.py.
using System.Diagnostics;
using Pawl;

using var locks = new LockProvider(args[0]);
while (Console.ReadLine() is { } workload)
    Console.WriteLine(workload == "rate" ? Rate(double.Parse(args[1])) : ThreadsAddedByWaits());

double Rate(double seconds)
{
    var clock = Stopwatch.StartNew();
    var callers = Enumerable.Range(0, 64).Select(async caller =>
    {
        var (name, pairs) = ($"k:{caller}", 0);
        for (; clock.Elapsed.TotalSeconds < seconds; pairs++)
        {
            await using var handle = await locks.AcquireAsync(name);
        }
        return pairs;
    });
    return Task.WhenAll(callers).Result.Sum() / clock.Elapsed.TotalSeconds;
}

int ThreadsAddedByWaits()
{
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
