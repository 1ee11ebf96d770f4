using System.Collections.Concurrent;
using System.Diagnostics;
using System.Net;
using System.Net.Sockets;
using System.Runtime.CompilerServices;
using System.Text;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

// Some tests starve the thread pool, count threads, or listen to the process-wide meter.
[assembly: Xunit.v3.Parallelization(Mode = Xunit.Sdk.ParallelMode.None)]

static class Support
{
    /// <summary>For a wait that must succeed, however loaded the machine is.</summary>
    public static readonly TimeSpan Long = Seconds(60);

    /// <summary>For a wait that must time out.</summary>
    public static readonly TimeSpan Short = Seconds(0.2);

    public static TimeSpan Seconds(double value) => TimeSpan.FromSeconds(value);

    public static string NewMemoryUrl() => $"memory://{Guid.NewGuid()}";

    public static LockProvider Connect(string url, ILogger? logger = null) => new(url, new() { WaitTimeout = Long }, logger);

    public static async Task Eventually(Func<Task<bool>> condition, [CallerArgumentExpression(nameof(condition))] string text = "")
    {
        for (var clock = Stopwatch.StartNew(); !await condition(); await Task.Delay(10))
            Assert.True(clock.Elapsed < Long, $"never true: {text}");
    }

    public static Task Eventually(Func<bool> condition, [CallerArgumentExpression(nameof(condition))] string text = "") =>
        Eventually(() => Task.FromResult(condition()), text);

    public static Task Canceled(CancellationToken token) => Eventually(() => token.IsCancellationRequested);

    public static Task<T> Fails<T>(Func<PendingLock<ILockHandle>> acquire) where T : Exception =>
        Assert.ThrowsAnyAsync<T>(async () => await acquire());

    public static Task Queued(this ILockAdmin locks, string name, int waiters) =>
        Eventually(async () => (await locks.InspectAsync(name))?.WaiterCount == waiters);

    public static async Task<bool> CanEnter(this ILockProvider locks, LockRequest request, TimeSpan timeout = default)
    {
        await using var handle = await locks.TryAcquireAsync(request, timeout);
        return handle is not null;
    }

    public static Task HoldAsync(this IScopedLocks locks, LockRequest request, TimeSpan? timeout = null) =>
        locks.RunAndHoldAsync(request, _ => Task.CompletedTask, timeout);

    extension(IServiceScope scope)
    {
        /// <summary>Also binds the locks to the scope.</summary>
        public IScopedLocks Locks
        {
            get
            {
                var locks = scope.ServiceProvider.GetRequiredService<IScopedLocks>();
                locks.BindToScope();
                return locks;
            }
        }
    }

    extension(HttpContext http)
    {
        public IScopedLocks Locks => http.RequestServices.GetRequiredService<IScopedLocks>();
    }
}

/// <summary>Records how many tasks were inside a critical section at once.</summary>
sealed class Section
{
    private int inside, peak;

    public int Peak => peak;

    public async Task PassAsync(Task? until = null)
    {
        lock (this)
            peak = Math.Max(peak, ++inside);
        await (until ?? Task.Delay(5));
        lock (this)
            inside--;
    }
}

/// <summary>A private Redis server on a free port.</summary>
sealed class RedisServer : IDisposable
{
    private readonly Socket reservation = new(AddressFamily.InterNetwork, SocketType.Stream, ProtocolType.Tcp);
    private readonly DirectoryInfo folder;
    private readonly Process process;

    public RedisServer()
    {
        var program = Environment.GetEnvironmentVariable("PAWL_REDIS_SERVER");
        Assert.SkipWhen(program is null && OperatingSystem.IsWindows(), "Set PAWL_REDIS_SERVER to a port of Redis 7, such as memurai.exe.");
        reservation.Bind(new IPEndPoint(IPAddress.Loopback, 0));
        EndPoint = (IPEndPoint)reservation.LocalEndPoint!;
        if (!OperatingSystem.IsLinux()) // Only Linux lets the server listen while the port stays reserved.
            reservation.Dispose();
        folder = Directory.CreateTempSubdirectory("pawl-test-");
        process = Process.Start(program ?? "redis-server",
            ["--bind", "127.0.0.1", "--port", $"{EndPoint.Port}", "--dir", folder.FullName, "--save", "", "--logfile", "log"]);
        Assert.True(SpinWait.SpinUntil(Accepts, Long), "Redis did not start");
    }

    public IPEndPoint EndPoint { get; }
    public string Url => $"redis://{EndPoint}";

    /// <summary>Sends an inline command, and returns the first line of the reply.</summary>
    public string? Send(string command)
    {
        using var socket = new Socket(AddressFamily.InterNetwork, SocketType.Stream, ProtocolType.Tcp);
        socket.Connect(EndPoint);
        socket.Send(Encoding.UTF8.GetBytes(command + "\r\n"));
        return new StreamReader(new NetworkStream(socket)).ReadLine();
    }

    public void Kill()
    {
        process.Kill();
        process.WaitForExit();
    }

    public void Dispose()
    {
        Kill();
        reservation.Dispose();
        folder.Delete(recursive: true);
    }

    private bool Accepts()
    {
        try
        {
            return Send("PING") == "+PONG";
        }
        catch (SocketException)
        {
            return false;
        }
    }
}

sealed record LogEntry(LogLevel Level, string? Event, string Text, object? LockName, Exception? Error);

sealed class RecordingLogger : ILoggerProvider, ILogger
{
    public ConcurrentQueue<LogEntry> Entries { get; } = new();
    public LogLevel Level { get; set; } = LogLevel.Warning;

    public IEnumerable<LogEntry> Named(string name) => Entries.Where(entry => entry.Event == name);

    ILogger ILoggerProvider.CreateLogger(string category) => this;
    IDisposable? ILogger.BeginScope<T>(T state) => null;
    bool ILogger.IsEnabled(LogLevel level) => level >= Level;
    void IDisposable.Dispose() { }

    void ILogger.Log<T>(LogLevel level, EventId id, T state, Exception? error, Func<T, Exception?, string> format)
    {
        var fields = state as IEnumerable<KeyValuePair<string, object?>> ?? [];
        Entries.Enqueue(new(level, id.Name, format(state, error), fields.FirstOrDefault(field => field.Key == "LockName").Value, error));
    }
}
