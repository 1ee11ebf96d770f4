// Checks the forms of re-entry on the runtime that test_dotnet_runtimes.py has chosen, and prints those that fail.
// Arguments: the timeout of a nested call in seconds, and the names of the forms (default: all).
using Microsoft.Extensions.Logging;
using Pawl;

ThreadPool.SetMinThreads(32, 32);
Stock.Long = TimeSpan.FromSeconds(int.Parse(args[0]));
using var locks = new LockProvider("memory://", logger: new ErrorLogger());
Console.WriteLine($".NET {Environment.Version.Major}, {((Delegate)CheckAsync).Method.MethodImplementationFlags}");
await Task.WhenAll((args.Length > 1 ? args[1..] : Forms.Names).Select(CheckAsync));

async Task CheckAsync(string name)
{
    if (await Forms.CheckAsync(locks, name) is { } failure)
        Console.WriteLine($"{name}: {failure}");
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
