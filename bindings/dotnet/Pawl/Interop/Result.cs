namespace Pawl.Interop;

/// <summary>
/// The result code of a libpawl call, its error detail, and the native object that it returned, if any.
/// </summary>
internal readonly record struct Result(int Code, string Detail = "", nint Pointer = 0)
{
    /// <summary>True if libpawl delivered the result to the calling thread, before the call returned.</summary>
    public bool IsImmediate { get; init; }

    /// <summary>
    /// Captures a result code together with libpawl's error detail. Call this right after the native call and on the
    /// same thread, because the detail is thread-local, and the next call can overwrite it.
    /// </summary>
    public static Result Of(int code, nint pointer = 0) =>
        new(code, code < 0 ? Native.Text(Native.pawl_error_detail()) : "", pointer);

    /// <summary>
    /// Returns the reason for the loss of a lock that a result code reports, or null if the code is not a loss.
    /// </summary>
    public static LockLossReason? LossReason(int code) => code switch
    {
        Native.ELOST_TAKEN => LockLossReason.Taken,
        Native.ELOST_EXPIRED => LockLossReason.Expired,
        Native.ELOST_UNREACHABLE => LockLossReason.Unreachable,
        Native.ELOST_MAX_HOLD or Native.EXPIRING => LockLossReason.MaxHold,
        Native.ELOST_REVOKED => LockLossReason.Revoked,
        Native.ELOST_FENCED => LockLossReason.Fenced,
        _ => null,
    };

    public void ThrowIfFailed(string? lockName = null)
    {
        if (Code < 0)
            throw ToException(lockName);
    }

    public Exception ToException(string? lockName)
    {
        var message = Native.Text(Native.pawl_strerror(Code));
        if (Detail != "" && Detail != message)
            message += $": {Detail}";
        // Leave an invalid lock name out of the message, because the name may be huge.
        if (lockName is not null && Code != Native.ENAME)
            message = $"Lock '{lockName}': {message}";
        var resultName = Native.Text(Native.pawl_result_name(Code));
        return (Code, Native.pawl_result_class(Code)) switch
        {
            (Native.ECLOSED, _) => new ObjectDisposedException(nameof(LockProvider)),
            (Native.ENAME, _) => new InvalidLockNameException(message) { LockName = lockName },
            (_, Native.CLASS_USAGE) => new LockUsageException(message) { LockName = lockName, ResultName = resultName },
            (_, Native.CLASS_DENIED) => new LockAccessDeniedException(message)
            {
                LockName = lockName,
                ResultName = resultName,
                LacksPermission = Code == Native.ENOPERM,
            },
            _ => new LockStoreException(message)
            {
                LockName = lockName,
                ResultName = resultName,
                IsTransient = Code != Native.EVERSION,
                IsOutage = Code is not (Native.ENOSPACE or Native.EVERSION),
                IsNotReady = Code == Native.ENOTREADY,
            },
        };
    }
}
