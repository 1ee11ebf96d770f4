namespace Pawl.AspNetCore;

/// <summary>The settings of one health check.</summary>
public sealed class PawlHealthCheckOptions
{
    /// <summary>The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</summary>
    public string? Provider { get; set; }

    /// <summary>
    /// The lock to try. It must not be empty, and the store's permissions must allow it. Default:
    /// <c>"pawl-health-check"</c>.
    /// </summary>
    public string LockName { get; set; } = "pawl-health-check";
}
