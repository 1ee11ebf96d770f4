using Microsoft.Extensions.DependencyInjection;

namespace Pawl;

/// <summary>A scoped service that stands for its dependency-injection scope, and ends with it.</summary>
internal sealed class ScopeLifetime : IDisposable, IAsyncDisposable
{
    private readonly UnitOfWork? request;
    private readonly UnitOfWork own;
    private UnitOfWork? unit;

    public ScopeLifetime()
    {
        request = UnitOfWork.CurrentRequest;
        own = new(request);
    }

    /// <summary>The request's own services end after its reply, but their locks must end with its pipeline.</summary>
    public UnitOfWork Unit => unit ??= request?.Owns(this) == true ? request : own;

    public void Dispose() => own.EndAsync(blocking: true).GetAwaiter().GetResult();

    public ValueTask DisposeAsync() => new(own.EndAsync(blocking: false));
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
        return scope != rootScope && scope == services.GetService<ScopeLifetime>() ? scope : null;
    }
}
