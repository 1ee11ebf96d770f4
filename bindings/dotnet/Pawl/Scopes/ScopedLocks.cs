namespace Pawl;

/// <summary>The locks of one provider in one dependency-injection scope.</summary>
internal sealed class ScopedLocks(ILockProvider provider, ScopeLifetime? services) : IScopedLocks
{
    public CancellationToken LostToken => Scope.LostToken;

    private UnitOfWork Scope
    {
        get
        {
            var scope = services?.Unit ?? UnitOfWork.CurrentRequest
                ?? throw new InvalidOperationException("IScopedLocks was resolved outside a scope, so its locks would"
                    + " never be released. Resolve it from IServiceScopeFactory.CreateAsyncScope(), or use ILockProvider.");
            return scope.HasEnded ? throw UnitOfWork.CreateEndedException() : scope;
        }
    }

    public ILockHandle GetLock(string name) => Scope.Find(provider, name)?.Handle
        ?? throw new InvalidOperationException($"The scope does not hold lock '{name}'. Call RunAndHoldAsync first.");

    public void ThrowIfLost() => Scope.ThrowIfLost();

    public async Task RunAndHoldAsync(
        LockRequest request, Func<CancellationToken, Task> work, TimeSpan? timeout, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(request);
        ArgumentNullException.ThrowIfNull(work);
        request.Validate();
        if (!request.Reentrant)
        {
            throw new LockUsageException($"Lock '{request}' sets Reentrant = false, but a scope always re-enters its locks.")
            {
                LockName = request.ToString(),
            };
        }
        var wait = new LockWait(provider, request, DurationRange.Wait.Check(timeout, nameof(timeout)), cancellationToken);
        var scope = Scope;
        scope.Enter();
        // No ConfigureAwait(false): the work runs in the caller's synchronization context.
        var locks = await scope.AcquireAsync(wait, request.NameArray) ?? throw UnitOfWork.CreateEndedException();
        var turns = new Stack<Turn?>();
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(
            [cancellationToken, .. locks.Select(held => held.Handle.LostToken)]);
        try
        {
            foreach (var held in locks)
            {
                turns.Push(await held.WaitForTurnAsync(wait));
                turns.Peek()?.JoinFlow();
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
            foreach (var turn in turns)
                turn?.End();
            await KeptLock.ReleaseAllAsync(locks).ConfigureAwait(false);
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
