using System.Reflection;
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
            return FindAfterComplete();
        }
    }

    /// <summary>
    /// Calls the lookup behind <c>Transaction.Current</c>. The property throws between a scope's <c>Complete</c> and its
    /// <c>Dispose</c>, although only <c>Dispose</c> commits.
    /// </summary>
    /// <remarks>
    /// A nested scope would show the transaction without reflection. But if a background task opened one while the outer
    /// scope commits, that commit would fail.
    /// </remarks>
    private static Transaction? FindAfterComplete()
    {
        var arguments = new object?[4]; // the default lookup, and the outputs: the transaction, its scope and its context
        typeof(Transaction).GetMethod("GetCurrentTransactionAndScope", BindingFlags.NonPublic | BindingFlags.Static)?.Invoke(null, arguments);
        return arguments[1] as Transaction;
    }
}
