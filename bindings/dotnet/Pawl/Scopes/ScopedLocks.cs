namespace Pawl;

/// <summary>The locks of one provider in one dependency-injection scope.</summary>
internal sealed class ScopedLocks(ILockProvider provider, ScopeLifetime? services) : IScopedLocks
{
    public CancellationToken LostToken => Scope.LostToken;

    private UnitOfWork Scope
    {
        get
        {
            var scope = services?.Unit ?? (UnitOfWork.CurrentRequest is null ? null : UnitOfWork.Current)
                ?? throw new InvalidOperationException("IScopedLocks was resolved outside a scope, so its locks would"
                    + " never be released. Resolve it from IServiceScopeFactory.CreateAsyncScope(), or use ILockProvider.");
            return scope.HasEnded ? throw UnitOfWork.CreateEndedException() : scope;
        }
    }

    public ILockHandle GetLock(string name) => Scope.Find(provider, name)?.HandleFor(name)
        ?? throw new InvalidOperationException($"The scope does not hold lock '{name}'. Call RunAndHoldAsync first.");

    public void ThrowIfLost() => Scope.ThrowIfLost();

    public Task RunAndHoldAsync(
        LockRequest request, Func<CancellationToken, Task> work, TimeSpan? timeout, CancellationToken cancellationToken) =>
        RunAsync(request, work, timeout, blocking: false, cancellationToken);

    public void RunAndHold(LockRequest request, Action<CancellationToken> work, TimeSpan? timeout, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(work);
        RunAsync(request, Run, timeout, blocking: true, cancellationToken).GetAwaiter().GetResult();

        Task Run(CancellationToken stop)
        {
            work(stop);
            return Task.CompletedTask;
        }
    }

    // If blocking, this method never yields.
    private async Task RunAsync(
        LockRequest request, Func<CancellationToken, Task> work, TimeSpan? timeout, bool blocking, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(request);
        ArgumentNullException.ThrowIfNull(work);
        request.Validate();
        timeout = DurationRange.Wait.Check(timeout, nameof(timeout)) ?? request.DefaultTimeout;
        var wait = new LockWait(provider, request, timeout, blocking, cancellationToken);
        var scope = Scope;
        scope.Enter();
        // No ConfigureAwait(false): the work runs in the caller's synchronization context.
        var locks = await scope.AcquireAsync(wait, request.NameArray) ?? throw UnitOfWork.CreateEndedException();
        var turns = new Stack<Turn?>();
        List<KeptLock> firstUses = [];
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(
            [cancellationToken, .. locks.Select(held => held.Handle.LostToken)]);
        try
        {
            foreach (var held in locks)
            {
                turns.Push(await held.WaitForTurnAsync(wait));
                turns.Peek()?.JoinFlow();
                if (!held.HasWork)
                    firstUses.Add(held);
                held.BeginWork(scope);
            }
            ThrowIfOneIsLost(cause: null);
            cancellationToken.ThrowIfCancellationRequested();
            await work(stop.Token);
            ThrowIfOneIsLost(cause: null);
        }
        catch (Exception error) when (error is not LockLostException)
        {
            ThrowIfOneIsLost(error);
            throw;
        }
        finally
        {
            firstUses.ForEach(held => held.EndFirstWork());
            foreach (var turn in turns)
                turn?.End();
            await KeptLock.ReleaseAllAsync(locks, blocking).ConfigureAwait(false);
        }

        void ThrowIfOneIsLost(Exception? cause)
        {
            if (Array.Find(locks, held => held.Handle.LostToken.IsCancellationRequested) is not { } lost)
                return;
            scope.OnThrowingLoss();
            throw LockProviderExtensions.LossOf(lost.Handle, cause);
        }
    }
}
