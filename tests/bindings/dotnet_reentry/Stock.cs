using Pawl;

/// <summary>Something to protect with a lock. It records whether two workers were ever inside at once.</summary>
sealed class Stock(ILockProvider locks)
{
    private readonly TaskCompletionSource attempted = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly TaskCompletionSource suspended = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private int inside, updates;

    public static TimeSpan Long { get; set; } = TimeSpan.FromSeconds(60);
    public static TimeSpan Short => TimeSpan.FromMilliseconds(300);

    public ILockProvider Locks => locks;
    public string Name { get; } = Guid.NewGuid().ToString();
    public int Updates => updates;
    public bool HasOverlapped { get; private set; }
    public bool HasEnded { get; set; }

    /// <summary>The error of the one acquire that must be refused.</summary>
    public LockBusyException? Refusal { get; private set; }

    /// <summary>Completes when that acquire has ended, with or without the lock.</summary>
    public Task Attempted => attempted.Task;

    /// <summary>Completes when the caller of <see cref="AwaitAttemptAsync"/> and its callers are suspended.</summary>
    public Task Suspended => suspended.Task;

    public async Task UpdateAsync()
    {
        await using var handle = await locks.AcquireAsync(Name, Long);
        await WorkAsync();
    }

    public async Task UpdateLaterAsync()
    {
        await Task.Delay(10);
        await UpdateAsync();
    }

    public void Update()
    {
        using var handle = locks.Acquire(Name, Long);
        Enter();
        Thread.Sleep(5);
        Leave();
    }

    /// <summary>Changes the stock without an acquire, as the holder does.</summary>
    public async Task WorkAsync(int ms = 5)
    {
        Enter();
        await Task.Delay(ms);
        Leave();
    }

    public Task AttemptAsync() => RecordAsync(async () => await (await locks.AcquireAsync(Name, Short)).DisposeAsync());

    public void Attempt() => Record(() => locks.Acquire(Name, Short).Dispose());

    public void AttemptOverAsync() => Record(() => locks.AcquireAsync(Name, Short).AsTask().GetAwaiter().GetResult().Dispose());

    /// <summary>Returns <see cref="Attempted"/>, and completes <see cref="Suspended"/> when this thread leaves the caller.</summary>
    public Task AwaitAttemptAsync()
    {
        new AsyncLocal<object?>(change => _ = change.CurrentValue is null && suspended.TrySetResult()).Value = this;
        return Attempted;
    }

    private async Task RecordAsync(Func<Task> acquire)
    {
        var task = acquire();
        await task.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Record(task.GetAwaiter().GetResult);
    }

    private void Record(Action acquire)
    {
        try
        {
            acquire();
        }
        catch (LockBusyException error)
        {
            Refusal = error;
        }
        finally
        {
            attempted.SetResult();
        }
    }

    private void Enter()
    {
        if (Interlocked.Increment(ref inside) > 1)
            HasOverlapped = true;
    }

    private void Leave()
    {
        Interlocked.Increment(ref updates);
        Interlocked.Decrement(ref inside);
    }
}
