using System.Security.Cryptography;
using System.Text;
using System.Text.Unicode;

namespace Pawl;

// Implements ILockAdmin: calls libpawl's administrative functions, and copies their results into managed objects.
public sealed partial class LockProvider : ILockAdmin
{
    /// <inheritdoc/>
    public string Address { get; }

    /// <summary>The value of <see cref="PawlOptions.Prefix"/>. The address can set a prefix too.</summary>
    internal string? Prefix { get; }

    /// <summary>The address as it was given, or null if it has a secret or the password comes from a callback.</summary>
    internal string? AddressForCommands { get; }

    /// <summary>The number of connections to the store that this provider has established so far.</summary>
    internal long ConnectCount => ReadStats().connects;

    /// <summary>The number of long holds that others want.</summary>
    internal long LongHoldCount => ReadStats().long_holds;

    /// <inheritdoc/>
    public Task<LockInfo?> InspectAsync(string name, CancellationToken cancellationToken = default)
    {
        CheckAdminCall(name, cancellationToken);
        return InspectCoreAsync(name).WaitAsync(cancellationToken);
    }

    /// <inheritdoc/>
    public Task<LockList> ListAsync(string pattern = "*", LockListOptions? options = null, CancellationToken cancellationToken = default)
    {
        CheckAdminCall(pattern, cancellationToken);
        var maxKeys = options?.MaxKeys ?? 0;
        ArgumentOutOfRangeException.ThrowIfNegative(maxKeys);
        return Task.Run(() => List(pattern, maxKeys, options is { FindsTraces: true } ? Native.LIST_TRACES : 0)).WaitAsync(cancellationToken);
    }

    /// <inheritdoc/>
    public Task<bool> ForceReleaseAsync(
        string name, ForceReleaseOptions? options = null, CancellationToken cancellationToken = default)
    {
        CheckAdminCall(name, cancellationToken);
        var (immediately, fencingToken) = (options?.Immediately ?? false, options?.FencingToken);
        ArgumentOutOfRangeException.ThrowIfNegativeOrZero(fencingToken ?? 1, nameof(fencingToken));
        return Task.Run(() => ForceRelease(name, immediately, fencingToken)).WaitAsync(cancellationToken);
    }

    /// <inheritdoc/>
    public Task<StoreReport> DiagnoseAsync(DiagnoseOptions? options = null, CancellationToken cancellationToken = default)
    {
        ObjectDisposedException.ThrowIf(IsDisposed, this);
        cancellationToken.ThrowIfCancellationRequested();
        var flags = (options is { Production: true } ? Native.DIAGNOSE_PRODUCTION : 0) | (options is { ReadOnly: true } ? Native.DIAGNOSE_READ_ONLY : 0);
        return Task.Run(() => Diagnose(flags)).WaitAsync(cancellationToken);
    }

    /// <summary>Reports only why the store refuses to grant locks now. It writes nothing, and needs few requests.</summary>
    internal Task<StoreReport> FindRefusalsAsync() => Task.Run(() => Diagnose(Native.DIAGNOSE_REFUSALS));

    /// <summary>
    /// Returns a short text that changes whenever the store may have lost its latest writes, as in a failover or a
    /// restore. Returns null if the store cannot tell.
    /// </summary>
    /// <remarks>The native call blocks, so it gets its own thread: many jobs may call it at once.</remarks>
    internal Task<string?> ReadHistoryAsync(CancellationToken cancellationToken) =>
        Task.Factory.StartNew(ReadHistory, cancellationToken, TaskCreationOptions.LongRunning, TaskScheduler.Default)
            .WaitAsync(cancellationToken);

    private string? ReadHistory()
    {
        var findings = Diagnose(Native.DIAGNOSE_HISTORY).Findings;
        var servers = findings.Where(finding => finding.Id == "history").ToList();
        if (servers is [] || findings.Any(finding => finding is { Severity: FindingSeverity.Failure } or { Id: "history", Severity: not FindingSeverity.Ok }))
            return null;
        var text = string.Join('\n', servers.Select(server => server.Message).Order(StringComparer.Ordinal));
        return Convert.ToHexString(SHA256.HashData(Encoding.UTF8.GetBytes(text)), 0, 8);
    }

    private unsafe Native.Stats ReadStats()
    {
        var stats = new Native.Stats { size = (nuint)sizeof(Native.Stats) };
        Result.Of(Native.pawl_client_stats(Client.Pointer, &stats)).ThrowIfFailed();
        return stats;
    }

    private static unsafe string Redact(string url, uint flags = 0)
    {
        const int Size = 1024;
        var text = stackalloc byte[Size];
        Native.pawl_url_redact(url, flags, text, Size);
        return Native.Text((nint)text);
    }

    // The redacted form also masks the parts that may be a misplaced password.
    private static bool HasSecret(string url) => Redact(url, Native.REDACT_REMOVE) != url || Redact(url).Contains("***", StringComparison.Ordinal);

    private void CheckAdminCall(string name, CancellationToken cancellationToken)
    {
        LockRequest.CheckName(name);
        ObjectDisposedException.ThrowIf(IsDisposed, this);
        cancellationToken.ThrowIfCancellationRequested();
    }

    private async Task<LockInfo?> InspectCoreAsync(string name)
    {
        var result = await NativeCall.Start(Client.Pointer, blocking: false, name, StartInspect).ConfigureAwait(false);
        if (result.Code == Native.ENOTLOCKED)
            return null;
        result.ThrowIfFailed(name);
        var info = Copy(result.Pointer);
        Native.pawl_lock_info_free(result.Pointer);
        return info;
    }

