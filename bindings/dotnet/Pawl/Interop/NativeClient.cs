using System.Collections.Concurrent;
using System.Runtime.InteropServices;
using Microsoft.Extensions.Logging;

namespace Pawl.Interop;

/// <summary>A libpawl client and its dispatch thread.</summary>
/// <remarks>
/// <para>
/// The dispatch thread runs the completion callbacks of asynchronous libpawl calls. It never runs application code,
/// which could block it.
/// </para>
/// <para>
/// Callbacks that arrive on libpawl's own threads post their work to the dispatch thread. Those threads block the POSIX
/// signals that the .NET runtime needs. Any thread that they started, even indirectly through the thread pool, would
/// inherit the blocked signals.
/// </para>
/// </remarks>
internal sealed class NativeClient
{
    // The event id of a log line is this number plus the line's kind, so even a kind that a later libpawl adds has its own.
    private const int FirstEventId = 100;

    private static readonly TimeSpan CredentialsTimeout = TimeSpan.FromSeconds(30);

    private readonly ILogger logger;
    private readonly Func<CancellationToken, ValueTask<StoreCredentials>>? credentials;
    private readonly Func<NativeClient, string, string> getMaxHoldAdvice;
    private readonly Thread dispatcher;
    private readonly ConcurrentQueue<Action> posted = new();
    private readonly TaskCompletionSource closing = new();
    private readonly Lock wakeLock = new();

    // True while the dispatch loop runs, so that the client is open for Wake and Cork. Guarded by wakeLock.
    private bool canWake;

    private volatile Task lastReport = Task.CompletedTask;
    private GCHandle<NativeClient> self;

    public unsafe NativeClient(string url, PawlOptions options, ILogger logger, Func<NativeClient, string, string> getMaxHoldAdvice)
    {
        (this.logger, credentials, this.getMaxHoldAdvice) = (logger, options.Credentials, getMaxHoldAdvice);
        var native = new Native.ClientOptions
        {
            size = Native.Sizes,
            lease_ms = Native.ToMs(options.Lease),
            wait_ms = Native.ToMs(options.WaitTimeout, zero: Native.NO_WAIT),
            max_hold_ms = Native.ToMs(options.MaxHold),
            grace_ms = Native.ToMs(options.Grace, zero: Native.NO_GRACE),
            flags = Native.EAGER,
            log_level = logger.IsEnabled(LogLevel.Debug) ? Native.LOG_DEBUG
                : logger.IsEnabled(LogLevel.Information) ? Native.LOG_INFO : Native.LOG_WARN,
            log = &OnLog,
            credentials = credentials is null ? null : &OnCredentials,
            prefix = Marshal.StringToCoTaskMemUTF8(string.IsNullOrEmpty(options.Prefix) ? null : options.Prefix),
        };
        native.log_arg = native.credentials_arg = GCHandle<NativeClient>.ToIntPtr(self = new(this));
        try
        {
            Result.Of(Native.pawl_client_open(url, native, out var client)).ThrowIfFailed();
            Pointer = client;
        }
        catch
        {
            self.Dispose();
            throw;
        }
        finally
        {
            Marshal.FreeCoTaskMem(native.prefix);
        }
        dispatcher = new Thread(Dispatch) { Name = "pawl-dispatch", IsBackground = true };
        dispatcher.UnsafeStart();
    }

    public ClientPointer Pointer { get; }

    /// <summary>
    /// Closes the client, which fails all pending acquires. Locks that are still held are not released, but expire with
    /// their lease.
    /// </summary>
    public void Close()
    {
        closing.TrySetResult();
        Wake();
        dispatcher.Join();
        Task.WaitAny([lastReport], TimeSpan.FromSeconds(1));
    }

    /// <summary>Runs an action on the dispatch thread.</summary>
    public void Post(Action action)
    {
        posted.Enqueue(action);
        Wake();
    }

    /// <summary>
    /// Runs logging or metrics code on the thread pool, in the order of the calls. The application's loggers and metric
    /// listeners can block or throw, so they must not run on the dispatch thread.
    /// </summary>
    public void Report(Action report) =>
        Post(() => lastReport = lastReport.ContinueWith(_ => report(), TaskScheduler.Default));

