namespace Pawl;

/// <summary>The base class of pawl's exceptions.</summary>
public abstract class PawlException : Exception
{
    /// <summary>Creates an exception with a message and an optional cause.</summary>
    protected PawlException(string message, Exception? innerException) : base(message, innerException) { }

    /// <summary>The lock concerned, or null. The names of a multi-key lock are separated by commas.</summary>
    public string? LockName { get; init; }

    /// <summary>The provider whose acquire has failed, even behind a decorator. Null for any other call.</summary>
    internal LockProvider? Provider { get; set; }
}

/// <summary>Another owner held the lock for the whole timeout. An outage is never reported this way.</summary>
public sealed class LockBusyException(string message, Exception? innerException = null)
    : PawlException(message, innerException)
{
    /// <summary>The minimum hold time of the request that was refused, if it has one.</summary>
    internal TimeSpan? MinHold { get; set; }

    /// <summary>The caller waited for its own request or job. A client's retry would fail again, so the reply is not 409.</summary>
    internal bool IsHeldByCaller { get; private init; }

    /// <summary><c>RunAndHold</c> could not wait. The reply is an ordinary 409, so the reason must be logged.</summary>
    internal bool IsOverThreadLimit { get; init; }

    internal static LockBusyException For(LockRequest request, string? detail = null) =>
        new(detail is null ? $"Lock '{request}' is busy." : $"Lock '{request}' is busy: {detail}.")
        {
            LockName = request.ToString(),
            MinHold = request.MinHold > TimeSpan.Zero ? request.MinHold : null,
        };

    /// <summary>A retry can succeed, because the other task may itself have waited for a competitor.</summary>
    internal static LockBusyException BehindParallelTask(LockRequest request) => For(request, "another task or scope of the same request"
        + " or job holds it. A call does not re-enter after an async helper has returned the handle, or after a yield return");

    internal static LockBusyException BehindCaller(LockRequest request) =>
        new($"Lock '{request}' is busy: its own request or job holds it. Another scope gets the lock only after the holder's"
            + " scope has ended, so do this work in that scope. A call with Reentrant = false or a timeout of zero never re-enters.")
        {
            LockName = request.ToString(),
            IsHeldByCaller = true,
        };
}

/// <summary>The work must stop: the lock is no longer held, or its maximum hold time is reached.</summary>
public sealed class LockLostException(string message, Exception? innerException = null)
    : PawlException(message, innerException)
{
    /// <summary>Why the lock ended.</summary>
    public LockLossReason Reason { get; init; }
}

/// <summary>Why a lock ended before its holder released it.</summary>
public enum LockLossReason
{
    /// <summary>The lock was deleted from the store, or has another owner.</summary>
    Taken,

    /// <summary>The lease ended before it was renewed, for example while the process was paused.</summary>
    Expired,

    /// <summary>The store was unreachable, or rejected the renewals.</summary>
    Unreachable,

    /// <summary>The maximum hold time is reached.</summary>
    MaxHold,

    /// <summary>The lock was force-released.</summary>
    Revoked,

    /// <summary>The provider was disposed. The lock stays in the store until its lease ends.</summary>
    ProviderDisposed,

    /// <summary>The database rejected the holder: its <see cref="Fence"/> lacks the latest claim, or <c>AssertHeld</c> failed.</summary>
    Fenced,
}

/// <summary>The store is unreachable or rejected the request. A retry may succeed.</summary>
public class LockStoreException(string message, Exception? innerException = null)
    : PawlException(message, innerException)
{
    /// <summary>False if the store has replied with an error that does not pass by itself, such as a lack of memory.</summary>
    internal bool IsOutage { get; init; }

    /// <summary>The store is reachable, but grants no locks yet, as in a recovery period.</summary>
    internal bool IsNotReady { get; init; }
}

/// <summary>The credentials are wrong, a permission is missing, or the address has a wrong database or TLS setting.</summary>
public sealed class LockAccessDeniedException(string message, Exception? innerException = null)
    : LockStoreException(message, innerException);

/// <summary>The address or the request is invalid, or the store lacks the feature. Do not retry.</summary>
public class LockUsageException(string message, Exception? innerException = null)
    : PawlException(message, innerException);

/// <summary>A lock name is empty or too long, contains NUL, or starts with "pawl:".</summary>
public sealed class InvalidLockNameException(string message, Exception? innerException = null)
    : LockUsageException(message, innerException);
