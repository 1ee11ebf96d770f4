namespace Pawl;

/// <summary>The result of a libpawl call, with its explanation and the object that it produced.</summary>
internal readonly record struct Result(int Code, string Detail = "", nint Pointer = 0)
{
    /// <summary>Call this right after the native call: the detail belongs to the thread and its last call.</summary>
    public static Result Of(int code, nint pointer = 0) =>
        new(code, code < 0 ? Native.Text(Native.pawl_error_detail()) : "", pointer);

    /// <summary>Why the work must stop, or null if the result does not say so.</summary>
    public static LockLossReason? LossReason(int code) => code switch
    {
        Native.ELOST_TAKEN => LockLossReason.Taken,
        Native.ELOST_EXPIRED => LockLossReason.Expired,
        Native.ELOST_UNREACHABLE => LockLossReason.Unreachable,
        Native.ELOST_MAX_HOLD or Native.EXPIRING => LockLossReason.MaxHold,
        Native.ELOST_REVOKED => LockLossReason.Revoked,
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
        if (lockName is not null && Code != Native.ENAME) // an invalid name may be huge
            message = $"Lock '{lockName}': {message}";
        return (Code, Native.pawl_result_class(Code)) switch
        {
            (Native.ECLOSED, _) => new ObjectDisposedException(nameof(LockProvider)),
            (Native.ENAME, _) => new InvalidLockNameException(message) { LockName = lockName },
            (_, Native.CLASS_USAGE) => new LockUsageException(message) { LockName = lockName },
            (_, Native.CLASS_DENIED) => new LockAccessDeniedException(message) { LockName = lockName },
            _ => new LockStoreException(message)
            {
                LockName = lockName,
                IsOutage = Code is not (Native.ENOSPACE or Native.EVERSION),
                IsNotReady = Code == Native.ENOTREADY,
            },
        };
    }
}
