namespace Pawl.AspNetCore;

/// <summary>Changes pawl's error replies. Set it with <c>services.Configure&lt;LockReplyOptions&gt;(...)</c>.</summary>
public sealed class LockReplyOptions
{
    /// <summary>Writes the reply in the application's own format, in place of problem details.</summary>
    /// <remarks>
    /// It is called when a request does not get its lock, and for a lock exception that the application does not
    /// handle. The status and <c>Retry-After</c> are already set, and can be changed. To fall back to the standard
    /// problem details, call <see cref="LockProblem.ExecuteAsync"/>. Several requests can call the delegate at once.
    /// </remarks>
    public Func<HttpContext, LockProblem, Task>? OnRejected { get; set; }
}