    /// <summary>Returns null if the client is closed.</summary>
    public TransactionPointer? CreateTransaction()
    {
        try
        {
            var result = Result.Of(Native.pawl_transaction_new(Pointer, out var transaction));
            if (result.Code == Native.ECLOSED)
                return null;
            result.ThrowIfFailed(null);
            return transaction;
        }
        catch (ObjectDisposedException)
        {
            return null;
        }
    }

    /// <summary>While the client is corked, it collects new calls for a moment, to send them together.</summary>
    public void Cork(bool corked)
    {
        lock (wakeLock)
        {
            if (canWake)
                Native.pawl_client_cork(Pointer, corked ? 1 : 0);
        }
    }

    private void Wake()
    {
        lock (wakeLock)
        {
            if (canWake)
                Native.pawl_client_wake(Pointer);
        }
    }

    private void RunPosted()
    {
        while (posted.TryDequeue(out var action))
            action();
    }

    private void Dispatch()
    {
        lock (wakeLock)
            canWake = true;
        for (RunPosted(); !closing.Task.IsCompleted; RunPosted())
        {
            Native.pawl_client_dispatch(Pointer, Native.FOREVER);
            NativeCall.ResumeAwaiters(this);
        }
        lock (wakeLock)
            canWake = false;
        Pointer.Dispose();
        Pointer.Closed.Wait();
        RunPosted();
        self.Dispose();
    }

    private static NativeClient From(nint arg) => GCHandle<NativeClient>.FromIntPtr(arg).Target;

    [UnmanagedCallersOnly]
    private static void OnLog(nint arg, int nativeLevel, LogKind kind, nint text)
    {
        var (client, line) = (From(arg), Native.Text(text));
        var level = nativeLevel switch
        {
            // LockHandle logs these events itself, with the lock name as a structured field. Lower libpawl's line to
            // Debug, so that the event does not appear twice.
            _ when kind is LogKind.LockLost or LogKind.MaxHoldLost or LogKind.LeftToExpire => LogLevel.Debug,
            Native.LOG_ERROR => LogLevel.Error,
            Native.LOG_WARN => LogLevel.Warning,
            Native.LOG_INFO => LogLevel.Information,
            _ => LogLevel.Debug,
        };
        if (kind == LogKind.MaxHoldNear)
            line += $". {client.getMaxHoldAdvice(client, line)}";
        else if (kind == LogKind.LongHold)
            line += $", with {Log.LongHoldAdvice}";
        // Wait until the previous log entry is written. If the logger blocks, new lines then stay in libpawl's bounded
        // queue, instead of piling up here without a limit.
        Task.WaitAny(client.lastReport, client.closing.Task);
        client.Report(() => client.logger.Log(level, new EventId(FirstEventId + (int)kind, kind.ToString()), "{Line}", line));
    }

    [UnmanagedCallersOnly]
    private static void OnCredentials(nint arg, nint target)
    {
        var client = From(arg);
        var fetched = new TaskCompletionSource<StoreCredentials?>();
        client.Post(() => Task.Run(async () => fetched.SetResult(await client.FetchCredentialsAsync())));
        if (Task.WaitAny(fetched.Task, client.closing.Task) != 0 || fetched.Task.Result is not { } result)
            return;
        var validMs = result.ExpiresOn is { } end ? Math.Max(1, (long)(end - DateTimeOffset.UtcNow).TotalMilliseconds) : 0;
        Native.pawl_credentials_set(target, result.UserName, result.Password, validMs);
    }

    private async Task<StoreCredentials?> FetchCredentialsAsync()
    {
        using var timeout = new CancellationTokenSource(CredentialsTimeout);
        try
        {
            return await Task.Run(() => credentials!(timeout.Token).AsTask()).WaitAsync(timeout.Token);
        }
        catch (Exception error)
        {
            Report(() => logger.CredentialsFailed(error));
            return null;
        }
    }
}
