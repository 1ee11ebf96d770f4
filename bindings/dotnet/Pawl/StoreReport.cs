namespace Pawl;

/// <summary>How serious a finding is, in increasing order.</summary>
public enum FindingSeverity
{
    /// <summary>The check passed.</summary>
    Ok,

    /// <summary>Worth knowing, but not a problem by itself.</summary>
    Info,

    /// <summary>The check could not be run.</summary>
    Skipped,

    /// <summary>A risk to safety or availability.</summary>
    Warning,

    /// <summary>Locks are unsafe, or do not work.</summary>
    Failure,
}

/// <summary>The result of one check of the store.</summary>
public sealed class StoreFinding
{
    /// <summary>The stable name of the check, such as "eviction".</summary>
    public required string Id { get; init; }

    /// <summary>How serious the finding is.</summary>
    public FindingSeverity Severity { get; init; }

    /// <summary>The address of the server concerned. Empty for the store as a whole.</summary>
    public string Server { get; init; } = "";

    /// <summary>What was observed, in English.</summary>
    public required string Message { get; init; }

    /// <summary>
    /// For translation: <see cref="Message"/> with <c>%s</c> in place of each of the <see cref="Arguments"/>.
    /// </summary>
    public string Format { get; init; } = "";

    /// <summary>The values for the <c>%s</c> placeholders of <see cref="Format"/>, in order.</summary>
    public IReadOnlyList<string> Arguments { get; init; } = [];

    /// <summary>How to fix the problem, in English. May be empty.</summary>
    public string Fix { get; init; } = "";

    /// <summary>One line with the severity, the server, the message and the fix.</summary>
    public override string ToString() =>
        $"{Severity}: {Message}{(Server == "" ? "" : $" [{Server}]")}{(Fix == "" ? "" : $" -> {Fix}")}";
}

/// <summary>The result of <see cref="ILockAdmin.DiagnoseAsync"/>. It contains no secrets.</summary>
public sealed class StoreReport
{
    /// <summary>The results of all checks, including those that passed.</summary>
    public IReadOnlyList<StoreFinding> Findings { get; init; } = [];

    /// <summary>The highest severity of the findings.</summary>
    public FindingSeverity Worst => Findings.Select(finding => finding.Severity).DefaultIfEmpty().Max();

    /// <summary>One line for each finding, the most serious first.</summary>
    public override string ToString() =>
        string.Join(Environment.NewLine, Findings.OrderByDescending(finding => finding.Severity));
}
