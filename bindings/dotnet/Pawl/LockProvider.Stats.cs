using System.Runtime.InteropServices;

namespace Pawl;

public sealed partial class LockProvider
{
    /// <summary>The number of connections to the store that this provider has established so far.</summary>
    internal long ConnectCount => ReadStats().connects;

    /// <summary>The number of long holds that others want.</summary>
    internal long LongHoldCount => ReadStats().long_holds;

    private unsafe Native.Stats ReadStats()
    {
        var stats = new Native.Stats { size = (nuint)sizeof(Native.Stats) };
        Result.Of(Native.pawl_client_stats(Client.Pointer, &stats)).ThrowIfFailed();
        return stats;
    }
}

internal static unsafe partial class Native
{
    [LibraryImport(Library)]
    public static partial int pawl_client_stats(ClientPointer client, Stats* stats);

    [StructLayout(LayoutKind.Sequential)]
    public struct Stats
    {
        public nuint size;
        public long acquires, reentries, waits, busy, canceled, failed, releases, renewals, late_renewals, failed_renewals;
        public long lost_taken, lost_expired, lost_unreachable, lost_max_hold, lost_revoked, connects, commands, held, waiting;
        public fixed long wait_ms[21], hold_ms[21]; // each is a struct pawl_hist
        public long long_holds;
    }
}
