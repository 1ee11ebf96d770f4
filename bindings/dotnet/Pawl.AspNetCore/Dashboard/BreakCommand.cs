using System.Text;
using System.Text.Encodings.Web;
using System.Text.RegularExpressions;

namespace Pawl.AspNetCore.Dashboard;

/// <summary>
/// Builds the shell command and the C# statement that break a lock. The command works in any folder of this machine,
/// and contains no secret. dashboard/command.c does the same for the standalone dashboard.
/// </summary>
internal sealed partial class BreakCommand
{
    private readonly string before = "pawl", options, after = "";

    /// <param name="address">The store's complete address, or null if it must not be shown.</param>
    /// <param name="redactedAddress">The address without its secrets.</param>
    /// <param name="prefix">The prefix in effect, or "".</param>
    public BreakCommand(string? address, string redactedAddress, string prefix)
    {
        // The prefix is given even if it is empty, because the shell may have another.
        options = (address is null ? "" : Option("url", address)) + Option("prefix", prefix);
        // The pawl command exists only on Linux, and cannot reach the memory of this process.
        IsAvailable = OperatingSystem.IsLinux() && !redactedAddress.StartsWith("memory:", StringComparison.Ordinal);
        if (address is null)
        {
            Variables.Add("PAWL_URL");
            // Without the variable, pawl would use the store of the shell's own configuration.
            before = "PAWL_URL=${PAWL_URL:?} pawl";
        }
        Variables.AddRange(PasswordVariable().Matches(address ?? "").Select(match => match.Groups[1].Value));
        if (redactedAddress.StartsWith("postgres", StringComparison.Ordinal))
            Variables.AddRange(Environment.GetEnvironmentVariables().Keys.Cast<string>().Where(name => LibpqVariable().IsMatch(name)));
        if (RelativePath().IsMatch(address ?? redactedAddress))
            (before, after) = ($"(cd {ShellWord(Encoding.UTF8.GetBytes(Environment.CurrentDirectory))}; {before}", ")");
    }

    /// <summary>The environment variables that the shell must set first.</summary>
    public List<string> Variables { get; } = [];

    private bool IsAvailable { get; }

    /// <summary>Returns the C# statement for one holder, or "" if <see cref="ILockAdmin"/> cannot break the lock.</summary>
    public static string ToCode(LockInfo info, LockHolder holder, bool immediately) => info.IsForeign || info.RawName is not null ? ""
        : $"await lockAdmin.ForceReleaseAsync(\"{JavaScriptEncoder.UnsafeRelaxedJsonEscaping.Encode(info.Name)}\","
            + (holder.State == LockHolderState.Evicted ? " new() { Immediately = true });"
                : $" new() {{ FencingToken = {holder.FencingToken}{(immediately ? ", Immediately = true" : "")} }});");

    /// <summary>Returns the shell command for one holder, or "" if there is none.</summary>
    public string ToShell(LockInfo info, LockHolder holder, bool immediately)
    {
        // An argument ends at a NUL, so the command would break the lock with the shorter name.
        if (!IsAvailable || info.Name.Contains('\0', StringComparison.Ordinal))
            return "";
        var target = info.IsForeign ? "--now --foreign"
            : holder.State == LockHolderState.Evicted ? "--now"
            : immediately ? $"--token {holder.FencingToken} --now"
            : $"--token {holder.FencingToken}";
        return $"{before} break {target}{options}{(OptionOrAddress().IsMatch(info.Name) ? " --" : "")} {ShellWord(info.NameBytes)}{after}";
    }

    private static string Option(string name, string value) =>
        $" --{name}{(value.StartsWith('-') ? '=' : ' ')}{ShellWord(Encoding.UTF8.GetBytes(value))}";

    /// <summary>Quotes one argument, as shell_word() in cli/output/printable.c does.</summary>
    private static string ShellWord(byte[] word)
    {
        if (word is not ([] or [(byte)'=', ..]) && word.All(IsSafe))
            return Encoding.UTF8.GetString(word);
        return Printable.IsPrintable(word)
            ? $"'{Encoding.UTF8.GetString(word).Replace("'", @"'\''", StringComparison.Ordinal)}'"
            : $"$'{string.Concat(word.Select(each => IsSafe(each) ? $"{(char)each}" : $@"\x{each:x2}"))}'";

        static bool IsSafe(byte each) => char.IsAsciiLetterOrDigit((char)each) || "_-./:@%+=,"u8.Contains(each);
    }

    // A lock name that the pawl command accepts only after "--".
    [GeneratedRegex("^-|://|password=", RegexOptions.IgnoreCase | RegexOptions.CultureInvariant)]
    private static partial Regex OptionOrAddress();

    // A parameter of an address, such as ca_file or sslkey, whose value is not an absolute path.
    [GeneratedRegex("""(file|cert|certificate|key|crl) *= *['"]?[^/'" ]""", RegexOptions.IgnoreCase | RegexOptions.CultureInvariant)]
    private static partial Regex RelativePath();

    [GeneratedRegex(@"_env *= *(\w+)")]
    private static partial Regex PasswordVariable();

    // The variables by which libpq chooses the server and logs in.
    [GeneratedRegex("^PG(HOST|PORT|DATABASE|USER|PASS|SERVICE|SSL)")]
    private static partial Regex LibpqVariable();
}
