using Microsoft.Extensions.DependencyInjection;

namespace Pawl;

/// <summary>The locks of one provider in one dependency-injection scope.</summary>
internal sealed class ScopedLocks(ILockProvider provider, ServiceScope? services) : IScopedLocks
{
    public CancellationToken LostToken => Scope.LostToken;

    private HoldScope Scope
    {
        get
        {
            var scope = services?.Holds ?? HoldScope.CurrentRequest
                ?? throw new InvalidOperationException("IScopedLocks was resolved outside a scope, so its locks would"
                    + " never be released. Resolve it from IServiceScopeFactory.CreateAsyncScope(), or use ILockProvider.");
            return scope.HasEnded ? throw HoldScope.CreateEndedException() : scope;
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
        var locks = await scope.AcquireAsync(wait, request.NameArray) ?? throw HoldScope.CreateEndedException();
        var turns = new Stack<Hold?>();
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
            await ScopedLock.ReleaseAllAsync(locks).ConfigureAwait(false);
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

/// <summary>A scoped service that stands for its dependency-injection scope, and ends with it.</summary>
internal sealed class ServiceScope : IDisposable, IAsyncDisposable
{
    private readonly HoldScope? request;
    private readonly HoldScope own;
    private HoldScope? holds;

    public ServiceScope()
    {
        request = HoldScope.CurrentRequest;
        own = new(request);
    }

    /// <summary>The request's own services end after its reply, but their locks must end with its pipeline.</summary>
    public HoldScope Holds => holds ??= request?.Owns(this) == true ? request : own;

    public void Dispose() => own.EndAsync(blocking: true).GetAwaiter().GetResult();

    public ValueTask DisposeAsync() => new(own.EndAsync(blocking: false));
}

/// <summary>A singleton that identifies the container's root, which lasts as long as the application.</summary>
internal sealed class RootServiceScope
{
    private readonly ServiceScope? rootScope;

    public RootServiceScope(IServiceProvider root)
    {
        try
        {
            rootScope = root.GetService<ServiceScope>();
        }
        catch (InvalidOperationException)
        {
            // The container validates scopes, so it refuses to resolve IScopedLocks from its root too.
        }
    }

    /// <summary>Returns null if the services belong to no scope that will end.</summary>
    public ServiceScope? FindScope(IServiceProvider services)
    {
        // Outside a scope, Castle Windsor creates a new instance each time. Other containers return the root's.
        var scope = services.GetRequiredService<ServiceScope>();
        return scope != rootScope && scope == services.GetService<ServiceScope>() ? scope : null;
    }
}
