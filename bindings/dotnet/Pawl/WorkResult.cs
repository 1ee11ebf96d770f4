using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>Checks the result type of work that runs under a lock.</summary>
/// <remarks>
/// <c>async ct => WorkAsync(ct)</c> lacks an await, but compiles without a warning. Its result is the unfinished task,
/// so the lock would be released while that task is still running.
/// </remarks>
internal static class WorkResult<T>
{
    // Nullable<ValueTask> is the result of a call such as service?.WorkAsync(ct).
    private static readonly bool IsAwaitable = IsAwaitableType(Nullable.GetUnderlyingType(typeof(T)) ?? typeof(T));

    /// <param name="fix">The sentence that tells the caller how to correct the call.</param>
    /// <exception cref="ArgumentException"><typeparamref name="T"/> is one of .NET's awaitable types.</exception>
    public static void ThrowIfAwaitable(string fix = "Await it inside the work, as in: async ct => await WorkAsync(ct).")
    {
        if (IsAwaitable)
            throw new ArgumentException($"The work's result is a task, which could continue without the lock. {fix}", "work");
    }

    private static bool IsAwaitableType(Type type)
    {
        Type[] structs =
        [
            typeof(ValueTask), typeof(ValueTask<>),
            typeof(ConfiguredTaskAwaitable), typeof(ConfiguredTaskAwaitable<>),
            typeof(ConfiguredValueTaskAwaitable), typeof(ConfiguredValueTaskAwaitable<>),
            typeof(YieldAwaitable),
        ];
        return type.IsAssignableTo(typeof(Task)) || structs.Contains(type.IsGenericType ? type.GetGenericTypeDefinition() : type);
    }
}
