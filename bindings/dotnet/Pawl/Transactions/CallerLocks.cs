namespace Pawl.Transactions;

/// <summary>The locks under which the calling code runs. An instance is the immutable value of an <c>AsyncLocal</c>.</summary>
/// <remarks>
/// A method's own locks are those that it has acquired or inherited. In <c>await using var held = await LockOrderAsync(id);</c>
/// it has done neither, because an <c>AsyncLocal</c> ends with the async helper. But a thread goes from that helper directly to
/// its caller: at the first await, and usually at the end. So whatever code a thread runs next gets a copy of the locks.
/// <para>
/// This is the only inference about transactions. Most copies land in unrelated code, so a copy counts only once the
/// handle is disposed by code that has the copy, and then only adds a transaction that keeps the lock.
/// </para>
/// </remarks>
internal sealed class CallerLocks
{
    // A loop that starts jobs gets a copy from each, and passes all of them on. These limits keep its cost constant.
    private const int MaxCopies = 24, MaxDepth = 12;

    private static readonly CallerLocks Empty = new(null, []);
    private static readonly AsyncLocal<CallerLocks?> Ambient = new(OnChanged);

    private readonly Link? own;
    private readonly LockUse[] copies;

    private CallerLocks(Link? own, LockUse[] copies) => (this.own, this.copies) = (own, copies);

    /// <summary>False if the caller certainly runs under no lock that it has acquired, inherited or received.</summary>
    public static bool Any => Ambient.Value is { } current && (SkipEnded(current.own) is not null || Array.Exists(current.copies, copy => !copy.HasEnded));

    /// <summary>The caller's own locks, innermost first.</summary>
    public static IEnumerable<LockHandle> Own
    {
        get
        {
            for (var link = SkipEnded(Ambient.Value?.own); link is not null; link = link.Next)
            {
                if (link.Use.Handle is { } handle)
                    yield return handle;
            }
        }
    }

    /// <summary>The copies that the caller is proven to have got together with the handle.</summary>
    public static IEnumerable<LockHandle> Received(Func<LockHandle, bool> filter) =>
        from copy in Ambient.Value?.copies ?? []
        let handle = copy.Handle
        where handle is not null && filter(handle) && HandleHolder.HasReceived(handle, () => Find(copy) == copy)
        select handle;

    /// <summary>Makes the calling method, and the code that it calls or starts, run under the lock.</summary>
    public static void Add(LockUse? use)
    {
        if (use is not null && (Ambient.Value ?? Empty) is var current && current.own?.Use != use)
            Ambient.Value = new(new(use, SkipEnded(current.own)), current.copies);
    }

    /// <summary>Returns the caller's use of the same handle, or null if that has come from elsewhere.</summary>
    public static LockUse? Find(LockUse any) => Ambient.Value?.Find(any, int.MaxValue);

    /// <summary>Returns the locks whose loss must stop the caller's writes. A lock can be listed more than once.</summary>
    public static IEnumerable<LockHandle> ReliedOn(LockSet? scope) => Ambient.Value is null && scope?.LocksWithRequest is null or [] ? []
        : Own.Concat(Received(handle => handle.FindFailure() is not null))
            .Concat(scope?.LocksWithRequest.Select(held => held.Frame?.Handle).OfType<LockHandle>().Where(handle => handle.Request.ProtectsTransaction) ?? []);

    /// <summary>Records a statement, a change or a begin under all locks of the caller.</summary>
    public static void Record(TransactionLocks? transaction, Access access)
    {
        if (Ambient.Value is not { } current)
            return;
        var innermost = SkipEnded(current.own);
        // Stop at a link that has passed the same event on before, so that the cost does not grow with the held locks.
        for (var link = innermost; link is not null && (link.TryRecord(transaction, access) || link == innermost); link = link.Next)
        {
            link.Use.Record(transaction, access, link == innermost ? null : innermost!.Use);
            if (link.Use.Handle is { } handle)
                transaction?.Watch(handle);
        }
        foreach (var copy in current.copies)
        {
            if (!copy.HasEnded)
                copy.Record(transaction, access, innermost: null);
        }
        if (transaction is not null)
            ScopeTransactions.Add(transaction);
    }

    private static Link? SkipEnded(Link? link)
    {
        while (link is { Use.HasEnded: true })
            link = link.Outer;
        return link;
    }

    // .NET calls this after it has changed the thread's context, so a new value goes to the code that the thread runs next.
    private static void OnChanged(AsyncLocalValueChangedArgs<CallerLocks?> change)
    {
        if (!change.ThreadContextChanged || change.PreviousValue is not { } left || !EfListener.IsEfInUse)
            return;
        var entered = change.CurrentValue ?? Empty;
        List<LockUse>? added = null;
        var link = left.own;
        for (var i = 0; i < MaxCopies && link is not null && link != entered.own; i++, link = link.Outer)
            Copy(link.Use);
        foreach (var copy in left.copies == entered.copies ? [] : left.copies)
            Copy(copy);
        if (added is null)
            return;
        added.AddRange(Array.FindAll(entered.copies, copy => !copy.HasEnded));
        // The more methods a copy has passed, the less likely it is that they have all returned the handle.
        Ambient.Value = new(entered.own, added.Count <= MaxCopies ? [.. added] : [.. added.OrderBy(copy => copy.Depth).Take(MaxCopies)]);

        void Copy(LockUse use)
        {
            if (use is { Depth: < MaxDepth, Handle.MayBeReturned: true } && entered.Find(use, MaxCopies) is null)
                (added ??= []).Add(new(use));
        }
    }

    private LockUse? Find(LockUse any, int maxLinks)
    {
        for (var link = own; link is not null && maxLinks-- > 0; link = link.Outer)
        {
            if (link.Use.IsOfSameHandleAs(any))
                return link.Use;
        }
        foreach (var copy in copies)
        {
            if (copy.IsOfSameHandleAs(any))
                return copy;
        }
        return null;
    }

    /// <summary>One own lock of a method, and the locks around it.</summary>
    private sealed class Link
    {
        private readonly int linksToCleanup;
        private TransactionLocks? recordedTransaction;
        private Access recordedAccesses;

        public Link(LockUse use, Link? outer)
        {
            (Use, Outer, linksToCleanup) = (use, outer, outer?.linksToCleanup - 1 ?? 1);
            // If each acquire precedes an earlier release, ended locks lie below held ones. Drop them when the list has doubled.
            for (var link = linksToCleanup == 0 ? this : null; link is not null; link = link.Next)
                linksToCleanup++;
        }

        public LockUse Use { get; }
        public Link? Outer { get; private set; }
        public Link? Next => Outer = SkipEnded(Outer);

        /// <summary>Returns false if this link, and so all outer ones, have recorded the event before.</summary>
        public bool TryRecord(TransactionLocks? transaction, Access access)
        {
            lock (this)
            {
                var isNew = access == Access.None || !recordedAccesses.HasFlag(access) || (transaction ?? recordedTransaction) != recordedTransaction;
                if (access != Access.None)
                    (recordedTransaction, recordedAccesses) = (transaction ?? recordedTransaction, recordedAccesses | access);
                return isNew;
            }
        }
    }
}
