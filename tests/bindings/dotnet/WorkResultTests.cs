using Microsoft.Extensions.DependencyInjection;

/// <summary>Work that returns a task as its result, usually because its author has forgotten an await.</summary>
public sealed class WorkResultTests : IDisposable
{
    private readonly ServiceProvider services = new ServiceCollection().AddPawl(NewMemoryUrl()).BuildServiceProvider();

    public static TheoryData<string> Methods =>
        ["RunAsync", "RunAsync with handle", "TryRunAsync", "TryRunAsync with handle", "RunAndHoldAsync", "RunAndHold"];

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

    [Theory, MemberData(nameof(Methods))]
    public async Task AnyOtherResultIsReturned(string method)
    {
        await AssertReturned(Parallel.For(0, 3, _ => { }));
        await AssertReturned(TaskStatus.Running);
        await AssertReturned(new TaskCompletionSource<int>());
        await AssertReturned(new List<int> { 1 });
        await AssertReturned<int?>(1);
        await AssertReturned<object>("text");

        async Task AssertReturned<T>(T result) => Assert.Equal(result, await RunAsync(method, result));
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
