using System.Globalization;
using Microsoft.CodeAnalysis;

// Locks that are released before the commit of a transaction that pawl cannot follow.
public sealed partial class AnalyzerTests
{
    private const string RawInEf = " db.Execute(name, transaction: context.Database.CurrentTransaction.GetDbTransaction()); ";
    private const string Begin = "using var tx = db.BeginTransaction();", Commit = "tx.Commit();";
    private const string Locked = "using (locks.Acquire(name)) Write();";

    [Theory]
    [InlineData(Begin, Commit)]
    [InlineData("await using var tx = await db.BeginTransactionAsync().ConfigureAwait(false);", "await tx.CommitAsync();")]
    [InlineData("using (var tx = ((IDbConnection)db).BeginTransaction(IsolationLevel.ReadCommitted)) {", "tx.Commit(); }")]
    [InlineData("var tx = await new MySqlConnector.MySqlConnection().BeginTransactionAsync(default, isReadOnly: false);", Commit)]
    [InlineData("var tx = new Microsoft.Data.Sqlite.SqliteConnection().BeginTransaction(deferred: true);", Commit)]
    [InlineData("using var tx = flag ? db.BeginTransaction() : null;", "tx?.Commit();")]
    [InlineData("current = db.BeginTransaction();", "current.Commit();")]
    [InlineData("DbTransaction tx = null; try { tx = db.BeginTransaction();", "tx.Commit(); } catch { tx?.Rollback(); throw; }")]
    [InlineData("try { sugar.Ado.BeginTran();", "sugar.Ado.CommitTran(); } catch { sugar.Ado.RollbackTran(); }")]
    [InlineData("await sugar.AsTenant().BeginTranAsync();", "await sugar.AsTenant().CommitTranAsync();")]
    [InlineData("var scope = (SqlSugarScope)sugar; scope.BeginTran();", "scope.Ado.CommitTran();")]
    [InlineData("using var tran = sugar.AsTenant().UseTran();", "tran.CommitTran();")]
    [InlineData("using var work = sugar.CreateContext();", "work.Commit();")]
    [InlineData("using var work = sugar.CreateContext<SugarUnitOfWork>(sugar.Ado.IsNoTran());", "work.Commit();")]
    [InlineData("sugar.Ado.UseTran(() => {", "});")]
    [InlineData("await sugar.AsTenant().UseTranAsync(async () => {", "return 1; }, error => Write());")]
    [InlineData("Action work = () => {", "}; sugar.Ado.UseTran(work);")]
    [InlineData("free.Transaction(() => {", "});")]
    [InlineData("free.Ado.Transaction(IsolationLevel.ReadCommitted, Work); void Work() {", "}")]
    [InlineData("free.Transaction(Work); } void Work() {", "")]
    [InlineData("using var work = free.CreateUnitOfWork();", "work.Commit();")]
    [InlineData("using var work = manager.Begin();", "work.Commit();")]
    public async Task ALockMustEncloseEachKindOfTransaction(string begin, string commit)
    {
        await AssertReleasedEarlyAsync($"{begin} {Locked} {commit}");
        Assert.Empty(await AnalyzeSaleAsync($"using var outer = await locks.AcquireAsync(name); {begin} Write(); {commit}"));
    }

