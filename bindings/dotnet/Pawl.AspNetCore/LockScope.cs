namespace Pawl.AspNetCore;

/// <summary>When the lock of an endpoint is released.</summary>
public enum LockScope
{
    /// <summary>
    /// The lock is released after the result has been written and all middleware has returned, and thus after any
    /// commit.
    /// </summary>
    Request,

    /// <summary>
    /// The lock is released after the endpoint and its action and endpoint filters, before the result is written. Use
    /// it for downloads, event streams and WebSockets. A commit in middleware, or in a resource or result filter, is
    /// then <b>not protected</b>.
    /// </summary>
    Action,
}
