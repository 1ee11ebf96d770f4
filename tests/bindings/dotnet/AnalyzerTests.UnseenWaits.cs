using System.Globalization;
using Microsoft.CodeAnalysis;

// Nested acquires behind a wait that pawl cannot see at run time.
public sealed partial class AnalyzerTests
{
    // The libraries are reduced to the signatures that the analyzer looks at.
    private static Task<IReadOnlyList<Diagnostic>> AnalyzeHolderAsync(string member) => AnalyzeAsync($$"""
        using Microsoft.AspNetCore.Builder; using Microsoft.Extensions.Caching.Hybrid; using Polly;
        using Microsoft.Extensions.DependencyInjection; using ZiggyCreatures.Caching.Fusion;
        namespace ZiggyCreatures.Caching.Fusion
        {
            interface IFusionCache
            {
                T GetOrSet<T>(string key, Func<CancellationToken, T> factory, CancellationToken token = default);
                ValueTask<T> GetOrSetAsync<T>(string key, Func<CancellationToken, Task<T>> factory,
                    TimeSpan duration = default, CancellationToken token = default);
            }
        }
        namespace Polly
        {
            class ResiliencePipeline
            {
                public extern ResiliencePipeline AddHedging();
                public extern ResiliencePipeline AddRetry();
                public ValueTask ExecuteAsync(Func<CancellationToken, ValueTask> callback) => default;
            }
        }
        record Order(int Id, int ParentId) { public string Key => $"order:{Id}"; }
        interface IPayments { Task<int> PayAsync(int id); }
        class Payments(ILockProvider locks) : IPayments
        {
            public async Task<int> PayAsync(int id)
            { await using var h = await locks.AcquireAsync(Name(id)); return 1; }
            public static string Name(int order) => "order:" + order;
        }
        class Archive([FromKeyedServices("archive")] ILockProvider locks)
        {
            public Task SaveAsync(int id) => locks.RunAsync($"order:{id}", ct => Task.CompletedTask);
        }
        class ShopController(ILockProvider locks, ILockProvider other, IPayments pay, Archive archive, List<int> items,
            HybridCache hybrid, IFusionCache fusion, WebApplication app, CancellationToken ct)
        {
            static readonly TimeSpan Wait = TimeSpan.FromSeconds(1);
            static readonly LockRequest Stock = new("stock") { MaxHold = Wait };
            static readonly ResiliencePipeline Hedged = new ResiliencePipeline().AddHedging().AddRetry();
            static readonly ResiliencePipeline Retried = new ResiliencePipeline().AddRetry();
            void Pay(int id) { using var h = locks.Acquire($"order:{id}"); }
            Task Nested(LockRequest request) => locks.RunAsync(request, _ => Task.CompletedTask);
            Task Bounded(Func<Task> work) => work().WaitAsync(Wait);
            async Task PayAll(int id) => await Parallel.ForEachAsync(items, async (_, _) => await pay.PayAsync(id));
            async Task PayUnless(int id, bool isLocked) { if (!isLocked) await pay.PayAsync(id); }
            async Task Recurse(int id) { await Recurse(id); await Recurse(id + 1).WaitAsync(ct); await Recurse(id); }
            string Fresh() => $"order:{Guid.NewGuid()}";
            {{member}}
        }
        """);

    private static void AssertAdvises(string? line, IReadOnlyList<Diagnostic> problems)
    {
        Assert.Equal(line is null ? [] : [("PAWL010", DiagnosticSeverity.Warning)],
            problems.Select(problem => (problem.Id, problem.Severity)));
        Assert.All(problems, problem => Assert.Contains($"'{line}'", problem.GetMessage(CultureInfo.InvariantCulture)));
    }

    private static Task<IReadOnlyList<Diagnostic>> AnalyzeUnderLockAsync(string statements) =>
        AnalyzeHolderAsync($$"""
            async Task Run(int id) { await using var held = await locks.AcquireAsync($"order:{id}"); {{statements}} }
            """);

