using System.Net;
using System.Text;
using System.Text.RegularExpressions;

namespace Pawl.AspNetCore.Dashboard;

/// <summary>
/// Finds locks by the text that the page shows for them. dashboard/search.c does the same for the standalone dashboard.
/// </summary>
internal sealed partial class LockSearch
{
    private const int MinSearchedDigits = 4;
    private const StringComparison IgnoreCase = StringComparison.OrdinalIgnoreCase;
    private static readonly char[] StraySpaces = [.. " \t\n\v\f\r\u00a0\u3000"];

    private readonly string text, withoutPrefix;

    private LockSearch(string query, string prefix)
    {
        (text, prefix) = (AsShown(Encoding.UTF8.GetBytes(query)), AsShown(Encoding.UTF8.GetBytes(prefix)));
        withoutPrefix = text.StartsWith(prefix, IgnoreCase) ? text[prefix.Length..] : text;
    }

    /// <summary>How a lock matches a search, from the best to the worst.</summary>
    public enum Match { ExactName, Name, Owner, None }

    /// <summary>Prepares a search of <paramref name="all"/>, whose keys begin with <paramref name="prefix"/>.</summary>
    public static LockSearch Prepare(string query, string prefix, LockList all)
    {
        var (literal, trimmed) = (new LockSearch(query, prefix), query.Trim(StraySpaces));
        // The spaces at the ends are stray, unless a name has them too.
        return trimmed == query || all.Any(info => literal.MatchName(AsShown(info.NameBytes)) != Match.None)
            ? literal
            : new(trimmed, prefix);
    }

    public Match MatchLock(LockInfo info)
    {
        var match = text.Length == 0 ? Match.Name : MatchName(AsShown(info.NameBytes));
        if (match == Match.None) // the API and pawl ls double each backslash
            match = MatchName(ToHalfWidth(Printable.EscapeName(info.NameBytes)));
        if (match != Match.None)
            return match;
        return info.Holders.Any(holder => MatchesOwner(holder.Owner, holder.Host, holder.ProcessId))
            || info.Waiters.Any(waiter => MatchesOwner(waiter.Owner, waiter.Host, waiter.ProcessId)) ? Match.Owner : Match.None;
    }

    private static string AsShown(byte[] bytes) => ToHalfWidth(Printable.EscapeName(bytes, doubleBackslashes: false));

    private static string AsShown(string text) => ToHalfWidth(Printable.Escape(text));

    /// <summary>Replaces the full-width forms that a Chinese keyboard types by ASCII.</summary>
    private static string ToHalfWidth(string text) => text.AsSpan().ContainsAnyInRange('！', '～')
        ? string.Concat(text.Select(each => each is >= '！' and <= '～' ? (char)(each - '！' + '!') : each))
        : text;

    private Match MatchName(string name) =>
        name.Equals(text, IgnoreCase) || name.Equals(withoutPrefix, IgnoreCase) ? Match.ExactName
        : name.Contains(text, IgnoreCase) || name.StartsWith(withoutPrefix, IgnoreCase) ? Match.Name
        : Match.None;

    /// <summary>
    /// Matches the text of ownerCell() in dashboard/static/dom.js. The digits of an owner are random, so a short search
    /// would find them by chance. The shown ones match only from their start, and the hidden ones only as a whole owner,
    /// such as one that was copied from a log.
    /// </summary>
    private bool MatchesOwner(string owner, string host, long processId)
    {
        var place = host.Length == 0 ? "" : $" {host} · {processId}";
        return AsShown(owner).Equals(text, IgnoreCase) || MatchesRunProcess(host, processId)
            || AsShown(Digits().Replace(owner, "") + place).Contains(text, IgnoreCase)
            || (text.Length >= MinSearchedDigits && AsShown(HiddenDigits().Replace(owner, "") + place).StartsWith(text, IgnoreCase));
    }

    /// <summary>A shell shows the pid of pawl run itself, but a child of that process holds the lock.</summary>
    private bool MatchesRunProcess(string host, long processId)
    {
        try
        {
            return OperatingSystem.IsLinux() && text.All(char.IsAsciiDigit) && host == Dns.GetHostName()
                && File.ReadAllText($"/proc/{processId}/stat").Split(' ') is [_, "(pawl)", _, var parent, ..] && parent == text;
        }
        catch (Exception error) when (error is IOException or UnauthorizedAccessException)
        {
            return false; // the process has exited, or is hidden
        }
    }

    // The page shows an owner's label, or else the first 8 of its 32 digits.
    [GeneratedRegex("^[0-9a-f]{32}:|(?<=^[0-9a-f]{8})[0-9a-f]{24}$")]
    private static partial Regex HiddenDigits();

    [GeneratedRegex("^[0-9a-f]{32}(:|$)")]
    private static partial Regex Digits();
}
