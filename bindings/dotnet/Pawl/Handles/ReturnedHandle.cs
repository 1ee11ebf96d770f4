namespace Pawl.Handles;

/// <summary>
/// A handle as the application gets it. pawl itself refers to the <see cref="LockHandle"/> behind it, so the garbage
/// collector can tell when the application has dropped this object.
/// </summary>
internal class ReturnedHandle(ILockHandle whole) : ILockHandle
{
    /// <summary>An object that lives as long as this one.</summary>
    public object? Watch { get; set; }

    public ILockHandle Whole => whole;
    public virtual string Name => whole.Name;
    public virtual long FencingToken => whole.FencingToken;
    public CancellationToken LostToken => whole.LostToken;
    public bool IsHeld => whole.IsHeld;
    public TimeSpan Remaining => whole.Remaining;
    public LockOwner Owner => whole.Owner;
    public int HoldCount => whole.HoldCount;
    public TimeSpan Lease => whole.Lease;

    public long GetFencingToken(string name) => whole.GetFencingToken(name);
    public void ThrowIfLost() => whole.ThrowIfLost();
    public Task ExtendAsync(TimeSpan lease) => whole.ExtendAsync(lease);
    public void Dispose() => whole.Dispose();
    public ValueTask DisposeAsync() => whole.DisposeAsync();
}

/// <summary>A view of a multi-key lock with the name and the fencing token of one chosen name, instead of the first.</summary>
internal sealed class NamedHandle(ILockHandle whole, string name) : ReturnedHandle(whole)
{
    public override string Name => name;
    public override long FencingToken { get; } = whole.GetFencingToken(name);
}
