using System.Collections;
using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using System.IO.Enumeration;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl.Guards;

/// <summary>Finishes or refuses a result that would do its work after the lock has been released.</summary>
/// <remarks>
/// <c>async ct => WorkAsync(ct)</c> lacks an await, but compiles without a warning. Its result is the unfinished task.
/// A query or an iterator runs only when the caller enumerates it.
/// </remarks>
internal static class WorkResult<T>
{
    private const string AwaitFix = "Await it inside the work, as in: async ct => await WorkAsync(ct).";
    private const string LazyMessage = "The work's result is a query or an iterator, which would run after the lock's release."
        + " Call ToList or ToListAsync inside the work, or use IScopedLocks, which holds the lock until the request ends.";

    // Nullable<ValueTask> is the result of a call such as service?.WorkAsync(ct).
    private static readonly Type Declared = Nullable.GetUnderlyingType(typeof(T)) ?? typeof(T);
    private static readonly ResultKind DeclaredKind = ResultKinds.Of(Declared);

    /// <param name="fix">The sentence that tells the caller how to correct the call.</param>
    /// <exception cref="ArgumentException"><typeparamref name="T"/> is one of .NET's awaitable types.</exception>
    public static void ThrowIfAwaitable(string fix = AwaitFix)
    {
        if (DeclaredKind == ResultKind.Awaitable)
            throw new ArgumentException(AwaitableMessage(fix), "work");
    }

    /// <exception cref="ArgumentException"><typeparamref name="T"/> is awaitable, a query or an iterator.</exception>
    public static void ThrowIfDeferred()
    {
        ThrowIfAwaitable();
        if (DeclaredKind == ResultKind.Lazy)
            throw new ArgumentException(LazyMessage, "work");
    }

    /// <summary>
    /// Returns the result with its lazy sequences enumerated. Call it under the lock. It looks at the actual value,
    /// because an <c>IEnumerable</c> or an <c>object</c> can be finished or not.
    /// </summary>
    /// <exception cref="LockUsageException">A part of the result is awaitable, or must stay lazy.</exception>
    public static T Finish(T result, LockRequest request, CancellationToken lost)
    {
        if (Declared.IsValueType && result is not (ITuple or IUnion or IReadOnlyCollection<Task>))
            return result;
        var kind = ResultKinds.OfValue(result);
        if (kind == ResultKind.Lazy)
        {
            result = (T)new LazySequences(request, lost).Enumerate(result, typeof(T))!;
            kind = ResultKinds.OfValue(result);
        }
        return kind == ResultKind.Finished ? result
            : throw LockUsageException.For(request, kind == ResultKind.Lazy ? LazyMessage : AwaitableMessage(AwaitFix));
    }

    private static string AwaitableMessage(string fix) => $"The work's result is a task, which could continue without the lock. {fix}";
}

internal enum ResultKind { Finished, Awaitable, Lazy }

/// <summary>Classifies the types of results. A type that pawl does not know counts as finished.</summary>
internal static class ResultKinds
{
    private static readonly ConcurrentDictionary<Type, ResultKind> Known = new();
    private static readonly ConcurrentDictionary<Type, PropertyInfo[]> Contents = new();

    public static ResultKind Of(Type type) => Known.GetOrAdd(type, Classify);

    /// <summary>Classifies a value together with its parts. A part that is an ended task counts as finished.</summary>
    public static ResultKind OfValue(object? value) =>
        value is null ? ResultKind.Finished
        : Of(value.GetType()) is var kind and not ResultKind.Finished ? kind
        : WrapsQuery(value) ? ResultKind.Lazy
        : PartsOf(value).Where(part => part is not Task { IsCompleted: true }).Select(OfValue)
            .FirstOrDefault(each => each != ResultKind.Finished);

    /// <summary>Returns the members of a tuple, a union or a collection of tasks. Other values have none.</summary>
    public static object?[] PartsOf(object value) => value switch
    {
        ITuple tuple => [.. Enumerable.Range(0, tuple.Length).Select(index => tuple[index])],
        IUnion union => [union.Value],
        IReadOnlyCollection<Task> tasks => [.. tasks],
        _ => [],
    };

    /// <summary>Returns whether an HTTP result, such as <c>Results.Ok(query)</c>, or an anonymous object contains a query.</summary>
    /// <remarks>Other iterators are accepted there, because they usually project a finished list into a reply.</remarks>
    private static bool WrapsQuery(object value) =>
        Contents.GetOrAdd(value.GetType(), FindContents) is [_, ..] properties
        && properties.Select(property => property.GetValue(value)).Any(HasQuery);

    private static bool HasQuery(object? value) => value is IQueryable and not EnumerableQuery
        || (value is not null && (WrapsQuery(value) || Array.Exists(PartsOf(value), HasQuery)));

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = "Nobody serializes a trimmed property.")]
    private static PropertyInfo[] FindContents(Type type) =>
        type.Name.StartsWith("<>f__AnonymousType", StringComparison.Ordinal) ? type.GetProperties()
        : type.Namespace is "Microsoft.AspNetCore.Mvc" or "Microsoft.AspNetCore.Http.HttpResults"
            ? Array.FindAll(type.GetProperties(), property => property.Name is "Value" or "Result")
            : [];

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = "Nobody enumerates a result through a trimmed interface.")]
    private static ResultKind Classify(Type type)
    {
        var definitions = type.GetInterfaces().Append(type).Select(each => each.IsGenericType ? each.GetGenericTypeDefinition() : each).ToHashSet();
        bool Is(params Type[] candidates) => definitions.Overlaps(candidates);

        if (type.IsAssignableTo(typeof(Task)) || Is(typeof(ValueTask), typeof(ValueTask<>), typeof(YieldAwaitable),
            typeof(ConfiguredTaskAwaitable), typeof(ConfiguredTaskAwaitable<>),
            typeof(ConfiguredValueTaskAwaitable), typeof(ConfiguredValueTaskAwaitable<>)))
        {
            return ResultKind.Awaitable;
        }
        if (Is(typeof(ICollection), typeof(ICollection<>), typeof(IReadOnlyCollection<>), typeof(ILookup<,>), typeof(IGrouping<,>)))
            return ResultKind.Finished;
        var isLazy = (Is(typeof(IEnumerable)) && type.Namespace?.StartsWith("System.Linq", StringComparison.Ordinal) == true)
            // An enumerator that is a struct, as of JsonElement.EnumerateArray, walks over data that is already complete.
            || (Is(typeof(IEnumerator<>)) && !type.IsValueType)
            || Is(typeof(IQueryable), typeof(FileSystemEnumerable<>),
                typeof(IAsyncEnumerable<>), typeof(IAsyncEnumerator<>), typeof(ConfiguredCancelableAsyncEnumerable<>));
        return isLazy ? ResultKind.Lazy : ResultKind.Finished;
    }
}
