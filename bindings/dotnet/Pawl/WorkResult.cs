using System.Collections;
using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using System.IO.Enumeration;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>Refuses a result that would do its work after the lock has been released.</summary>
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

    /// <summary>Checks the actual result, because an <c>IEnumerable</c> or an <c>object</c> can be finished or not.</summary>
    /// <exception cref="LockUsageException">The result, or a part of it, is awaitable, a query or an iterator.</exception>
    public static void ThrowIfDeferred(T result, LockRequest request)
    {
        var kind = Declared.IsSealed || result is null ? ResultKind.Finished : ResultKinds.Of(result.GetType());
        if (kind == ResultKind.Finished && result is ITuple or IUnion or IReadOnlyCollection<Task>)
            kind = ResultKinds.OfParts(result!);
        if (kind == ResultKind.Finished && !Declared.IsValueType && ResultKinds.WrapsQuery(result))
            kind = ResultKind.Lazy;
        if (kind != ResultKind.Finished)
            throw new LockUsageException(kind == ResultKind.Lazy ? LazyMessage : AwaitableMessage(AwaitFix)) { LockName = request.ToString() };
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

    /// <summary>Classifies the members of a tuple, a union or a collection of tasks. A task that has ended counts as finished.</summary>
    public static ResultKind OfParts(object result)
    {
        IEnumerable<object?> parts = result switch
        {
            ITuple tuple => Enumerable.Range(0, tuple.Length).Select(index => tuple[index]),
            IUnion union => [union.Value],
            _ => (IEnumerable<Task>)result,
        };
        return parts.Select(part => part switch
        {
            null or Task { IsCompleted: true } => ResultKind.Finished,
            ITuple or IUnion or IReadOnlyCollection<Task> => OfParts(part),
            _ => Of(part.GetType()),
        }).FirstOrDefault(kind => kind != ResultKind.Finished);
    }

    /// <summary>Returns whether an HTTP result, such as <c>Results.Ok(query)</c>, or an anonymous object contains a query.</summary>
    /// <remarks>Other iterators are accepted there, because they usually project a finished list into a reply.</remarks>
    public static bool WrapsQuery(object? result) => result is not null && Array.Exists(Contents.GetOrAdd(result.GetType(), FindContents),
        property => property.GetValue(result) is var value && (value is IQueryable and not EnumerableQuery || WrapsQuery(value)));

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
