namespace Pawl.AspNetCore;

/// <summary>When the lock of an endpoint is released.</summary>
public enum LockScope
{
    /// <summary>After the result has been written and all middleware has returned, and thus after any commit.</summary>
    Request,

    /// <summary>
    /// After the endpoint and its action and endpoint filters. Use it for downloads, event streams and WebSockets. A
    /// commit in middleware, or in a resource or result filter, is then <b>not protected</b>.
    /// </summary>
    Action,
}
