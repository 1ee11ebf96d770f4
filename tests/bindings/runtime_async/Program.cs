// test_dotnet_runtimes.py compiles this program with and without runtime async.
using Pawl;

using var locks = new LockProvider("memory://", new() { WaitTimeout = TimeSpan.FromSeconds(20) });
var inside = 0;
await Task.WhenAll(Enumerable.Range(0, 20).Select(_ => OuterAsync()));

// A method that has its lock before it first suspends must not lend that lock to its caller.
var granted = locks.AcquireAsync("k");
await granted.AsTask();
await using (await ReceiveAsync(granted))
{
    if (await locks.TryAcquireAsync("k", TimeSpan.FromMilliseconds(50)) is not null)
        throw new InvalidOperationException("The caller has re-entered.");
}

// A lone caller continues on its own thread. That must neither grow the stack nor change who re-enters.
await Task.Run(LoopAsync);
Console.WriteLine(((Delegate)OuterAsync).Method.MethodImplementationFlags);

async Task LoopAsync()
{
    for (var grants = 0; grants < 3000; grants++)
    {
        await using var handle = await locks.AcquireAsync("k");
        if (grants % 97 != 0)
            continue;
        if (new System.Diagnostics.StackTrace().FrameCount > 60)
            throw new InvalidOperationException("The stack grows.");
        await InnerAsync();
    }
}

async Task OuterAsync()
{
    await using var handle = await locks.AcquireAsync("k");
    await Task.WhenAll(InnerAsync(), InnerAsync());
}

async Task InnerAsync()
{
    await using var handle = await locks.AcquireAsync("k").ConfigureAwait(false);
    using var deeper = locks.Acquire("k");
    if (Interlocked.Increment(ref inside) > 1)
        throw new InvalidOperationException("Siblings overlap.");
    await Task.Delay(2);
    Interlocked.Decrement(ref inside);
}

static async Task<ILockHandle> ReceiveAsync(PendingLock<ILockHandle> pending) => await pending;
