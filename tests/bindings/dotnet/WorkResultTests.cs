using System.Collections;
using System.Linq.Expressions;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.Extensions.DependencyInjection;

/// <summary>Work whose result would run later: a task whose await was forgotten, a query or an iterator.</summary>
public sealed class WorkResultTests : IDisposable
{
    private readonly ServiceProvider services = new ServiceCollection().AddPawl(NewMemoryUrl()).BuildServiceProvider();

    private union Outcome(string, IQueryable<int>, Task);

    private union Reply(IResult, IEnumerable<int>);

    public static TheoryData<string> Methods =>
        ["RunAsync", "RunAsync with handle", "TryRunAsync", "TryRunAsync with handle", "RunAndHoldAsync", "RunAndHold"];

    public static TheoryData<string> ReleasingMethods => ["RunAsync", "RunAsync with handle", "TryRunAsync", "TryRunAsync with handle"];

    private LockProvider Store => services.GetRequiredService<LockProvider>();

    public void Dispose() => services.Dispose();

    [Theory, MemberData(nameof(Methods))]
    public async Task AnAwaitableResultIsRefusedBeforeTheAcquire(string method)
    {
        // If the check came after the acquire, each call would find the lock busy instead.
        await using var competitor = await Store.AcquireAsync(new("k") { Reentrant = false });

        await AssertRefused(Task.CompletedTask);
        await AssertRefused(Task.FromResult(1));
        await AssertRefused(ValueTask.CompletedTask);
        await AssertRefused(ValueTask.FromResult(1));
        await AssertRefused(Task.CompletedTask.ConfigureAwait(true));
        await AssertRefused(Task.FromResult(1).ConfigureAwait(true));
        await AssertRefused(ValueTask.CompletedTask.ConfigureAwait(true));
        await AssertRefused(ValueTask.FromResult(1).ConfigureAwait(true));
        await AssertRefused(Task.Yield());
        await AssertRefused<ValueTask?>(ValueTask.CompletedTask); // the result of service?.WorkAsync()

        async Task AssertRefused<T>(T result)
        {
            var error = await Assert.ThrowsAsync<ArgumentException>("work", () => RunAsync(method, result));
            Assert.Contains(method == "RunAndHold" ? "Call RunAndHoldAsync" : "await WorkAsync(ct)", error.Message);
        }
    }

    [Theory, MemberData(nameof(ReleasingMethods))]
    public async Task ALazyTypeIsRefusedBeforeTheAcquire(string method)
    {
        await using var competitor = await Store.AcquireAsync(new("k") { Reentrant = false });

        await AssertRefused(Iterate().AsQueryable());
        await AssertRefused((IQueryable)Iterate().AsQueryable());
        await AssertRefused(Iterate().AsParallel());
        await AssertRefused(Iterate().Order());
        await AssertRefused(Iterate().GetEnumerator());
        await AssertRefused(IterateAsync());
        await AssertRefused(IterateAsync().ConfigureAwait(false));

        async Task AssertRefused<T>(T result) =>
            Assert.Contains("ToList", (await Assert.ThrowsAsync<ArgumentException>("work", () => RunAsync(method, result))).Message);
    }

    [Theory, MemberData(nameof(ReleasingMethods))]
    public async Task ALazySequenceIsEnumeratedOnceUnderTheLock(string method)
    {
        List<bool> wasLocked = [];
        var lazy = Iterate().Where(_ =>
        {
            wasLocked.Add(Store.InspectAsync("k").Result is not null);
            return true;
        });
        foreach (var each in new[] { lazy, lazy.Select(i => i), lazy.Order(), lazy.AsQueryable(), lazy.AsParallel() })
        {
            AssertEnumerated(await RunAsync(method, each));
            AssertEnumerated(await RunAsync<IEnumerable>(method, each));
            AssertEnumerated(await RunAsync<object>(method, each));
            AssertEnumerated((await RunAsync(method, ((string?)null, Tuple.Create(each)))).Item2.Item1);
            AssertEnumerated((await RunAsync<Reply>(method, new(each))).Value);
        }
        Assert.Equal(["1"], (await RunAsync<IEnumerable<object>>(method, Iterate().Select(i => $"{i}")))!);

        void AssertEnumerated(object? result)
        {
            Assert.Equal([1], (IEnumerable<int>)result!);
            Assert.Equal([true], wasLocked);
            wasLocked.Clear();
        }
    }

    [Fact]
    public async Task AnEndlessSequenceIsRefusedAtItsBound()
    {
        var endless = Enumerable.InfiniteSequence(0, 1);
        Assert.Equal(1_000_000, (await RunAsync("RunAsync", endless.Take(1_000_000)))!.Count());
        var error = await Assert.ThrowsAsync<LockUsageException>(() => RunAsync("RunAsync", endless));
        Assert.Contains("1,000,000", error.Message);
        Assert.Null(await Store.InspectAsync("k"));
    }

    [Fact]
    public async Task ALossEndsTheEnumeration()
    {
        var elements = 0;
        await Assert.ThrowsAsync<LockLostException>(() => Store.RunAsync(new("k") { MaxHold = Seconds(1) },
            async (handle, _) =>
                Enumerable.Range(0, 3).Select(_ => (elements++, handle.LostToken.WaitHandle.WaitOne()))));
        Assert.InRange(elements, 0, 1);
    }

