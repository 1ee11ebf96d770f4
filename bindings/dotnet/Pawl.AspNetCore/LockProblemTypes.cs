namespace Pawl.AspNetCore;

/// <summary>The <c>type</c> of each <see cref="LockProblem"/>.</summary>
/// <remarks>To change a reply, set <see cref="LockReplyOptions.OnRejected"/>.</remarks>
public static class LockProblemTypes
{
    /// <summary>400: a value in the lock name is null or empty, or makes the name invalid.</summary>
    public const string InvalidName = "urn:pawl:invalid-lock-name";

    /// <summary>409: another request held the lock for the whole timeout.</summary>
    public const string Busy = "urn:pawl:lock-busy";

    /// <summary>503: the lock store failed.</summary>
    public const string Unavailable = "urn:pawl:lock-store-unavailable";

    /// <summary>503: the lock ended before the endpoint did. Its work may have been committed.</summary>
    public const string Lost = "urn:pawl:lock-lost";
}
