namespace Pawl.AspNetCore;

/// <summary>When the lock of an endpoint is released.</summary>
public enum LockScope
{
    /// <summary>
    /// The lock is released after the result has been written and all middleware has returned. It covers a commit in a
    /// filter or in middleware, but not in <c>Response.OnCompleted</c> or a scoped service's <c>Dispose</c>.
    /// </summary>
    Request,

    /// <summary>
    /// The lock is released after the endpoint and its action and endpoint filters, before the result is written. Use
    /// it for WebSockets, and for downloads and streams that need no lock while they are written. The code of a
    /// returned stream, and a commit in middleware or in a resource or result filter, are then <b>not protected</b>.
    /// An endpoint that is itself an iterator stops the application at start-up.
    /// </summary>
    Action,
}