    [Fact]
    public async Task ACallerThatCancelsAfterTheCommitGetsTheSequence()
    {
        using var caller = new CancellationTokenSource();
        Assert.Equal([1], await Store.RunAsync("k", async _ =>
        {
            await caller.CancelAsync();
            return Iterate();
        }, cancellationToken: caller.Token));
    }

    [Theory, MemberData(nameof(ReleasingMethods))]
    public async Task AValueThatCannotBeFinishedIsRefused(string method)
    {
        List<int> list = [1];
        await AssertRefused(list.Select<int, Task>(_ => throw new InvalidOperationException("A task was started.")));
        await AssertRefused<object>(IterateAsync());
        await AssertRefused<object>(Task.CompletedTask);
        await AssertRefused((1, Iterate().Order()));
        await AssertRefused<object>((1, Tuple.Create(list.AsQueryable())));
        var running = new TaskCompletionSource<int>().Task;
        await AssertRefused(new List<Task<int>> { Task.FromResult(1), running });
        await AssertRefused((1, new Task[] { running }));
        await AssertRefused<Outcome>(list.AsQueryable());
        await AssertRefused((1, (Outcome)running));
        await RunAsync<Outcome>(method, "finished");
        Assert.Null(await Store.InspectAsync("k"));

        async Task AssertRefused<T>(T result) =>
            Assert.Equal("k", (await Assert.ThrowsAsync<LockUsageException>(() => RunAsync(method, result))).LockName);
    }

    [Fact]
    public async Task AQueryInsideAnHttpResultIsRefused()
    {
        var query = new Query();
        object[] unfinished = [Results.Ok(query), new OkObjectResult(new { Items = query }), new ActionResult<object>(Results.Json(query))];
        foreach (var result in unfinished)
            await Assert.ThrowsAsync<LockUsageException>(() => RunAsync("RunAsync", result));
        await Assert.ThrowsAsync<LockUsageException>(() => RunAsync("RunAsync", (1, Results.Ok(query))));
        await Assert.ThrowsAsync<LockUsageException>(() => RunAsync("RunAsync", new Reply(Results.Ok(query))));
        await Assert.ThrowsAsync<LockUsageException>(() => RunAsync("RunAsync", Results.Ok((1, query))));

        List<int> list = [1];
        object[] finished = [Results.Ok(list.Select(i => i)), Results.NoContent(), new OkObjectResult(new { Items = list.AsQueryable() })];
        foreach (var result in finished)
            Assert.Same(result, await RunAsync("RunAsync", result));
    }

    [Theory, MemberData(nameof(Methods))]
    public async Task AFinishedSequenceIsReturned(string method)
    {
        var lookup = Iterate().ToLookup(i => i);
        IEnumerable?[] finished =
        [
            new List<int> { 1 }, new[] { 1 }, new HashSet<int>(), new Dictionary<int, int>().Values, (IEnumerable<int>)[1, 2], "text",
            Enumerable.Empty<int>(), lookup, lookup[1], lookup[2], Iterate().GroupBy(i => i).First(), new System.Text.Json.Nodes.JsonArray(), null,
            System.Text.Json.JsonDocument.Parse("[1]").RootElement.EnumerateArray(),
        ];
        foreach (var result in finished)
            Assert.Same(result, await RunAsync(method, result));
        Assert.Same(lookup, await RunAsync(method, lookup));
    }

    [Theory, InlineData("RunAndHoldAsync"), InlineData("RunAndHold")]
    public async Task AScopedLockOutlastsALazyResultAndReturnsIt(string method) => Assert.Equal([1], await RunAsync(method, Iterate()));

    [Theory, MemberData(nameof(Methods))]
    public async Task AnyOtherResultIsReturned(string method)
    {
        await AssertReturned(Parallel.For(0, 3, _ => { }));
        await AssertReturned(TaskStatus.Running);
        await AssertReturned(new TaskCompletionSource<int>());
        await AssertReturned(new List<int> { 1 });
        await AssertReturned((1, (string?)null, (IEnumerable<int>)[1], Task.CompletedTask));
        await AssertReturned(new[] { Task.FromResult(1) });
        await AssertReturned<int?>(1);
        await AssertReturned<object>("text");

        async Task AssertReturned<T>(T result) => Assert.Equal(result, await RunAsync(method, result));
    }

    /// <summary>Any query that is not over a collection in memory.</summary>
    private sealed class Query : IQueryable
    {
        public Type ElementType => typeof(int);
        public Expression Expression => Expression.Constant(this);
        public IQueryProvider Provider => throw new NotSupportedException();

        public IEnumerator GetEnumerator() => throw new NotSupportedException();
    }

    private static IEnumerable<int> Iterate()
    {
        yield return 1;
    }

    private static async IAsyncEnumerable<int> IterateAsync()
    {
        yield return 1;
    }

    private async Task<T?> RunAsync<T>(string method, T result)
    {
        await using var scope = services.CreateAsyncScope();
        return method switch
        {
            "RunAsync" => await Store.RunAsync("k", async _ => result),
            "RunAsync with handle" => await Store.RunAsync("k", async (_, _) => result),
            "TryRunAsync" => (await Store.TryRunAsync("k", async _ => result)).Result,
            "TryRunAsync with handle" => (await Store.TryRunAsync("k", async (_, _) => result)).Result,
            "RunAndHoldAsync" => await scope.Locks.RunAndHoldAsync("k", async _ => result),
            "RunAndHold" => scope.Locks.RunAndHold("k", _ => result),
            _ => throw new ArgumentOutOfRangeException(nameof(method)),
        };
    }
}
