using System.Collections;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;

namespace Pawl.Guards;

/// <summary>Replaces the lazy sequences in a work's result with arrays, while the lock is still held.</summary>
/// <remarks>
/// pawl cannot tell a projection of a finished list from a query. Refusing both would fail work that has committed, and
/// returning both would let the query run without the lock.
/// </remarks>
internal readonly struct LazySequences(LockRequest request, CancellationToken lost)
{
    // An endless sequence would otherwise fill the memory.
    private const int MaxLength = 1_000_000;

    /// <summary>Returns a value of the type <paramref name="declared"/>, which is lazy only where it must be.</summary>
    public object? Enumerate(object? value, Type declared) => value switch
    {
        _ when ResultKinds.OfValue(value) != ResultKind.Lazy => value,
        ITuple or IUnion => Rebuild(value),
        IEnumerable sequence when FindArrayType(sequence, declared) is { } type => ToArray(sequence, type),
        _ => value,
    };

    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "Without a constructor, the value is refused.")]
    private object Rebuild(object value)
    {
        var parts = ResultKinds.PartsOf(value);
        foreach (var constructor in value.GetType().GetConstructors())
        {
            var types = Array.ConvertAll(constructor.GetParameters(), parameter => parameter.ParameterType);
            if (types.Length == parts.Length
                && types.Zip(parts).All(pair => pair.Second is null || pair.First.IsInstanceOfType(pair.Second)))
            {
                return constructor.Invoke([.. parts.Zip(types, Enumerate)]);
            }
        }
        return value;
    }

    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "Nobody enumerates a trimmed interface.")]
    [UnconditionalSuppressMessage("AOT", "IL3050", Justification = "Without the array type, the value is refused.")]
    private static Type? FindArrayType(IEnumerable sequence, Type declared)
    {
        var element = sequence.GetType().GetInterfaces().Prepend(declared)
            .FirstOrDefault(type => type.IsGenericType && type.GetGenericTypeDefinition() == typeof(IEnumerable<>))
            ?.GenericTypeArguments[0] ?? typeof(object);
        // Enumerating items.Select(SaveAsync) would start tasks that nobody awaits under the lock.
        if (ResultKinds.Of(element) == ResultKind.Awaitable)
            return null;
        try
        {
            var type = Array.CreateInstance(element, 0).GetType();
            return type.IsAssignableTo(declared) ? type : null;
        }
        catch (NotSupportedException)
        {
            // Native AOT may have no code for an array of a struct that the application never puts into one.
            return null;
        }
    }

    private Array ToArray(IEnumerable sequence, Type type)
    {
        ArrayList elements = [];
        foreach (var element in sequence)
        {
            lost.ThrowIfCancellationRequested();
            if (elements.Count == MaxLength)
            {
                throw LockUsageException.For(request, "The work has ended, but its result is a lazy sequence of more than"
                    + " 1,000,000 elements, which may be endless. Call Take or ToList inside the work.");
            }
            elements.Add(element);
        }
        var array = Array.CreateInstanceFromArrayType(type, elements.Count);
        elements.CopyTo(array);
        return array;
    }
}
