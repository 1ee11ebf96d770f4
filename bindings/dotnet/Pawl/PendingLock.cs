using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>An acquire in progress. The method that awaits it receives the handle, and can then re-enter the lock.</summary>
/// <remarks>
/// A mock returns <c>new PendingLock&lt;ILockHandle&gt;(handle)</c>, or a task, which converts implicitly. A decorator
/// can return the task of an async method. If it also wraps the handle, re-entry needs the inner <see cref="ILockHandle.Owner"/> object.
/// </remarks>
/// <typeparam name="THandle"><see cref="ILockHandle"/>, which is nullable for a try.</typeparam>
public readonly struct PendingLock<THandle> where THandle : class?, ILockHandle?
{
    // An async method cannot change its caller's flow, but GetResult runs in that flow. A ValueTask would not do:
    // with the runtime async of .NET 11, its GetResult runs in a frame whose changes of an AsyncLocal are discarded.
    // Joining the flow when the acquire starts would let the acquires of one Task.WhenAll re-enter each other.
    private readonly Task<THandle>? task;
    private readonly bool ignoresContext;

    /// <summary>Creates a completed acquire, for a mock. For a try, null means busy.</summary>
    public PendingLock(THandle handle) => task = Task.FromResult(handle);

    private PendingLock(Task<THandle>? task, bool ignoresContext) => (this.task, this.ignoresContext) = (task, ignoresContext);

    /// <summary>Wraps the task of a mock or of another implementation.</summary>
    public static implicit operator PendingLock<THandle>(Task<THandle> task) => new(task, ignoresContext: false);

    /// <summary>Wraps the task of a mock or of another implementation.</summary>
    public static implicit operator PendingLock<THandle>(ValueTask<THandle> task) => task.AsTask();

    /// <summary>Converts to a task, as for <c>Task.WhenAll</c>. The method that awaits that task does not re-enter.</summary>
    public Task<THandle> AsTask() => task ?? Task.FromResult<THandle>(null!);

    /// <summary>Chooses whether the awaiting method continues in its synchronization context, as for a task.</summary>
    public PendingLock<THandle> ConfigureAwait(bool continueOnCapturedContext) => new(task, !continueOnCapturedContext);

    /// <summary>Supports <c>await</c>.</summary>
    public PendingLock<THandle>.Awaiter GetAwaiter() => new(this);

    /// <summary>Supports <c>await</c>. Only the compiler uses it.</summary>
    public readonly struct Awaiter : ICriticalNotifyCompletion
    {
        private readonly ConfiguredTaskAwaitable<THandle>.ConfiguredTaskAwaiter inner;

        internal Awaiter(PendingLock<THandle> pending) => inner = pending.AsTask().ConfigureAwait(!pending.ignoresContext).GetAwaiter();

        /// <summary>Whether the acquire has ended.</summary>
        public bool IsCompleted => inner.IsCompleted;

        /// <inheritdoc/>
        public void OnCompleted(Action continuation) => inner.OnCompleted(continuation);

        /// <inheritdoc/>
        public void UnsafeOnCompleted(Action continuation) => inner.UnsafeOnCompleted(continuation);

        /// <summary>Returns the handle, or throws the exception of the acquire.</summary>
        public THandle GetResult()
        {
            var handle = inner.GetResult();
            LockHandle.Of(handle)?.Frame?.JoinFlow();
            return handle;
        }
    }
}
