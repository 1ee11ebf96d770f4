using Microsoft.CodeAnalysis;

// Tasks that the work under a lock starts and does not await.
public sealed partial class AnalyzerTests
{
    private static Task<IReadOnlyList<Diagnostic>> AnalyzeWorkAsync(string body) => AnalyzeAsync($$"""
        interface IStore { Task SaveAsync(); ValueTask<int> CountAsync(); }
        interface IWork { Task RunAsync(CancellationToken ct); }
        record Work(IStore store) : IWork { public async Task RunAsync(CancellationToken ct) { store.SaveAsync(); } }
        record Worker(ILockProvider locks, IScopedLocks scoped, IStore store, List<int> items, IWork work)
        {
            Task pending;
            event Action Changed;
            Task Drops(CancellationToken ct) { store.SaveAsync(); return Task.CompletedTask; }
            async Task Awaits(CancellationToken ct) => await store.SaveAsync();
            async void Detached(CancellationToken ct) => await store.SaveAsync();
            Task Locked(Func<Task> action) => locks.RunAsync("k", ct => action());
            Task Forward(Func<CancellationToken, Task> action) => locks.RunAsync("k", action);
            async Task Retry(Func<Task> attempt) => await attempt();
            void Link(System.Linq.Expressions.Expression<Action> call) { }
            async Task Run() { {{body}} }
        }
        """);

    private static void AssertDrops(bool drops, IReadOnlyList<Diagnostic> problems) =>
        Assert.Equal(drops ? [("PAWL008", DiagnosticSeverity.Error)] : [], problems.Select(problem => (problem.Id, problem.Severity)));

    [Theory]
    [InlineData("store.SaveAsync();", true)]
    [InlineData("store.CountAsync();", true)]
    [InlineData("store?.SaveAsync();", true)]
    [InlineData("store?.CountAsync();", true)]
    [InlineData("store.SaveAsync().ConfigureAwait(false);", true)]
    [InlineData("store?.CountAsync().AsTask().ConfigureAwait(false);", true)]
    [InlineData("store.SaveAsync().ContinueWith(task => { });", true)]
    [InlineData("var task = store.SaveAsync();", true)]
    [InlineData("Task.Run(() => items.Clear());", true)]
    [InlineData("Task.WhenAll(store.SaveAsync(), store.SaveAsync());", true)]
    [InlineData("await Task.Run(() => { store.SaveAsync(); });", true)]
    [InlineData("await Task.Factory.StartNew(async () => await store.SaveAsync());", true)]
    [InlineData("items.ForEach(async item => await store.SaveAsync());", true)]
    [InlineData("items.ForEach(item => store.SaveAsync());", true)]
    [InlineData("Parallel.ForEach(items, async item => await store.SaveAsync());", true)]
    [InlineData("Parallel.Invoke(() => { }, async () => await store.SaveAsync());", true)]
    [InlineData("items.Select(item => store.SaveAsync()).ToList();", true)]
    [InlineData("Detached(ct);", true)]
    [InlineData("Func<Task> save = store.SaveAsync; save();", true)]
    [InlineData("Action save = async () => await store.SaveAsync(); save();", true)]
    [InlineData("void Save() { store.SaveAsync(); } items.Clear(); Save();", true)]
    [InlineData("await store.SaveAsync().ConfigureAwait(false);", false)]
    [InlineData("var task = store.SaveAsync(); task.ContinueWith(_ => items.Clear()); await task;", true)]
    [InlineData("var t = store.SaveAsync(); t.ContinueWith(_ => { }, TaskContinuationOptions.OnlyOnFaulted);", true)]
    [InlineData("store.SaveAsync().ContinueWith(_ => { }, TaskContinuationOptions.OnlyOnFaulted);", true)]
    [InlineData("var t = store.SaveAsync(); t.ContinueWith(_ => { }, TaskContinuationOptions.OnlyOnFaulted); await t;",
        false)]
    [InlineData("_ = store.SaveAsync();", false)]
    [InlineData("var __ = store.SaveAsync();", false)]
    [InlineData("_ = Task.Run(() => { store.SaveAsync(); Detached(ct); });", false)]
    [InlineData("_ = store is null ? null : Task.Run(() => Detached(ct));", false)]
    [InlineData("pending = store.SaveAsync();", false)]
    [InlineData("Interlocked.Exchange(ref pending, null);", false)]
    [InlineData("var task = store.SaveAsync(); items.Clear(); await task;", false)]
    [InlineData("store.SaveAsync().Wait(); store.SaveAsync().GetAwaiter().GetResult();", false)]
    [InlineData("await Task.WhenAny(pending, Task.Delay(1));", false)]
    [InlineData("await Task.WhenAny(pending.ContinueWith(task => { }), Task.Delay(1));", false)]
    [InlineData("await Task.Factory.StartNew(async () => await store.SaveAsync()).Unwrap();", false)]
    [InlineData("await Task.WhenAll(items.Select(item => store.SaveAsync()));", false)]
    [InlineData("await Parallel.ForEachAsync(items, async (item, stop) => await store.SaveAsync());", false)]
    [InlineData("Changed += async () => await store.SaveAsync();", false)]
    [InlineData("using var stop = ct.Register(() => store.SaveAsync());", false)]
    [InlineData("using var timer = new Timer(async state => await store.SaveAsync());", false)]
    [InlineData("Link(() => store.SaveAsync());", false)]
    public async Task ATaskThatTheWorkDropsIsAnError(string statements, bool drops) =>
        AssertDrops(drops, await AnalyzeWorkAsync($$"""await locks.RunAsync("k", async ct => { {{statements}} });"""));

    [Theory]
    [InlineData("""await locks.TryRunAsync("k", (handle, ct) => { store.SaveAsync(); return Task.FromResult(1); });""", true)]
    [InlineData("""await locks.RunAsync("k", delegate (CancellationToken ct) { store.SaveAsync(); return Task.CompletedTask; });""", true)]
    [InlineData("""scoped.RunAndHold("k", ct => { store.SaveAsync(); });""", true)]
    [InlineData("""scoped.RunAndHold("k", Detached);""", true)]
    [InlineData("""await scoped.RunAndHoldAsync("k", Drops);""", true)]
    [InlineData("""await locks.RunAsync("k", work.RunAsync);""", true)]
    [InlineData("""await locks.RunAsync("k", ct => Drops(ct));""", true)]
    [InlineData("""await locks.RunAsync("k", async ct => await Drops(ct));""", true)]
    [InlineData("""async Task Local(CancellationToken ct) { store.SaveAsync(); } await locks.RunAsync("k", Local);""", true)]
    [InlineData("""Func<CancellationToken, Task> save = async ct => store.SaveAsync(); await locks.RunAsync("k", save);""", true)]
    [InlineData("await Locked(async () => { store.SaveAsync(); });", true)]
    [InlineData("await Forward(Drops);", true)]
    [InlineData("""await locks.RunAsync("k", Awaits); await Locked(store.SaveAsync); store.SaveAsync();""", false)]
    [InlineData("""await locks.RunAsync("k", ct => Retry(store.SaveAsync)); await Retry(async () => { store.SaveAsync(); });""", false)]
    public async Task EveryFormOfWorkIsChecked(string statements, bool drops) => AssertDrops(drops, await AnalyzeWorkAsync(statements));
}