    [Theory]
    [InlineData("await pay.PayAsync(id).WaitAsync(ct);")]
    [InlineData("await pay.PayAsync(id).WaitAsync(Wait).ConfigureAwait(false);")]
    [InlineData("pay.PayAsync(id).WaitAsync(Wait).GetAwaiter().GetResult();")]
    [InlineData("await Task.WhenAll(pay.PayAsync(id), Task.Delay(1)).WaitAsync(ct);")]
    [InlineData("await Task.Run(() => Pay(id)).WaitAsync(ct);")]
    [InlineData("await Task.WhenAny(pay.PayAsync(id), Task.Delay(Wait));")]
    [InlineData("var t = pay.PayAsync(id); if (await Task.WhenAny(t, Task.Delay(Wait)) != t) throw null; await t;")]
    [InlineData("var t = pay.PayAsync(id); if (await Task.WhenAny(t, Task.Delay(Wait)) == t) await t;")]
    [InlineData("var t = pay.PayAsync(id); while (await Task.WhenAny(t, Task.Delay(Wait)) != t) { } await t;")]
    [InlineData("var all = new List<Task>(); all.Add(pay.PayAsync(id)); await Task.WhenAny(all);")]
    [InlineData("await foreach (var each in Task.WhenEach(items.Select(_ => pay.PayAsync(id)).ToList())) { }")]
    [InlineData("await Parallel.ForEachAsync(items, ct, async (item, _) => await pay.PayAsync(id));")]
    [InlineData("await Parallel.ForAsync(0, 3, (i, _) => new ValueTask(pay.PayAsync(id)));")]
    [InlineData("Parallel.For(0, 3, _ => Pay(id));")]
    [InlineData("Parallel.ForEach(items, _ => pay.PayAsync(id).Wait());")]
    [InlineData("Parallel.Invoke(() => { }, () => Pay(id));")]
    [InlineData("items.AsParallel().ForAll(_ => Pay(id));")]
    [InlineData("var q = items.AsParallel().Select(_ => pay.PayAsync(id).Result); q.Where(n => n > 0).ToList();")]
    [InlineData("""await hybrid.GetOrCreateAsync("k", async _ => await pay.PayAsync(id));""")]
    [InlineData("""await fusion.GetOrSetAsync("k", _ => pay.PayAsync(id), token: ct);""")]
    [InlineData("await Hedged.ExecuteAsync(async _ => await pay.PayAsync(id));")]
    [InlineData("""fusion.GetOrSet("k", _ => pay.PayAsync(id).Result, ct);""")]
    [InlineData("await Parallel.ForEachAsync(items, async (_, _) => Pay(id));")]
    [InlineData("await Task.WhenAny([.. items.Select(_ => pay.PayAsync(id))]).Unwrap();")]
    [InlineData("await PayAll(id);")]
    [InlineData("await Bounded(() => pay.PayAsync(id));")]
    [InlineData("Task Local() => pay.PayAsync(id); await Local().WaitAsync(ct);")]
    [InlineData("""await Nested(new("stock", Payments.Name(id))).WaitAsync(ct);""")]
    [InlineData("using (held.Lend()) await Task.Yield(); await pay.PayAsync(id).WaitAsync(ct);")]
    public async Task ANestedAcquireBehindAnUnseenWaitIsAWarning(string statements) =>
        AssertAdvises("using (held.Lend())", await AnalyzeUnderLockAsync(statements));

    [Theory, InlineData(""), InlineData("using (held.Lend())")]
    public async Task AFactoryWithoutTheExecutionContextNeedsAnOwner(string loan) =>
        AssertAdvises("Owner = held.Owner", await AnalyzeUnderLockAsync(
            $"""{loan} await hybrid.GetOrCreateAsync("k", async _ => await pay.PayAsync(id), null, null, ct);"""));

