using System.Globalization;
using System.Text.Json;
using System.Text.Json.Nodes;
using Microsoft.AspNetCore.WebUtilities;
using Pawl.Hosting;

namespace Pawl.AspNetCore.Dashboard;

/// <summary>
/// Serves the dashboard's JSON API, in the same format as the standalone dashboard (dashboard/api.c). The replies are
/// built from JSON nodes, so the application's serializer options cannot change them.
/// </summary>
internal sealed class DashboardApi(ILockAdmin admin, string pattern, TimeProvider clock, ILogger logger)
{
    private const int DefaultPageSize = 100, MaxPageSize = 10_000, MaxOffset = 1_000_000_000;
    private static readonly string[] Severities = ["ok", "info", "skipped", "warn", "fail"];

    // From the least to the most urgent. MinHold ranks lowest, because that holder has already released.
    private static readonly LockHolderState[] StatesByUrgency =
    [
        LockHolderState.MinHold, LockHolderState.Healthy, LockHolderState.FixedLease, LockHolderState.Foreign,
        LockHolderState.Ending, LockHolderState.Revoked, LockHolderState.InTransaction, LockHolderState.Evicted,
        LockHolderState.Late, LockHolderState.Corrupt, LockHolderState.NoExpiry,
    ];

    private readonly StoreCache cache = new(admin, pattern, clock);
    private readonly BreakCommand command = new((admin as LockProvider)?.AddressForCommands, admin.Address, PrefixOf(admin));

    private string? loggedDenial;

    private enum Urgency { MinHold, Leader, Held, Waiters, LongHold, Problem }

    public static Task SendProblemAsync(HttpContext http, int status, string message) =>
        SendAsync(http, status, new() { ["status"] = status, ["message"] = message });

    public Task SendLocksAsync(HttpContext http) => ServeAsync(http, cache.GetLocksAsync(), scan => scan.Value.Traces == StoreTraces.NoFolder
        ? StoreProblem("PAWL_EADDRESS", "The lock folder does not exist", "")
        : PageJson(scan, http.Request.Query));

    public Task SendReportAsync(HttpContext http) => ServeAsync(http, cache.GetReportAsync(), report => new()
    {
        ["worst"] = Severities[(int)report.Value.Worst],
        ["age_ms"] = Ms(report.Age),
        ["findings"] = new JsonArray([.. report.Value.Findings.Select(FindingJson)]),
    });

    private async Task ServeAsync<T>(HttpContext http, Task<T> read, Func<T, JsonObject> toJson)
    {
        JsonObject reply;
        try
        {
            reply = toJson(await read.WaitAsync(http.RequestAborted));
        }
        catch (BadHttpRequestException error)
        {
            reply = new() { ["status"] = error.StatusCode, ["message"] = Printable.Escape(error.Message) };
        }
        catch (PawlException error)
        {
            var code = error.ResultName;
            // Protected mode refuses every remote client, whichever permissions its user has.
            if (code == "PAWL_ENOPERM" && error.Message.Contains("protected mode", StringComparison.Ordinal))
                code = "PAWL_ECONNECT";
            if (code == "PAWL_ENOPERM" && Interlocked.Exchange(ref loggedDenial, error.Message) is null)
                logger.DashboardDenied(error.Message);
            // Separate the fixed error text, which the page can translate, from the variable detail after it.
            var parts = error.Message.Split(": ", 2);
            reply = StoreProblem(code, parts[0], parts[^1]);
        }
        await SendAsync(http, (int?)reply["status"] ?? StatusCodes.Status200OK, reply);
    }

    private JsonObject StoreProblem(string? code, string message, string detail) => new()
    {
        ["status"] = StatusCodes.Status503ServiceUnavailable,
        ["code"] = code,
        ["message"] = message,
        ["detail"] = detail,
        ["store"] = admin.Address,
        ["prefix"] = Printable.Escape(PrefixOf(admin)),
    };

