using Microsoft.Extensions.DependencyInjection;

namespace Pawl.Scopes;

/// <summary>
/// A scoped service that selects the <see cref="LockSet"/> of its dependency-injection scope. When the container
/// disposes the scope, this service releases the scope's own locks.
/// </summary>
internal sealed class ScopeLifetime : IDisposable, IAsyncDisposable
{
    private readonly LockSet? requestLocks;
    private readonly LockSet ownLocks;

    // The set that receives this scope's locks: requestLocks if this is the HTTP request's own scope, or ownLocks after
    // BindToScope. While it is null, the scope cannot acquire locks.
    private volatile LockSet? boundLocks;
    private WorkScope? work;

    public ScopeLifetime()
    {
        requestLocks = LockSet.CurrentRequest;
        ownLocks = new(requestLocks);
    }

    /// <summary>
    /// The set that holds this scope's locks. It is empty until the scope is bound, either to its HTTP request or by
    /// <c>BindToScope</c>.
    /// </summary>
    public LockSet LockSet => TryBindToRequest() ? boundLocks! : ownLocks;

    /// <summary>
    /// If this is an HTTP request's own scope, makes it use the request's lock set. ASP.NET Core disposes that scope
    /// only after the response is sent, but its locks must be released earlier, when the middleware pipeline ends.
    /// </summary>
    /// <returns>
    /// Whether the scope may acquire locks, because it is the request's scope or <c>BindToScope</c> was called.
    /// </returns>
    public bool TryBindToRequest()
    {
        if (boundLocks is null && requestLocks?.Owns(this) == true)
            boundLocks = requestLocks;
        return boundLocks is not null;
    }

    public void Bind()
    {
        if (!TryBindToRequest())
            (boundLocks, work) = (ownLocks, WorkScope.Begin());
    }

    public void Dispose() => EndAsync(blocking: true).GetAwaiter().GetResult();

    public ValueTask DisposeAsync() => new(EndAsync(blocking: false));

    private Task EndAsync(bool blocking)
    {
        work?.End();
        return ownLocks.EndAsync(blocking);
    }
}

/// <summary>
/// A singleton that distinguishes the container's root from a real scope. The root lasts as long as the application, so
/// it must not hold scoped locks.
/// </summary>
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
            // This container refuses to resolve scoped services from its root. It will refuse IScopedLocks there too,
            // so there is no root scope to recognize.
        }
    }

    /// <summary>
    /// Returns the scope of a service provider, or null if the provider is the root or is outside any scope.
    /// </summary>
    public ScopeLifetime? FindScope(IServiceProvider services)
    {
        // Detect a call from outside any scope. Most containers then return the root's instance of a scoped service,
        // but Castle Windsor creates a new instance on every call.
        var scope = services.GetRequiredService<ScopeLifetime>();
        if (scope == rootScope || scope != services.GetService<ScopeLifetime>())
            return null;
        // Bind now, not at the first acquire. By then, multi-tenant middleware may have replaced
        // HttpContext.RequestServices, and this scope would no longer be recognized as the request's.
        scope.TryBindToRequest();
        return scope;
    }
}
