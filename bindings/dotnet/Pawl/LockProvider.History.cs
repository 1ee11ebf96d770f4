using System.Security.Cryptography;
using System.Text;

namespace Pawl;

// Lets Pawl.Scheduling find out whether the store may have lost writes.
public sealed partial class LockProvider
{
    private const uint DiagnoseHistory = 4;

    /// <summary>
    /// Returns a short text that changes whenever the store may have lost its latest writes, as in a failover or a
    /// restore. Returns null if the store cannot tell.
    /// </summary>
    /// <remarks>The native call blocks, so it gets its own thread: many jobs may call it at once.</remarks>
    internal Task<string?> ReadHistoryAsync(CancellationToken cancellationToken) =>
        Task.Factory.StartNew(ReadHistory, cancellationToken, TaskCreationOptions.LongRunning, TaskScheduler.Default)
            .WaitAsync(cancellationToken);

    private unsafe string? ReadHistory()
    {
        Result.Of(Native.pawl_diagnose(Client.Pointer, DiagnoseHistory, out var report)).ThrowIfFailed();
        var findings = new StoreFinding[report->n_findings];
        for (var i = 0; i < findings.Length; i++)
            findings[i] = Copy(*report->findings[i]);
        Native.pawl_report_free(report);
        var servers = Array.FindAll(findings, finding => finding.Id == "history");
        if (servers is [] || findings.Any(finding => finding is { Severity: FindingSeverity.Failure } or { Id: "history", Severity: not FindingSeverity.Ok }))
            return null;
        var text = string.Join('\n', servers.Select(server => server.Message).Order(StringComparer.Ordinal));
        return Convert.ToHexString(SHA256.HashData(Encoding.UTF8.GetBytes(text)), 0, 8);
    }
}
