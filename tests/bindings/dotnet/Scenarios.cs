using System.Reflection;
using System.Runtime.InteropServices;
using System.Text.Json;
using Microsoft.Extensions.DependencyInjection;
using Pawl.Scheduling;

/// <summary>Tests that need something from test_dotnet.py, which runs them one by one.</summary>
public sealed class Scenarios
{
    private static string Setting(string name) => Environment.GetEnvironmentVariable(name)!;

    [Fact(Explicit = true)]
    public async Task ExcludeAndReenter()
    {
        using var locks = Connect(Setting("PAWL_URL"));
        var outer = await locks.AcquireAsync("订单:1");
        using (var inner = locks.Acquire("订单:1"))
            Assert.Equal((outer.FencingToken, 2), (inner.FencingToken, inner.HoldCount));
        Assert.False(await locks.CanEnter("订单:1"));
        Assert.Equal(outer.FencingToken, Assert.Single(await locks.ListAsync()).Holders[0].FencingToken);
        await outer.DisposeAsync();
        await using var next = await locks.AcquireAsync("订单:1");
        Assert.True(next.FencingToken > outer.FencingToken);

        using (var scope = AmbientTransactionTests.Scope())
        {
            foreach (var request in new LockRequest[] { "a", "b", "a", new("a", "b") })
                Assert.True(await locks.CanEnter(request));
            Assert.NotNull(await locks.InspectAsync("a"));
            scope.Complete();
        }
        Assert.Null(await locks.InspectAsync("a"));
    }

    [Fact(Explicit = true)]
    public async Task Increment()
    {
        using var locks = Connect(Setting("PAWL_URL"));
        for (var left = int.Parse(Setting("TIMES")); left > 0; left--)
        {
            await using var handle = await locks.AcquireAsync("counter");
            var value = int.Parse(await File.ReadAllTextAsync(Setting("COUNTER")));
            await Task.Delay(1);
            await File.WriteAllTextAsync(Setting("COUNTER"), $"{value + 1}");
        }
    }

    [Fact(Explicit = true)]
    public async Task CheckThroughThreeClockSteps()
    {
        static long OffsetMs() => DateTimeOffset.UtcNow.ToUnixTimeMilliseconds() - Environment.TickCount64;

        using var locks = Connect(Setting("PAWL_URL"));
        await using var handle = await locks.AcquireAsync("k");
        for (var step = 0; step < 3; step++)
        {
            var offsetMs = OffsetMs();
            while (Math.Abs(OffsetMs() - offsetMs) < 1000)
                await Task.Delay(100);
            handle.ThrowIfLost();
        }
    }

    [Fact(Explicit = true)]
    public async Task ScheduleAJobOnZooKeeper()
    {
        var error = await Assert.ThrowsAnyAsync<Exception>(() => WebApp.StartAsync(
            services => services.AddPawl("zookeeper://127.0.0.1:1").AddScheduledJob<EmptyJob>("k", "@daily")));
        Assert.Contains("needs a minimum hold", error.Message);
    }

    private sealed class EmptyJob : IScheduledJob
    {
        public Task RunAsync(ScheduledRun run, CancellationToken cancellationToken) => Task.CompletedTask;
    }

    /// <summary>Writes C expressions that must be true with the headers, and resolves every imported function.</summary>
    [Fact(Explicit = true)]
    public void WriteDeclarations()
    {
        using var output = File.CreateText(Setting("OUTPUT"));
        var native = typeof(LockProvider).Assembly.GetType("Pawl.Interop.Native")!;
        foreach (var field in native.GetFields(BindingFlags.Public | BindingFlags.Static))
            output.WriteLine($"PAWL_{field.Name} == (int64_t){(ulong)Convert.ToInt64(field.GetValue(null))}u");
        foreach (var kind in Enum.GetValues(native.Assembly.GetType("Pawl.Interop.LogKind")!))
            output.WriteLine($"PAWL_LOG_KIND_{JsonNamingPolicy.SnakeCaseUpper.ConvertName($"{kind}")} == {(int)kind}");
        foreach (var state in Enum.GetValues<LockHolderState>())
            output.WriteLine($"PAWL_HOLDER_{JsonNamingPolicy.SnakeCaseUpper.ConvertName($"{state}")} == {(int)state}");
        foreach (var type in native.GetNestedTypes())
        {
            var name = "struct pawl_" + JsonNamingPolicy.SnakeCaseLower.ConvertName(type.Name);
            output.WriteLine($"sizeof({name}) == {Marshal.SizeOf(type)}");
            foreach (var field in type.GetFields())
                output.WriteLine($"offsetof({name}, {field.Name}) == {Marshal.OffsetOf(type, field.Name)}");
        }
        Marshal.PrelinkAll(native);
    }
}