    [Theory]
    [InlineData("await using (await locks.AcquireAsync($\"stock:{id}\")) { if (flag) { tx.Rollback(); return; } Write(); }")]
    [InlineData("{ await using var h = await locks.AcquireAsync(name); Write(); }")]
    [InlineData("if (flag) { using var h = locks.Acquire(name); Write(); }")]
    [InlineData("foreach (var each in names) { if (flag) continue; using var h = locks.Acquire(each); Write(); }")]
    [InlineData("while (true) { try { using var h = locks.Acquire(name); Write(); break; } catch (LockBusyException) { } }")]
    [InlineData("while (true) { var h = locks.Acquire(name); try { Write(); break; } finally { h.Dispose(); } }")]
    [InlineData("switch (id) { case 1: using (locks.Acquire(name)) Write(); break; }")]
    [InlineData("ILockHandle h = null; try { h = locks.Acquire(name); Write(); } finally { h?.Dispose(); }")]
    [InlineData("ILockHandle h = null; try { h = await locks.AcquireAsync(name); } finally { if (h != null) await h.DisposeAsync(); }")]
    [InlineData("using var h = locks.Acquire(name); Write(); h.Dispose();")]
    [InlineData("var h = locks.Acquire(name); { using var release = h; Write(); }")]
    [InlineData("using (var h = locks.TryAcquire(name)) { if (h is null) { tx.Rollback(); return; } Write(); }")]
    [InlineData("if (await locks.TryAcquireAsync(name) is { } h) await using (h) Write();")]
    [InlineData("using (locks.TryAcquire(name) ?? throw new TimeoutException()) Write();")]
    [InlineData("await locks.RunAsync(name, async ct => Write());")]
    [InlineData("if (!await locks.TryRunAsync(name, async ct => Write()).ConfigureAwait(false)) return;")]
    [InlineData("locks.RunAsync(name, async ct => Write()).GetAwaiter().GetResult();")]
    [InlineData("using (locks.Acquire(new(\"a\", \"b\") { Reentrant = false, Shared = false, OutlastTransaction = true })) Write();")]
    [InlineData("using (locks.Acquire(Stock with { Names = [name] })) Write();")]
    [InlineData("using var order = locks.Acquire($\"order:{id}\"); using (locks.Acquire($\"stock:{id}\")) Write();")]
    [InlineData("using var one = locks.Acquire(\"a\"); using (locks.Acquire(new(\"a\", \"b\"))) Write();")]
    [InlineData("tx.Save(\"point\"); using (locks.Acquire(name)) Write(); tx.Rollback(\"point\");")]
    [InlineData("using (new System.Transactions.TransactionScope()) Write(); " + Locked)]
    public Task AReleaseBeforeTheCommitIsAnError(string code) => AssertReleasedEarlyAsync($"{Begin} {code} {Commit}");

    [Theory]
    [InlineData(Begin + Locked + "if (flag) tx.Commit(); else tx.Rollback();")]
    [InlineData(Begin + Locked + "if (flag) { tx.Commit(); return; } tx.Commit();")]
    [InlineData("DbTransaction tx; using (locks.Acquire(name)) { tx = db.BeginTransaction(); Write(); }" + Commit)]
    [InlineData("free.Transaction(() => { using var h = locks.Acquire(name); if (flag) throw new TimeoutException(); Write(); });")]
    [InlineData("await sugar.Ado.UseTranAsync(() => locks.RunAsync(name, async ct => Write()));")]
    [InlineData("await Task.Run(() => {" + Begin + Locked + Commit + "});")]
    [InlineData("} [Lock(\"order:{id}\")] public void Post(int id) {" + Begin + "using (locks.Acquire($\"stock:{id}\")) Write();" + Commit)]
    [InlineData("using (locks.Acquire(\"other\")) Deduct(name); } void Deduct(string name) {" + Begin + Locked + Commit)]
    public Task AReleaseBeforeOtherFormsOfCommitIsAnError(string code) => AssertReleasedEarlyAsync(code);

