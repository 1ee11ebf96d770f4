namespace Pawl.Scopes;

/// <summary>An HTTP request, a scheduled run, a leader's term or a declared scope. Its transactions belong to all of its code.</summary>
internal sealed class WorkScope
{
    private static readonly AsyncLocal<WorkScope?> Ambient = new(change => AsyncFlow.OnScopeChanged(change.CurrentValue));

    private volatile bool hasEnded;

    private WorkScope(WorkScope? outer, bool isRequest)
    {
        while (outer is { hasEnded: true })
            outer = outer.Outer;
        (Outer, Request) = (outer, isRequest ? this : outer?.Request);
    }

    /// <summary>The caller's innermost scope. For a background task, it may have ended.</summary>
    /// <remarks>A request's scope is found through its lock set, because a second <c>AsyncLocal</c> would slow every request.</remarks>
    public static WorkScope? Current => Ambient.Value ?? LockSet.Current?.Work;

    /// <summary>The thread that starts the work, and then the work's task. Null if the scope was declared without its work.</summary>
    public object? Holder { get; set; }

    /// <summary>The scope's transactions, once it has had any. <see cref="End"/> disposes this object.</summary>
    public IDisposable? Transactions { get; set; }

    public bool HasEnded => hasEnded;
    public WorkScope? Outer { get; }
    public WorkScope? Request { get; }

    /// <summary>Begins a scope in the calling method, and in all code that it calls or starts.</summary>
    public static WorkScope Begin() => Ambient.Value = new(Current, isRequest: false);

    public static WorkScope CreateForRequest() => new(outer: null, isRequest: true);

    /// <summary>Call it before the set becomes the current one. Any set but that of a request leaves the caller in its scope.</summary>
    public static void OnEntering(LockSet locks) => Ambient.Value = locks.Work is null ? Current : null;

    public static async Task<T> RunAsync<T>(Func<Task<T>> work)
    {
        var scope = Begin();
        try
        {
            scope.Holder = new BlockingHolder();
            var running = work();
            scope.Holder = running;
            return await running.ConfigureAwait(false);
        }
        finally
        {
            scope.End();
        }
    }

    public bool IsWithin(WorkScope other) => this == other || Outer?.IsWithin(other) == true;

    public void End()
    {
        (hasEnded, Holder) = (true, Holder is null ? null : Task.CompletedTask);
        Transactions?.Dispose();
    }
}
