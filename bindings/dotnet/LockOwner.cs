namespace Pawl;

/// <summary>The identity that holds a lock. The same owner can acquire it again. Immutable.</summary>
public sealed record LockOwner
{
    private static readonly AsyncLocal<Scope?> CurrentScope = new();
    private readonly string text;

    internal LockOwner(nint utf8) => text = Native.Text(utf8);

    /// <summary>The owner of the enclosing scope. If null, each acquire has a new owner.</summary>
    public static LockOwner? Current => CurrentScope.Value?.Owner;

    /// <summary>Creates a unique owner.</summary>
    /// <param name="label">For operators: up to 96 UTF-8 bytes without control characters.</param>
    /// <exception cref="LockUsageException">The label is invalid.</exception>
    public static LockOwner Create(string? label = null) =>
        CopyAndFree(Native.pawl_owner_new(label, out var owner), owner);

    /// <summary>Recreates an owner from its text, or from PAWL_OWNER in <c>pawl run</c>.</summary>
    /// <exception cref="LockUsageException">The text is invalid.</exception>
    public static LockOwner Parse(string text) =>
        CopyAndFree(Native.pawl_owner_parse(text, out var owner), owner);

    /// <summary>Makes a new owner <see cref="Current"/> until the result is disposed.</summary>
    /// <remarks>
    /// The scope flows across await and into child tasks, so those tasks do not exclude each other.
    /// A task that outlives the scope no longer has the owner.
    /// </remarks>
    /// <inheritdoc cref="Create"/>
    public static IDisposable BeginScope(string? label = null) => new Scope(Create(label));

    /// <summary>Makes an existing owner <see cref="Current"/> until the result is disposed.</summary>
    public static IDisposable BeginScope(LockOwner owner) => new Scope(owner);

    /// <summary>Hides the current owner from this block and from the tasks that it starts.</summary>
    public static IDisposable Suppress() => new Scope(null);

    /// <summary>Returns 32 hex digits, then ':' and the label if there is one.</summary>
    public override string ToString() => text;

    private static LockOwner CopyAndFree(int result, nint owner)
    {
        PawlException.Check(result);
        var copy = new LockOwner(Native.pawl_owner_text(owner));
        Native.pawl_owner_free(owner);
        return copy;
    }

    private sealed class Scope : IDisposable
    {
        private readonly Scope? outer = CurrentScope.Value;
        public volatile LockOwner? Owner;

        public Scope(LockOwner? owner)
        {
            Owner = owner;
            CurrentScope.Value = this;
        }

        public void Dispose()
        {
            Owner = null; // child tasks still refer to this scope
            if (CurrentScope.Value == this)
                CurrentScope.Value = outer;
        }
    }
}
