using System.Text;
using System.Text.RegularExpressions;

namespace Pawl.AspNetCore;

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
            match = MatchName(Printable.EscapeName(info.NameBytes));
        if (match != Match.None)
            return match;
        return info.Holders.Any(holder => MatchesOwner(holder.Owner, holder.Host, holder.ProcessId))
            || info.Waiters.Any(waiter => MatchesOwner(waiter.Owner, waiter.Host, waiter.ProcessId)) ? Match.Owner : Match.None;
    }

    private static string AsShown(byte[] bytes) => Printable.EscapeName(bytes, doubleBackslashes: false);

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
        return Printable.Escape(owner).Equals(text, IgnoreCase)
            || Printable.Escape(Digits().Replace(owner, "") + place).Contains(text, IgnoreCase)
            || (text.Length >= MinSearchedDigits && Printable.Escape(HiddenDigits().Replace(owner, "") + place).StartsWith(text, IgnoreCase));
    }

    // The page shows an owner's label, or else the first 8 of its 32 digits.
    [GeneratedRegex("^[0-9a-f]{32}:|(?<=^[0-9a-f]{8})[0-9a-f]{24}$")]
    private static partial Regex HiddenDigits();

    [GeneratedRegex("^[0-9a-f]{32}(:|$)")]
    private static partial Regex Digits();
}
