namespace Pawl.AspNetCore;

/// <summary>Gives an endpoint access to its lock.</summary>
public static class LockHttpContextExtensions
{
    /// <summary>Gets the only lock of the endpoint, for example to read its fencing token. Do not dispose it.</summary>
    /// <remarks>To unit-test an action, supply a handle with <c>httpContext.Features.Set(handle)</c>.</remarks>
    /// <exception cref="InvalidOperationException">
    /// The endpoint holds no lock at this point, or holds several names.
    /// </exception>
    public static ILockHandle GetLock(this HttpContext context) => Find(context, name: null)
        ?? throw new InvalidOperationException(
            "The request holds no lock. [Lock] and WithLock acquire it just before the endpoint's filters.");

    /// <summary>
    /// Gets the handle of one of the request's locks. Its fencing token is that of the given name, even in a multi-key
    /// lock. Do not dispose the handle: pawl releases it.
    /// </summary>
    /// <param name="context">The request.</param>
    /// <param name="name">
    /// The name with its values filled in, such as <c>"lock:stock:tea"</c>, and without the prefix.
    /// </param>
    /// <exception cref="InvalidOperationException">
    /// The request does not hold the name, or holds it in several stores.
    /// </exception>
    public static ILockHandle GetLock(this HttpContext context, string name)
    {
        ArgumentNullException.ThrowIfNull(name);
        return Find(context, name) ?? throw new InvalidOperationException(
            $"The request does not hold lock '{Printable.Escape(name)}'. Pass the name with its values filled in, and without the prefix.");
    }

    private static ILockHandle? Find(HttpContext context, string? name) =>
        context.Features.Get<RequestLockSet>()?.FindHandle(name) ?? context.Features.Get<ILockHandle>();
}
