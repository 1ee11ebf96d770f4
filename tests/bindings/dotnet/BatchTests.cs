/// <summary>One work item resumes the awaiters of all results that arrive together.</summary>
public sealed class BatchTests : IDisposable
{
    private readonly RedisServer redis = new();
    private readonly LockProvider locks;

    public BatchTests()
    {
        locks = Connect(redis.Url);
        locks.Acquire("connected").Dispose();
    }

    public void Dispose()
    {
        locks.Dispose();
        redis.Dispose();
    }

    /// <summary>Starts the callers while Redis is paused, so that their results arrive in one read.</summary>
    private Task RunTogether(int count, Func<string, Task> caller)
    {
        redis.Send("CLIENT PAUSE 200");
        return Task.WhenAll([.. Enumerable.Range(0, count).Select(i => caller($"k{i}"))]).WaitAsync(Long);
    }

    [Fact]
    public async Task AwaitersThatBlockDelayNeitherOtherGrantsNorReleases()
    {
        const int Blockers = 3;
        var (allHaveEntered, entered) = (new TaskCompletionSource(), 0);
        await RunTogether(Blockers, async name =>
        {
            await using var held = await locks.AcquireAsync(name).ConfigureAwait(false);
            locks.Acquire($"{name}:inner").Dispose();
            if (Interlocked.Increment(ref entered) == Blockers)
                allHaveEntered.SetResult();
            Assert.True(allHaveEntered.Task.Wait(Long));
        });
    }

    [Fact]
    public async Task AwaitersWithoutAContextDoNotInheritThatOfAnother()
    {
        var previous = new AsyncLocal<string>();
        await RunTogether(32, name =>
        {
            using var _ = ExecutionContext.SuppressFlow();
            return CallAsync(name);
        });

        async Task CallAsync(string name)
        {
            await using var held = await locks.AcquireAsync(name).ConfigureAwait(false);
            Assert.Null(previous.Value);
            previous.Value = name;
        }
    }
}
