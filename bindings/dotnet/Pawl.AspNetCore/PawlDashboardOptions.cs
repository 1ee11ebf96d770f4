namespace Pawl.AspNetCore;

/// <summary>The settings of one dashboard.</summary>
public sealed class PawlDashboardOptions
{
    /// <summary>The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</summary>
    public string? Provider { get; set; }

    /// <summary>
    /// Shows only the locks that match this glob, such as <c>"lock:*"</c>, which makes a scan cheaper. It must not be
    /// empty. Default: <c>"*"</c>.
    /// </summary>
    public string Pattern { get; set; } = "*";
}
