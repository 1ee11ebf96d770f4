namespace Pawl;

/// <summary>What a log line of libpawl is about: <c>enum pawl_log_kind</c>. The names are those of the log events.</summary>
internal enum LogKind
{
    Store = 1,
    Connected,
    Credentials,
    LinesDropped,
    LeaseShortened,
    Renewal,
    LockLost,
    ReleaseUnconfirmed,
    LeftToExpire,
    MaxHoldNear,
    MaxHoldLost,
}
