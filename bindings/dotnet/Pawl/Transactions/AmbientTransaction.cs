using System.Transactions;

namespace Pawl;

/// <summary>Finds the transaction of the caller's innermost <c>TransactionScope</c>.</summary>
internal static class AmbientTransaction
{
    /// <summary>Returns the caller's transaction, or null if there is none. The transaction may have ended.</summary>
    public static Transaction? Find()
    {
        try
        {
            return Transaction.Current;
        }
        catch (InvalidOperationException)
        {
            // The property throws between a scope's Complete and its Dispose, although only Dispose commits. A nested
            // scope would show the transaction. But if a background task opened one while the outer scope commits, that
            // commit would fail.
            return RuntimeInternals.FindTransaction();
        }
    }
}