    [Theory]
    // pawl sees the wait.
    [InlineData("await pay.PayAsync(id); Pay(id); await Task.WhenAll(items.Select(_ => pay.PayAsync(id)));")]
    [InlineData("await pay.PayAsync(id).WaitAsync(CancellationToken.None).WaitAsync(Timeout.InfiniteTimeSpan);")]
    [InlineData("await Task.Delay(await pay.PayAsync(id)).WaitAsync(ct);")]
    [InlineData("var t = pay.PayAsync(id); if (await Task.WhenAny(t, Task.Delay(Wait)) != t) items.Clear(); await t;")]
    [InlineData("var t = pay.PayAsync(id); try { await t.WaitAsync(Wait); } catch (TimeoutException) { await t; }")]
    [InlineData("var t = pay.PayAsync(id); await t; await t.WaitAsync(ct);")]
    [InlineData("async Task Local() { Pay(id); await Task.Yield(); } await Local().WaitAsync(ct);")]
    [InlineData("Parallel.For(0, 3, new() { MaxDegreeOfParallelism = 1 }, _ => Pay(id));")]
    [InlineData("await Task.WhenAll(items.AsParallel().Select(_ => pay.PayAsync(id)).ToList());")]
    [InlineData("""await fusion.GetOrSetAsync("k", _ => pay.PayAsync(id), Wait);""")]
    [InlineData("await Retried.ExecuteAsync(async _ => await pay.PayAsync(id));")]
    [InlineData("Parallel.Invoke(() => Pay(id));")]
    // The holder lends its lock, does not wait, or has released it.
    [InlineData("using (held.Lend()) await pay.PayAsync(id).WaitAsync(ct);")]
    [InlineData("using var loan = held.Lend(); await PayAll(id);")]
    [InlineData("using (held.Lend()) await Bounded(() => pay.PayAsync(id));")]
    [InlineData("var t = pay.PayAsync(id).WaitAsync(ct); using (held.Lend()) await t;")]
    [InlineData("_ = pay.PayAsync(id).WaitAsync(ct); _ = Task.Run(() => Parallel.For(0, 3, _ => Pay(id)));")]
    [InlineData("await Parallel.ForEachAsync(items, async (item, stop) => { _ = pay.PayAsync(id); });")]
    [InlineData("var query = items.AsParallel().Select(_ => pay.PayAsync(id).Result);")]
    [InlineData("await held.DisposeAsync(); await PayAll(id);")]
    // The acquire is no re-entry of this lock.
    [InlineData("await Parallel.ForEachAsync(items, async (item, _) => await pay.PayAsync(item));")]
    [InlineData("await PayAll(id + 1); await Recurse(id);")]
    [InlineData("id++; await PayAll(id);")]
    [InlineData("await PayUnless(id, isLocked: true).WaitAsync(ct);")]
    [InlineData("await archive.SaveAsync(id).WaitAsync(ct);")]
    [InlineData("""await other.RunAsync($"order:{id}", _ => Task.CompletedTask).WaitAsync(ct);""")]
    [InlineData("""await locks.TryRunAsync($"order:{id}", _ => Task.CompletedTask).WaitAsync(ct);""")]
    [InlineData("""await Nested($"order:{id:D5}").WaitAsync(ct); await Nested($"cart:{id}").WaitAsync(ct);""")]
    [InlineData("""await Nested(new($"order:{id}") { Owner = held.Owner }).WaitAsync(ct);""")]
    [InlineData("""await Nested(new LockRequest($"order:{id}") with { Owner = held.Owner }).WaitAsync(ct);""")]
    public async Task AnyOtherCodeUnderALockIsAccepted(string statements) =>
        AssertAdvises(null, await AnalyzeUnderLockAsync(statements));

    [Theory]
    [InlineData("""Task Run(int n) => locks.RunAsync($"order:{n}", (h, _) => PayAll(n));""", "h")]
    [InlineData("Task Run(Order order) => locks.RunAsync(order.Key, _ => PayAll(order.Id));", "handle")]
    [InlineData("Task Run() => locks.RunAsync(Stock, _ => Nested(Stock).WaitAsync(ct));", "handle")]
    [InlineData("Task Run() { var key = Fresh(); return locks.RunAsync(key, _ => Nested(key).WaitAsync(ct)); }",
        "handle")]
    [InlineData("""void Run() { using (locks.Acquire("order:1")) Parallel.For(0, 3, _ => Pay(1)); }""", "handle")]
    [InlineData("""[Lock("order:{order.id}")] public Task Run(Order order) => PayAll(order.Id);""",
        "HttpContext.GetLock()")]
    [InlineData("""void M() => app.MapPut("", (int n, HttpContext c) => PayAll(n)).WithTags().WithLock("order:{n}");""",
        "c.GetLock()")]
    [InlineData("""void Map() => app.MapPut("/", PayAll).WithLock("order:{id}");""", "HttpContext.GetLock()")]
    [InlineData("Task Run(Order order) => locks.RunAsync(order.Key, _ => PayAll(order.ParentId));", null)]
    [InlineData("Task Run(Order a, Order b) => locks.RunAsync(a.Key, _ => Nested(b.Key).WaitAsync(ct));", null)]
    [InlineData("Task Run() => locks.RunAsync(Fresh(), _ => Nested(Fresh()).WaitAsync(ct));", null)]
    [InlineData("""Task Run() => locks.RunAsync(new("order:1") { Shared = true }, _ => PayAll(1));""", null)]
    [InlineData("""Task Run() => locks.RunAsync(new("order:1") { Limit = 3 }, _ => PayAll(1));""", null)]
    [InlineData("""Task Run() { using (locks.Acquire("order:1")) return PayAll(1); }""", null)]
    [InlineData("""[Lock("order:{id}", Shared = true)] public Task Run(int id) => PayAll(id);""", null)]
    [InlineData("""Task Run(Order o) => locks.RunAsync(o.Key, _ => Run(new(o.ParentId, 0)).WaitAsync(ct));""", null)]
    public async Task EveryKindOfHolderIsChecked(string member, string? handle) =>
        AssertAdvises(handle is null ? null : $"using ({handle}.Lend())", await AnalyzeHolderAsync(member));
}
