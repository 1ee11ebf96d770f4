using System.Text;

namespace Pawl;

/// <summary>The identity that holds a lock. The same owner can acquire it again. Immutable.</summary>
/// <remarks>
/// Nested calls re-enter a lock without an explicit owner. Pass one in <see cref="LockRequest.Owner"/> if the second
/// acquire is not nested in the first, for example because it runs in an unrelated task or another process.
/// </remarks>
public sealed record LockOwner
{
    private readonly string text;

    internal LockOwner(string text) => this.text = text;

    /// <summary>
    /// The handle whose <c>Owner</c> property returned this object, if any. It lets pawl find its own handle behind a
    /// decorator's wrapper. Equality ignores it.
    /// </summary>
    internal LockHandle? Handle { get; init; }

    /// <summary>
    /// Creates a unique owner. This does not load the native library, so it also works in tests with a mock.
    /// </summary>
    /// <param name="label">
    /// A description that operators see with the lock: up to 96 UTF-8 bytes without control characters.
    /// </param>
    /// <exception cref="ArgumentException">The label is invalid.</exception>
    public static LockOwner Create(string? label = null)
    {
        if (string.IsNullOrEmpty(label))
            return new($"{Guid.NewGuid():N}");
        if (Encoding.UTF8.GetByteCount(label) > Native.LABEL_MAX || label.Any(char.IsControl))
        {
            throw new ArgumentException(
                $"A label must have at most {Native.LABEL_MAX} UTF-8 bytes and no control characters.", nameof(label));
        }
        return new($"{Guid.NewGuid():N}:{label}");
    }

    /// <summary>Recreates an owner from its text, or from the variable PAWL_OWNER that <c>pawl run</c> sets.</summary>
    /// <exception cref="LockUsageException">The text is invalid.</exception>
    public static LockOwner Parse(string text)
    {
        ArgumentNullException.ThrowIfNull(text);
        Result.Of(Native.pawl_owner_parse(text, out var owner)).ThrowIfFailed();
        var copy = new LockOwner(Native.Text(Native.pawl_owner_text(owner)));
        Native.pawl_owner_free(owner);
        return copy;
    }

    /// <summary>Owners are equal if they have the same text.</summary>
    public bool Equals(LockOwner? other) => text == other?.text;

    /// <inheritdoc/>
    public override int GetHashCode() => text.GetHashCode();

    /// <summary>Returns 32 hex digits, then ':' and the label if there is one.</summary>
    public override string ToString() => text;
}
