// Checks the forms of re-entry on the runtime that test_dotnet_runtimes.py has chosen, and prints those that fail.
// Arguments: the timeout of a nested call in seconds, the state of the async profiler (off, on or changing), and the
// names of the forms (default: all).
using System.Diagnostics.Tracing;
using Microsoft.Extensions.Logging;
using Pawl;

ThreadPool.SetMinThreads(64, 64);
Stock.Long = TimeSpan.FromSeconds(int.Parse(args[0]));
using var locks = new LockProvider("memory://", logger: new ErrorLogger());
using var profiler = args[1] == "off" ? null : new Profiler();
using var changing = args[1] == "changing" ? new Timer(_ => profiler!.Change(), null, 3, 3) : null;
Console.WriteLine($".NET {Environment.Version.Major}, {((Delegate)CheckAsync).Method.MethodImplementationFlags}");
// A WhenAll around a holder is no reason for its nested calls to wait. This one has a task that outlasts all forms.
Task[] checks = [.. (args.Length > 2 ? args[2..] : Forms.Names).Select(CheckAsync)];
await Task.WhenAll([.. checks, Task.WhenAll(checks).ContinueWith(_ => { })]);
if (profiler is { IsAttached: false })
    Console.WriteLine("profiler: the runtime has no such event source");

async Task CheckAsync(string name)
{
    if (await Forms.CheckAsync(locks, name) is { } failure)
        Console.WriteLine($"{name}: {failure}");
}

/// <summary>Enables the async profiler, which changes the types of new tasks. So does a trace of tasks.</summary>
sealed class Profiler : EventListener
{
    private EventSource? profiler, trace;
    private int changes;

    public bool IsAttached => profiler is not null;

    /// <summary>Goes on to the next of the four combinations of the two event sources.</summary>
    public void Change()
    {
        lock (this)
        {
            Switch(profiler, ++changes % 2 == 0);
            Switch(trace, changes % 4 >= 2);
        }
    }

    protected override void OnEventSourceCreated(EventSource source)
    {
        if (source.Name == "System.Runtime.CompilerServices.AsyncProfilerEventSource")
            Switch(profiler = source, isOn: true);
        else if (source.Name == "System.Threading.Tasks.TplEventSource")
            trace = source;
    }

    private void Switch(EventSource? source, bool isOn)
    {
        if (source is not null && isOn)
            EnableEvents(source, EventLevel.Informational, EventKeywords.All);
        else if (source is not null)
            DisableEvents(source);
    }
}

sealed class ErrorLogger : ILogger
{
    public IDisposable? BeginScope<T>(T state) where T : notnull => null;
    public bool IsEnabled(LogLevel level) => level >= LogLevel.Error;

    public void Log<T>(LogLevel level, EventId id, T state, Exception? error, Func<T, Exception?, string> format)
    {
        if (IsEnabled(level))
            Console.WriteLine($"log: {format(state, error)}");
    }
}