    [Theory]
    // The lock outlives the commit.
    [InlineData("using var h = locks.Acquire(name); Write();")]
    [InlineData("var h = locks.Acquire(name); try { tx.Commit(); return; } finally { h.Dispose(); }")]
    [InlineData("List<ILockHandle> all = []; foreach (var each in names) all.Add(locks.Acquire(each));")]
    [InlineData("var h = locks.Acquire(name); try { Keep(h); h = null; } finally { h?.Dispose(); }")]
    [InlineData("var h = locks.Acquire(name); Action later = () => h.Dispose();")]
    [InlineData("var running = locks.RunAsync(name, async ct => Write());")]
    [InlineData("await scoped.RunAndHoldAsync(name, async ct => Write());")]
    [InlineData("using (var h = locks.TryAcquire(name)) if (h != null) { Write(); tx.Commit(); return; }")]
    [InlineData("if (await locks.TryRunAsync(name, ct => tx.CommitAsync(ct))) return;")]
    // The path of the release does not commit.
    [InlineData("var h = locks.Acquire(name); if (flag) { h.Dispose(); tx.Rollback(); return; }")]
    [InlineData("var h = locks.Acquire(name); try { Write(); } catch { h.Dispose(); throw; }")]
    [InlineData("var h = locks.Acquire(name); if (flag) h.Dispose(); if (flag) return;")]
    [InlineData("if (flag) { " + Locked + " return; }")]
    [InlineData("if (flag) { " + Locked + " tx.Rollback(); }")]
    [InlineData("if (flag) " + Locked + " if (flag) return;")]
    [InlineData("foreach (var each in names) { if (flag) continue; using var h = locks.Acquire(each); throw new TimeoutException(); }")]
    // The lock does not protect this transaction, or may not.
    [InlineData("using (locks.Acquire(new(name) { OutlastTransaction = false })) Write();")]
    [InlineData("using (locks.Acquire(Cache)) Write();")]
    [InlineData("using (locks.Acquire(Cache with { Names = [name] })) Write();")]
    [InlineData("using (locks.Acquire(Stock with { OutlastTransaction = flag })) Write();")]
    [InlineData("using (locks.Acquire(new(name) { Shared = true })) Write();")]
    [InlineData("using (locks.Acquire(new(name) { Limit = 2 })) Write();")]
    [InlineData("using (locks.Acquire(new(name) { MinHold = TimeSpan.FromMinutes(1) })) Write();")]
    [InlineData("using (locks.Acquire(new(name) { Owner = owner })) Write();")]
    [InlineData("using (locks.Acquire(unknown)) Write();")]
    [InlineData("using (locks.Acquire(name)) { using var serial = db.BeginTransaction(); Write(); serial.Commit(); }")]
    // The database blocks the next holder until the commit.
    [InlineData("using (var h = locks.Acquire(name)) { Write(); h.AssertHeld(tx); }")]
    [InlineData("await locks.RunAsync(name, async (h, ct) => { await new Fence(h).ClaimAsync(tx); Write(); });")]
    // Another holder has the lock at the commit.
    [InlineData("using var outer = locks.Acquire(name);" + Locked)]
    [InlineData("var key = $\"stock:{id}\"; using var outer = locks.Acquire(new(key, name)); using (locks.Acquire(\"stock:\" + id)) Write();")]
    [InlineData("id++; using var outer = locks.Acquire($\"stock:{id}\"); using (locks.Acquire($\"stock:{id}\")) Write();")]
    [InlineData("using var outer = locks.Acquire(new(names)); foreach (var each in names) using (locks.Acquire(each)) Write();")]
    [InlineData("foreach (var each in names) Keep(locks.Acquire(each));" + Locked)]
    [InlineData("await scoped.RunAndHoldAsync(name, async ct => Write());" + Locked)]
    [InlineData(Locked + "using var again = locks.Acquire(name); Write();")]
    public async Task AHealthyLockInATransactionIsNoError(string code) =>
        Assert.Empty(await AnalyzeSaleAsync($"{Begin} {code} {Commit}"));

    [Theory]
    // The release is outside the transaction.
    [InlineData(Locked + Begin + Commit)]
    [InlineData(Begin + Commit + Locked)]
    [InlineData(Begin + Locked + "tx.Rollback();")]
    [InlineData(Begin + "if (flag) " + Locked + " else tx.Commit();")]
    [InlineData(Begin + "if (flag) " + Locked + " if (!flag) tx.Commit();")]
    [InlineData("DbTransaction tx = null; if (flag) tx = db.BeginTransaction(); else " + Locked + "tx?.Commit();")]
    [InlineData("foreach (var each in names) {" + Begin + "if (flag) { " + Locked + " continue; } tx.Commit(); }")]
    [InlineData("sugar.Ado.BeginTran(); sugar.Ado.CommitTran();" + Locked + "sugar.Ado.BeginTran(); sugar.Ado.CommitTran();")]
    [InlineData("var tx = db.BeginTransaction(); foreach (var each in names) using (locks.Acquire(each)) { tx.Commit(); tx = db.BeginTransaction(); }" + Commit)]
    [InlineData("sugar.Ado.UseTran(Write, error => {" + Locked + "});")]
    [InlineData("free.Transaction(() => { if (flag) {" + Locked + "throw new TimeoutException(); } });")]
    [InlineData("ILockHandle h = null; try { free.Transaction(() => { h = locks.Acquire(name); Write(); }); } finally { h?.Dispose(); }")]
    // There is no transaction, or pawl follows it.
    [InlineData("using var work = sugar.CreateContext(isTran: false);" + Locked + "work.Commit();")]
    [InlineData("using var work = manager.Begin(Propagation.NotSupported);" + Locked + "work.Commit();")]
    [InlineData(Begin + "using (context) { context.Database.UseTransaction(tx);" + Locked + "}" + Commit)]
    [InlineData("using var tx = await context.Database.BeginTransactionAsync(); using (await locks.AcquireAsync(name)) await context.SaveChangesAsync();" + Commit)]
    [InlineData("using var tx = await context.Database.BeginTransactionAsync(); using (locks.Acquire(name))" + RawInEf + Commit)]
    [InlineData("await using var held = await locks.AcquireAsync(name);" + RawInEf)]
    [InlineData("using var scope = new System.Transactions.TransactionScope();" + Locked + "scope.Complete();")]
    [InlineData("using (var scope = new System.Transactions.TransactionScope()) {" + Begin + Locked + Commit + "scope.Complete(); }")]
    [InlineData("using var followed = context.Database.BeginTransaction(); free.Transaction(() => {" + Locked + "}); followed.Commit();")]
    // The endpoint or a caller holds the lock.
    [InlineData("await locks.RunAsync(name, async ct => {" + Begin + Locked + Commit + "});")]
    [InlineData("using (locks.Acquire(name)) free.Transaction(() => {" + Locked + "});")]
    [InlineData("using (locks.Acquire($\"stock:{id}\")) Deduct($\"stock:{id}\"); } void Deduct(string name) {" + Begin + Locked + Commit)]
    [InlineData("} [Lock(\"stock:{id}\")] public void Post(int id) {" + Begin + "using (locks.Acquire($\"stock:{id}\")) Write();" + Commit)]
    [InlineData("app.MapPost(\"/\", (string name) => {" + Begin + Locked + Commit + "}).WithLock(\"{name}\");")]
    public async Task AHealthyTransactionIsNoError(string code) => Assert.Empty(await AnalyzeSaleAsync(code));

