namespace Pawl;

/// <summary>The holds that outlast the method that acquired them, as an endpoint's lock lasts for its request.</summary>
/// <remarks>
/// A hold joins only the flow of the method that awaited it, so that method's callers would wait for their own lock.
/// A scope begins further out, and lets all code inside it re-enter, one task at a time.
/// </remarks>
internal sealed class HoldScope
{
    private static readonly AsyncLocal<HoldScope?> Current = new();

    private volatile Hold[] holds = [];

    /// <summary>The holds of the caller's scope, newest first. Some may have ended.</summary>
    public static Hold[] CurrentHolds => Current.Value?.holds ?? [];

    /// <summary>Makes this the scope of the caller's flow.</summary>
    public void Begin() => Current.Value = this;

    /// <summary>Adds a lock that the caller has just acquired, and gives the caller the first turn in it.</summary>
    /// <remarks>
    /// Outer code may have started a task that runs beside the caller. That task must not re-enter while the caller
    /// works, so the caller counts as a re-entry itself.
    /// </remarks>
    /// <returns>The hold to end when the caller's work is done, or null if the lock cannot be re-entered.</returns>
    public Hold? Add(ILockHandle handle)
    {
        if (handle is not LockHandle { Hold: { } hold } own)
            return null;
        hold.Gate.Wait(); // does not block: no other task knows the hold yet
        var turn = new Hold(own, parent: hold);
        turn.JoinFlow();
        holds = [hold, .. holds];
        return turn;
    }
}
