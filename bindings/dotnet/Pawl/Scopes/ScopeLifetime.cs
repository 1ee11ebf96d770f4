using Microsoft.Extensions.DependencyInjection;

namespace Pawl;

/// <summary>A scoped service that stands for its dependency-injection scope, and ends with it.</summary>
internal sealed class ScopeLifetime : IDisposable, IAsyncDisposable
{
    private readonly LockSet? requestLocks;
    private readonly LockSet ownLocks;
    private volatile LockSet? boundLocks; // request or own, once it is known when this scope's locks may end

    public ScopeLifetime()
    {
        requestLocks = LockSet.CurrentRequest;
        ownLocks = new(requestLocks);
    }

    /// <summary>It has no locks until the scope is bound.</summary>
    public LockSet LockSet => TryBindToRequest() ? boundLocks! : ownLocks;

    /// <summary>A request's own services end after its reply, but their locks must end with its pipeline.</summary>
    /// <returns>Whether the scope is bound now, to the request or to itself.</returns>
    public bool TryBindToRequest()
    {
        if (boundLocks is null && requestLocks?.Owns(this) == true)
            boundLocks = requestLocks;
        return boundLocks is not null;
    }

    public void Bind() => boundLocks = LockSet;

    public void Dispose() => ownLocks.EndAsync(blocking: true).GetAwaiter().GetResult();

    public ValueTask DisposeAsync() => new(ownLocks.EndAsync(blocking: false));
}

/// <summary>A singleton that identifies the container's root, which lasts as long as the application.</summary>
internal sealed class ContainerRoot
{
    private readonly ScopeLifetime? rootScope;

    public ContainerRoot(IServiceProvider root)
    {
        try
        {
            rootScope = root.GetService<ScopeLifetime>();
        }
        catch (InvalidOperationException)
        {
            // The container validates scopes, so it refuses to resolve IScopedLocks from its root too.
        }
    }

    /// <summary>Returns null if the services belong to no scope that will end.</summary>
    public ScopeLifetime? FindScope(IServiceProvider services)
    {
        // Outside a scope, Castle Windsor creates a new instance each time. Other containers return the root's.
        var scope = services.GetRequiredService<ScopeLifetime>();
        if (scope == rootScope || scope != services.GetService<ScopeLifetime>())
            return null;
        scope.TryBindToRequest(); // multi-tenant middleware can replace the request's services before the first acquire
        return scope;
    }
}
