using Microsoft.AspNetCore.Http;

namespace Pawl.AspNetCore;

/// <summary>Gives an endpoint access to its lock.</summary>
public static class LockHttpContextExtensions
{
    /// <summary>Gets the lock of the request, for example to read its fencing token. Do not dispose it.</summary>
    /// <remarks>To unit-test an action, supply a handle with <c>httpContext.Features.Set(handle)</c>.</remarks>
    /// <exception cref="InvalidOperationException">The endpoint has no lock, or it is not held at this point.</exception>
    public static ILockHandle GetLock(this HttpContext context) => context.Features.Get<ILockHandle>()
        ?? throw new InvalidOperationException(
            "The request holds no lock. [Lock] and WithLock acquire it just before the endpoint's filters.");
}
