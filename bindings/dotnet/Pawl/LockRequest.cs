using System.Globalization;
using System.Text;

namespace Pawl;

/// <summary>
/// The names and options of a lock to acquire. Immutable and reusable. A string converts to it implicitly.
/// </summary>
public sealed record LockRequest
{
    /// <summary>Describes one lock, or several that are acquired together or not at all.</summary>
    /// <param name="names">
    /// 1 to 256 names of 1 to 512 UTF-8 bytes including the provider's prefix, without NUL and not starting with
    /// "pawl:". Duplicates count once.
    /// </param>
    /// <exception cref="LockUsageException">A name has a number with a minus sign that only some cultures use.</exception>
    public LockRequest(params string[] names) => NameArray = CopyNames(names);

    /// <summary>Describes names that were formatted with the given culture, whatever the current one is.</summary>
    internal LockRequest(string[] names, CultureInfo culture) => NameArray = CopyNames(names, culture);

    /// <summary>
    /// The lock names, with the same limits as in the constructor. To rename a request and keep its options, write
    /// <c>request with { Names = [name] }</c>.
    /// </summary>
    /// <exception cref="ArgumentException">The list or a name is null, or there are not 1 to 256 names.</exception>
    /// <exception cref="InvalidLockNameException">A name contains NUL.</exception>
    public IReadOnlyList<string> Names { get => NameArray.AsReadOnly(); init => NameArray = CopyNames(value); }

    /// <summary>Acquires as a reader: other readers may hold the lock, but no writer.</summary>
    public bool Shared { get; init; }

    /// <summary>Acquires one of this many permits of a semaphore: 1 to 10,000.</summary>
    public int? Limit
    {
        get;
        init => field = value is null or (>= 1 and <= Native.LIMIT_MAX) ? value
            : throw new ArgumentOutOfRangeException(
                nameof(Limit), $"Limit is {value}, but must be 1 to {Native.LIMIT_MAX}.");
    }

    /// <summary>Overrides <see cref="PawlOptions.Lease"/>.</summary>
    public TimeSpan? Lease { get; init => field = DurationRange.Lease.Check(value); }

    /// <summary>Overrides <see cref="PawlOptions.MaxHold"/>.</summary>
    public TimeSpan? MaxHold { get; init => field = DurationRange.MaxHold.Check(value); }

    /// <summary>The lock stays taken for this long after the grant, even if it is released: up to 30 days.</summary>
    /// <remarks>
    /// Use it to reject duplicate requests. It changes the default wait timeout to zero, because a duplicate that
    /// waited until the minimum hold time had passed would get the lock and run. It also outlasts a crash.
    /// </remarks>
    public TimeSpan? MinHold { get; init => field = DurationRange.MinHold.Check(value); }

    /// <summary>
    /// Whether the lease is renewed automatically. Default: true. With false, the lock ends when its lease expires.
    /// </summary>
    public bool Renew { get; init; } = true;

    /// <summary>
    /// Whether the lock takes part in re-entry along the call chain. Default: true. With false, this acquire waits even
    /// if the calling code already holds the lock, and nested calls and child tasks cannot re-enter the lock that it
    /// gets.
    /// </summary>
    public bool Reentrant { get; init; } = true;

    /// <summary>
    /// Whether an exclusive lock stays held until a <c>TransactionScope</c> or EF Core transaction that depends on it has
    /// ended, and whether its loss stops that commit. Default: true. Set it to false if the lock does not protect the
    /// transaction's data, as for a cache.
    /// </summary>
    public bool OutlastTransaction { get; init; } = true;

    /// <summary>The owner to acquire as. If that owner already holds the lock, the acquire re-enters it.</summary>
    public LockOwner? Owner { get; init; }

    /// <summary>
    /// A description that operators see with the lock: up to 96 UTF-8 bytes without control characters. Default: the
    /// current trace id. It is ignored if the acquire uses an existing owner.
    /// </summary>
    public string? Label { get; init; }

    internal string[] NameArray { get; init; }

    /// <summary>
    /// The wait timeout if the caller passes none: zero with a minimum hold time, so that a duplicate is rejected at
    /// once. Otherwise null, which selects the provider's default.
    /// </summary>
    internal TimeSpan? DefaultTimeout => MinHold > TimeSpan.Zero ? TimeSpan.Zero : null;

    internal LockMode Mode => Limit is not null ? LockMode.Semaphore : Shared ? LockMode.Shared : LockMode.Exclusive;

    internal bool AllowsReentry => Reentrant && Limit is null;

    internal bool ProtectsTransaction => OutlastTransaction && Mode == LockMode.Exclusive;

    private object Options => (Shared, Limit, Lease, MaxHold, MinHold, Renew, Reentrant, OutlastTransaction, Owner, Label);

    /// <summary>Describes an exclusive lock with the default options.</summary>
    public static implicit operator LockRequest(string name) => new([name]);

    /// <summary>Requests are equal if they have the same names, in any order, and the same options.</summary>
    public bool Equals(LockRequest? other) =>
        other is not null && Options.Equals(other.Options) && NameArray.ToHashSet().SetEquals(other.NameArray);

    /// <inheritdoc/>
    public override int GetHashCode() => HashCode.Combine(Options, NameArray.Min(StringComparer.Ordinal));

    /// <summary>Returns the names, separated by commas.</summary>
    public override string ToString() => string.Join(", ", NameArray);

    /// <summary>
    /// Throws if a lock name is null or contains NUL. libpawl checks all other rules for names, but it takes C strings,
    /// and would silently lock only the part before a NUL.
    /// </summary>
    internal static void CheckName(string name)
    {
        ArgumentNullException.ThrowIfNull(name);
        if (name.Contains('\0'))
            throw new InvalidLockNameException("A lock name must not contain NUL.");
    }

    /// <summary>Throws if two options conflict. Each option's own range is checked when it is set.</summary>
    internal void Validate()
    {
        DurationRange.CheckLeaseFits(Lease, MaxHold);
        if (Shared && Limit is not null)
            throw new ArgumentException("A request cannot be Shared and have a Limit.", "request");
    }

    private static string[] CopyNames(IReadOnlyList<string> names, CultureInfo? culture = null)
    {
        ArgumentNullException.ThrowIfNull(names);
        ArgumentOutOfRangeException.ThrowIfZero(names.Count);
        string[] copy = names.Count == 1 ? [names[0]] : [.. names.Distinct()];
        ArgumentOutOfRangeException.ThrowIfGreaterThan(copy.Length, Native.NAMES_MAX, nameof(names));
        foreach (var name in copy)
        {
            CheckName(name);
            if (!Ascii.IsValid(name))
                CheckMinusSign(name, culture ?? CultureInfo.CurrentCulture);
        }
        return copy;
    }

    /// <summary>
    /// Throws if a negative number was formatted with a minus sign other than '-', as in Swedish or Arabic. Replacing
    /// the sign would be unsafe, because instances of an earlier deployment may hold the lock under this name.
    /// </summary>
    private static void CheckMinusSign(string name, CultureInfo culture)
    {
        if (culture.NumberFormat.NegativeSign is var sign and not "-" && name.Split(sign).Skip(1).Any(rest => rest is [>= '0' and <= '9', ..]))
        {
            throw new LockUsageException($"Lock name '{Printable.Escape(name)}' has the minus sign of the culture '{culture.Name}', so"
                + " code with another culture would get another lock. Write the name as FormattableString.Invariant($\"...\").")
            {
                LockName = name,
            };
        }
    }
}
