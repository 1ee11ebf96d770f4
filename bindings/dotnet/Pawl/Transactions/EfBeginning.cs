using System.Data.Common;

namespace Pawl;

/// <summary>What pawl remembers of each transaction that EF Core begins or is given, whether or not it will meet a lock.</summary>
/// <param name="transaction">The driver's transaction.</param>
/// <param name="id">EF Core's id of the transaction.</param>
/// <param name="depth">The number of EF Core's own async methods through which the begin returns.</param>
internal sealed class EfBeginning(DbTransaction transaction, Guid id, int depth) : ITrailOrigin
{
    public Guid Id => id;

    /// <summary>Null once the transaction has ended.</summary>
    public DbTransaction? Transaction { get; set; } = transaction;

    public DriverListener.Session? Session { get; } = DriverListener.SessionOf(transaction.Connection);

    public bool HasEnded => Transaction is null;
    public bool SeparatesTasks => true;

    public bool EntersCrowdedFlow(Trail[] steps) => true;

    /// <summary>False for a later step, which may belong to code that has only started the transaction's method.</summary>
    public bool IsOfItsCaller(Trail step) => step.Length <= depth;
}