    [Theory]
    [InlineData(Begin + Locked + Commit, "Commit", "BeginTransaction(); ...; Commit();")]
    [InlineData("sugar.Ado.UseTran(() => {" + Locked + "});", "UseTran", "UseTran(...);")]
    public async Task AnEarlyReleaseShowsTheRightOrder(string code, string commit, string order)
    {
        var problem = Assert.Single(await AnalyzeSaleAsync(code));
        Assert.Equal("locks.Acquire(name)", problem.Location.SourceTree!.GetText().ToString(problem.Location.SourceSpan));
        var message = problem.GetMessage(CultureInfo.InvariantCulture);
        Assert.Contains($"before {commit} at ({problem.Location.GetLineSpan().StartLinePosition.Line + 1})", message);
        Assert.Contains($"'await using (await locks.AcquireAsync(name)) {{ {order} }}'", message);
        Assert.Contains("OutlastTransaction = false", message);
    }

    [Theory]
    [InlineData("await using var h = await locks.AcquireAsync(name); db.Execute(name, transaction: given);", true)]
    [InlineData("await locks.RunAsync(name, ct => given.Connection.ExecuteAsync(name));", true)]
    [InlineData("using (locks.Acquire(name)) Write(); db.Execute(name, transaction: given);", false)]
    [InlineData("using var h = locks.Acquire(name); db.Execute(name, transaction: given); given.Commit();", false)]
    [InlineData("using var h = locks.Acquire(name); h.AssertHeld(given);", false)]
    [InlineData("using var h = locks.Acquire(Cache); db.Execute(name, transaction: given);", false)]
    [InlineData("Keep(locks.Acquire(name)); db.Execute(name, transaction: given);", false)]
    [InlineData("await scoped.RunAndHoldAsync(name, ct => db.ExecuteAsync(name, transaction: given));", false)]
    [InlineData("using var h = locks.Acquire(\"k\"); db.Execute(name, transaction: given); }"
        + " async Task Buy() { await using var h = await locks.AcquireAsync(\"k\"); await Take(null);", false)]
    public async Task ALockThatEndsInsideAReceivedTransactionIsAWarning(string code, bool warns) =>
        Assert.Equal(warns ? [("PAWL012", DiagnosticSeverity.Warning)] : [],
            (await AnalyzeSaleAsync($"}} async Task Take(DbTransaction given) {{ {code}")).Select(problem => (problem.Id, problem.Severity)));

    private static async Task AssertReleasedEarlyAsync(string code) => Assert.Equal([("PAWL012", DiagnosticSeverity.Error)],
        (await AnalyzeSaleAsync(code)).Select(problem => (problem.Id, problem.Severity)));

    private static Task<IReadOnlyList<Diagnostic>> AnalyzeSaleAsync(string code) => AnalyzeAsync($$"""
        using System.Data; using System.Data.Common; using Dapper; using FreeSql; using Microsoft.AspNetCore.Builder;
        using Microsoft.EntityFrameworkCore; using Microsoft.EntityFrameworkCore.Storage; using SqlSugar;
        public class SaleController(ILockProvider locks, IScopedLocks scoped, DbConnection db, ISqlSugarClient sugar, IFreeSql free,
            UnitOfWorkManager manager, Microsoft.EntityFrameworkCore.DbContext context, WebApplication app, string name) : ControllerBase
        {
            static readonly LockRequest Stock = new("stock"), Cache = new("cache") { OutlastTransaction = false };
            IDbTransaction current;
            void Write() { }
            void Keep(ILockHandle handle) { }
            async Task Sell(int id, bool flag, string[] names, LockRequest unknown, LockOwner owner) { {{code}} }
        }
        """);
}
