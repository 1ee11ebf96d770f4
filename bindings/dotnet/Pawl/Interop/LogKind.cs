namespace Pawl.Interop;

/// <summary>
/// The subject of a libpawl log line. It mirrors <c>enum pawl_log_kind</c>. Applications see the member names as the
/// names of log events.
/// </summary>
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
    PrivateFolder,
    LongHold,
}
