namespace Pawl;

/// <summary>
/// A view of a multi-key lock whose <c>Name</c> and <c>FencingToken</c> are those of one chosen name, instead of the
/// first name. All other members forward to the whole lock.
/// </summary>
internal sealed class NamedHandle(ILockHandle whole, string name) : ILockHandle
{
    public ILockHandle Whole => whole;
    public string Name => name;
    public long FencingToken { get; } = whole.GetFencingToken(name);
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