    private unsafe int StartInspect(string name, nint arg) =>
        Native.pawl_inspect_async(Client.Pointer, name, &NativeCall.OnObject, arg);

    private unsafe LockList List(string pattern, int maxKeys, uint flags)
    {
        Result.Of(Native.pawl_list(Client.Pointer, pattern, flags, maxKeys, out var list)).ThrowIfFailed();
        var locks = new LockInfo[list->n_locks];
        for (var i = 0; i < locks.Length; i++)
            locks[i] = Copy((nint)list->locks[i]);
        var copy = new LockList(locks)
        {
            IsTruncated = list->truncated != 0,
            MayMissShards = list->may_miss_shards != 0,
            UnreadableCount = (int)list->n_unreadable,
            Traces = (StoreTraces)list->traces,
        };
        Native.pawl_lock_list_free(list);
        return copy;
    }

    private unsafe StoreReport Diagnose(uint flags)
    {
        Result.Of(Native.pawl_diagnose(Client.Pointer, flags, out var report)).ThrowIfFailed();
        var findings = new StoreFinding[report->n_findings];
        for (var i = 0; i < findings.Length; i++)
            findings[i] = Copy(*report->findings[i]);
        Native.pawl_report_free(report);
        return new() { Findings = findings };
    }

    private bool ForceRelease(string name, bool immediately, long? fencingToken)
    {
        // Collect this provider's own holders of the lock, to notify them at once. Do so before the force-release:
        // afterwards, one of this provider's waiters may be the new holder, and must not be told of a loss.
        var ownHolders = LockHandle.HeldThrough(this)
            .Where(handle => handle.FindFencingToken(name) is var token and not 0 && token == (fencingToken ?? token))
            .ToList();
        var result = Result.Of(
            Native.pawl_force_release(Client.Pointer, name, fencingToken ?? 0, immediately ? Native.FORCE_NOW : 0));
        if (result.Code is Native.ENOTLOCKED or Native.ENOTHELD)
            return false;
        result.ThrowIfFailed(name);
        ownHolders.ForEach(handle => handle.NotifyLoss(LockLossReason.Revoked));
        return true;
    }

    private static unsafe LockInfo Copy(nint pointer)
    {
        var info = (Native.LockInfo*)pointer;
        var holders = new LockHolder[info->holders_len];
        for (var i = 0; i < holders.Length; i++)
            holders[i] = CopyHolder(*info->holders[i], Native.pawl_holder_state(info, info->holders[i]));
        var waiters = new LockWaiter[info->waiters_len];
        for (var i = 0; i < waiters.Length; i++)
            waiters[i] = CopyWaiter(*info->waiters[i]);
        var name = new ReadOnlySpan<byte>((void*)info->name, (int)info->name_len);
        return new()
        {
            Name = Encoding.UTF8.GetString(name),
            RawName = Utf8.IsValid(name) ? null : name.ToArray(),
            Mode = ToMode(info->mode),
            Limit = info->limit == 0 ? null : info->limit,
            IsForeign = info->kind != Native.KIND_PAWL,
            IsEvicted = info->evicted != 0,
            IsUnconfirmed = info->unconfirmed != 0,
            Holders = holders,
            HolderCount = (int)info->n_holders,
            WaiterCount = (int)info->n_waiters,
            Waiters = waiters,
        };
    }

    private static LockMode ToMode(int mode) => mode switch
    {
        Native.MODE_SHARED => LockMode.Shared,
        Native.MODE_SEMAPHORE => LockMode.Semaphore,
        _ => LockMode.Exclusive,
    };

    private static unsafe StoreFinding Copy(in Native.Finding finding) => new()
    {
        Id = Native.Text(finding.id),
        Severity = (FindingSeverity)finding.severity,
        Server = Native.Text(finding.server),
        Message = Native.Text(finding.message),
        Format = Native.Text(finding.format),
        Arguments = Array.ConvertAll(new Span<nint>((void*)finding.args, (int)finding.n_args).ToArray(), Native.Text),
        Fix = Native.Text(finding.fix),
    };

    private static LockWaiter CopyWaiter(in Native.OwnerInfo waiter) => new()
    {
        Owner = Native.Text(waiter.owner),
        Host = Native.Text(waiter.host),
        ProcessId = waiter.pid,
        Mode = ToMode(waiter.mode),
        WaitingFor = TimeSpan.FromMilliseconds(waiter.waiting_ms),
    };

    private static LockHolder CopyHolder(in Native.OwnerInfo holder, LockHolderState state) => new()
    {
        Owner = Native.Text(holder.owner),
        Host = Native.Text(holder.host),
        ProcessId = holder.pid,
        State = state,
        HoldCount = holder.count,
        HasMaxHold = holder.hard_deadline_ms != 0,
        IsLongHold = holder.long_hold != 0,
        FencingToken = holder.token,
        HeldFor = holder.held_ms < 0 ? null : TimeSpan.FromMilliseconds(holder.held_ms),
        Lease = holder.lease_ms <= 0 ? null : TimeSpan.FromMilliseconds(holder.lease_ms),
        Remaining = holder.remaining_ms < 0 ? null : TimeSpan.FromMilliseconds(holder.remaining_ms),
        IsRevoked = holder.revoked != 0,
    };
}