    private static string PrefixOf(ILockAdmin admin) => admin is LockProvider { Prefix: { Length: > 0 } prefix }
        ? prefix
        : QueryHelpers.ParseQuery(admin.Address.Split('?', 2).ElementAtOrDefault(1)).GetValueOrDefault("prefix").ToString();

    private static Task SendAsync(HttpContext http, int status, JsonObject body) =>
        Results.Text(body.ToJsonString(), "application/json", statusCode: status).ExecuteAsync(http);

    private JsonObject PageJson(Snapshot<LockList> scan, IQueryCollection query)
    {
        var all = scan.Value;
        var (offset, limit) = (Count("offset", 0, MaxOffset), Count("limit", DefaultPageSize, MaxPageSize));
        var (minWaiters, exact) = (Count("contended", 0, 1), (string?)query["name"]);
        var search = LockSearch.Prepare(query["q"].ToString(), PrefixOf(admin), all);
        // The list is sorted by name, and orderby keeps that order among equals.
        var matches = (
            from info in all
            where info.WaiterCount >= minWaiters && (exact is null || NameOf(info) == exact)
            let match = search.MatchLock(info)
            where match != LockSearch.Match.None
            let worst = WorstHolder(info)
            let urgency = UrgencyOf(info, worst)
            orderby match, urgency descending, urgency == Urgency.Problem ? Rank(worst.State) : 0 descending, worst.HeldFor descending
            select info).ToList();
        return new()
        {
            ["store"] = admin.Address,
            ["prefix"] = Printable.Escape(PrefixOf(admin)),
            ["pattern"] = Printable.Escape(pattern),
            ["traces"] = ToKebabCase(all.Traces),
            ["break_variables"] = new JsonArray([.. command.Variables.Select(name => (JsonNode)name)]),
            ["age_ms"] = Ms(scan.Age),
            ["next_scan_ms"] = Ms(cache.UntilNextScan(scan)),
            ["truncated"] = all.IsTruncated,
            ["may_miss_shards"] = all.MayMissShards,
            ["n_unreadable"] = all.UnreadableCount,
            ["refusals"] = new JsonArray([.. (cache.Refusals ?? []).Select(FindingJson)]),
            ["totals"] = TotalsJson(all),
            ["matched"] = matches.Count,
            ["locks"] = new JsonArray([.. matches.Skip(offset).Take(limit).Select(LockJson)]),
        };

        int Count(string name, int fallback, int max) => !query.TryGetValue(name, out var text) ? fallback
            : int.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out var count) && count <= max ? count
            : throw new BadHttpRequestException($"{name} is '{text}'; expected 0 to {max}");
    }

    private static Urgency UrgencyOf(LockInfo info, LockHolder worst) => worst.State switch
    {
        _ when Rank(worst.State) > Rank(LockHolderState.Foreign) => Urgency.Problem,
        _ when info.Holders.Any(holder => holder.IsLongHold) => Urgency.LongHold,
        _ when IsHealthyLeader(worst) => Urgency.Leader,
        _ when info.WaiterCount > 0 => Urgency.Waiters,
        LockHolderState.MinHold => Urgency.MinHold,
        _ => Urgency.Held,
    };

    private static bool IsHealthyLeader(LockHolder holder) =>
        holder is { State: LockHolderState.Healthy, HasMaxHold: false } && holder.Owner.Split(':', 2) is [_, LeaderElection.Label];

    private static bool IsUnrenewed(LockHolder holder) => holder is { IsRevoked: true } or { State: LockHolderState.FixedLease or LockHolderState.Late };

    private static bool HasEnded(LockHolder holder) => holder.State == LockHolderState.MinHold;

    private static JsonObject TotalsJson(LockList all)
    {
        var ordinary = all.Where(info => !IsHealthyLeader(info.Holders[0])).ToList();
        var holds = from info in ordinary from holder in info.Holders where !HasEnded(holder) select (Info: (LockInfo?)info, Ms: Ms(holder.HeldFor));
        var longest = holds.Prepend((Info: null, Ms: 0L)).MaxBy(hold => hold.Ms);
        return new()
        {
            ["locks"] = all.Count,
            ["holders"] = all.Sum(info => info.HolderCount - info.Holders.Count(HasEnded)),
            ["waiters"] = all.Sum(info => info.WaiterCount),
            ["longest_hold_name"] = longest.Info is null ? "" : NameOf(longest.Info),
            ["longest_hold_ms"] = longest.Ms,
            ["longest_wait_ms"] = ordinary.SelectMany(info => info.Waiters).Select(waiter => Ms(waiter.WaitingFor)).Prepend(0).Max(),
        };
    }

    private JsonObject LockJson(LockInfo info) => new()
    {
        ["name"] = NameOf(info),
        ["state"] = ToKebabCase(WorstHolder(info).State),
        ["mode"] = ToKebabCase(info.Mode),
        ["limit"] = info.Limit ?? 0,
        ["n_holders"] = info.HolderCount,
        ["n_waiters"] = info.WaiterCount,
        ["holders"] = new JsonArray([.. info.Holders.Select(holder => HolderJson(info, holder))]),
        ["waiters"] = new JsonArray([.. info.Waiters.Select(WaiterJson)]),
    };

    private JsonObject HolderJson(LockInfo info, LockHolder holder) => new()
    {
        ["owner"] = Printable.Escape(holder.Owner),
        ["host"] = Printable.Escape(holder.Host),
        ["pid"] = holder.ProcessId,
        ["state"] = ToKebabCase(holder.State),
        ["revoked"] = holder.IsRevoked,
        ["long_hold"] = holder.IsLongHold,
        ["count"] = holder.HoldCount,
        ["token"] = holder.FencingToken,
        ["held_ms"] = Ms(holder.HeldFor),
        ["remaining_ms"] = Ms(holder.Remaining),
        ["lease_ms"] = Ms(holder.Lease ?? TimeSpan.Zero),
        ["break_command"] = command.ToShell(info, holder, immediately: false),
        ["break_now_command"] = IsUnrenewed(holder) ? command.ToShell(info, holder, immediately: true) : "",
        // The pawl command may not be installed beside the application, so the page shows C# code too.
        ["break_code"] = BreakCommand.ToCode(info, holder, immediately: false),
        ["break_now_code"] = IsUnrenewed(holder) ? BreakCommand.ToCode(info, holder, immediately: true) : "",
    };

    private static JsonObject WaiterJson(LockWaiter waiter) => new()
    {
        ["owner"] = Printable.Escape(waiter.Owner),
        ["host"] = Printable.Escape(waiter.Host),
        ["pid"] = waiter.ProcessId,
        ["mode"] = ToKebabCase(waiter.Mode),
        ["waiting_ms"] = Ms(waiter.WaitingFor),
    };

    private static JsonObject FindingJson(StoreFinding finding) => new()
    {
        ["severity"] = Severities[(int)finding.Severity],
        ["id"] = finding.Id,
        ["server"] = finding.Server,
        ["message"] = Printable.Escape(finding.Message),
        ["fix"] = finding.Fix,
        ["format"] = finding.Format,
        ["args"] = new JsonArray([.. finding.Arguments.Select(argument => (JsonNode)Printable.Escape(argument))]),
    };

    /// <summary>Returns the holder whose state most needs attention.</summary>
    private static LockHolder WorstHolder(LockInfo info) => info.Holders.MaxBy(holder => Rank(holder.State))!;

    /// <summary>Returns a higher number for a more urgent state. An unknown state counts as the most urgent.</summary>
    private static int Rank(LockHolderState state) => Array.IndexOf(StatesByUrgency, state) is >= 0 and var rank ? rank : int.MaxValue;

    private static string NameOf(LockInfo info) => Printable.EscapeName(info.NameBytes);

    private static long Ms(TimeSpan? duration) => (long)(duration?.TotalMilliseconds ?? -1);

    private static string ToKebabCase(Enum value) => JsonNamingPolicy.KebabCaseLower.ConvertName(value.ToString());
}
