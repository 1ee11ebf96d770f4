namespace Pawl.AspNetCore.Dashboard;

/// <summary>Decides when the dashboard reads the store. dashboard/cache.c does the same for the standalone dashboard.</summary>
internal sealed class StoreCache
{
    // The pause after a scan is this many times as long as the scan. While scans take a steady time, they use less than
    // 5 % of the store's time.
    private const int PauseFactor = 20;
    private const int MaxKeys = 1_000_000;
    private const string ProbeName = "pawl-dashboard";
    private static readonly TimeSpan PauseStep = TimeSpan.FromSeconds(1), CheckInterval = TimeSpan.FromMinutes(1);
    // The time between two runs of the store checks, while one fails or counts a recovery down.
    private static readonly TimeSpan RecheckInterval = TimeSpan.FromSeconds(3);

    private readonly ILockAdmin admin;
    private readonly string pattern;
    private readonly TimeProvider clock;
    private readonly SharedScan<Snapshot<LockList>> locks;
    private readonly SharedScan<Snapshot<StoreReport>> report;

    private TimeSpan pause = TimeSpan.FromSeconds(7); // this initial value limits the first pause to 15 s
    private long changes; // how often an outage or a refusal has begun or ended
    private bool isDown;
    private long epochOfReport;

    public StoreCache(ILockAdmin admin, string pattern, TimeProvider clock)
    {
        (this.admin, this.pattern, this.clock) = (admin, pattern, clock);
        (locks, report) = (new(TrackOutagesAsync, clock), new(RefreshReportAsync, clock));
    }

    /// <summary>
    /// A number that changes with each outage or refusal. It counts new connections too, because a server can restart
    /// with other settings between two probes.
    /// </summary>
    private long Epoch => Interlocked.Read(ref changes) + ((admin as LockProvider)?.ConnectCount ?? 0);

    /// <summary>Why the store granted no locks at the last probe, or null if it could not tell.</summary>
    public IReadOnlyList<StoreFinding>? Refusals { get; private set; }

    public Task<Snapshot<LockList>> GetLocksAsync() => locks.GetAsync();

    public Task<Snapshot<StoreReport>> GetReportAsync() => report.GetAsync();

    public TimeSpan UntilNextScan(Snapshot<LockList> scan) => new[] { scan.Lifetime - scan.Age, locks.Remaining }.Max();

    private async Task<Snapshot<LockList>> TrackOutagesAsync(Snapshot<LockList>? previous)
    {
        Snapshot<LockList>? current = null;
        var refusalCount = Refusals?.Count;
        try
        {
            return current = await RefreshLocksAsync(previous);
        }
        finally
        {
            if (isDown != (current is null) || refusalCount != Refusals?.Count)
                Interlocked.Increment(ref changes);
            isDown = current is null;
        }
    }

    /// <summary>Probes the store, and scans it if the pause has ended or the last attempt has failed.</summary>
    /// <remarks>
    /// A stall must not lengthen the pause, or the page would freeze just when an operator needs it. So the probe waits
    /// for the end of a stall before the scan is timed. A stall can also begin during the scan, so the pause grows only
    /// step by step.
    /// </remarks>
    private async Task<Snapshot<LockList>> RefreshLocksAsync(Snapshot<LockList>? previous)
    {
        try
        {
            await admin.ListAsync(ProbeName);
        }
        catch (PawlException error) when (error.ResultName == "PAWL_ENOPERM")
        {
            // A store that denies the probe has replied.
        }
        try
        {
            Refusals = admin is LockProvider provider ? (await provider.FindRefusalsAsync()).Findings : null;
        }
        catch (PawlException)
        {
            Refusals = null; // the store checks show this error
        }
        if (previous is { IsDue: false })
            return previous;
        var started = clock.GetTimestamp();
        var list = await admin.ListAsync(pattern, new() { MaxKeys = MaxKeys, FindsTraces = true });
        var duration = clock.GetElapsedTime(started);
        pause = new[] { PauseFactor * duration, 2 * pause + PauseStep }.Min();
        return new(list, started, duration + pause, clock);
    }

    private async Task<Snapshot<StoreReport>> RefreshReportAsync(Snapshot<StoreReport>? previous)
    {
        if (previous is { IsDue: false } && epochOfReport == Epoch)
            return previous;
        var started = clock.GetTimestamp();
        var result = await admin.DiagnoseAsync(new() { ReadOnly = true });
        epochOfReport = Epoch;
        var hasTrouble = result.Findings.Any(finding => finding is { Severity: FindingSeverity.Failure } or { Id: "recovering" });
        return new(result, started, clock.GetElapsedTime(started) + (hasTrouble ? RecheckInterval : CheckInterval), clock);
    }
}

/// <summary>Data from the store. Its age and its lifetime count from the start of the read.</summary>
internal sealed record Snapshot<T>(T Value, long Started, TimeSpan Lifetime, TimeProvider Clock)
{
    public TimeSpan Age => Clock.GetElapsedTime(Started);

    public bool IsDue => Age >= Lifetime;
}
