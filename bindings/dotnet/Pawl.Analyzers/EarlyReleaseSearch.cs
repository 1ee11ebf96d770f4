using Microsoft.CodeAnalysis.CSharp.Syntax;

namespace Pawl.Analyzers;

/// <summary>
/// Decides whether one function releases the lock of an acquire between the begin and the commit of a transaction. It
/// leaves out a release that is in doubt.
/// </summary>
/// <param name="acquire">An acquire, RunAsync or TryRunAsync.</param>
/// <param name="begin">The begin of the transaction. Null if <paramref name="commit"/> runs a delegate.</param>
/// <param name="commit">The commit, or a call that commits when its delegate returns.</param>
/// <param name="body">The code of that delegate, or else null.</param>
internal sealed class EarlyReleaseSearch(
    IInvocationOperation acquire, IInvocationOperation? begin, IInvocationOperation commit, IOperation? body)
{
    private readonly HeldCode held = new(acquire);

    public bool Finds() => Releases().Any(release => IsInTransaction(release) && IsUnconditional(release)
        && LeadsToCommit(acquire) && LeadsToCommit(release)
        && !CoversACommit(release) && !HasEndedEarlier(release) && !IsFenced() && !HasAmbientTransaction() && !MayBeKeptForEf());

    private IEnumerable<IOperation> Releases()
    {
        if (acquire.LockedWork() is null)
            return held.Releases.Where(release => !held.IsReplacedBefore(release));
        var result = acquire.Outermost();
        var isWaitedFor = !result.Type.IsAwaitable() || result.Parent is IInvocationOperation { TargetMethod.Name: "Wait" }
            || (body is not null && result.Parent is IReturnOperation);
        return isWaitedFor ? [acquire] : [];
    }

    private bool IsInTransaction(IOperation release) => begin is null
        ? body!.Encloses(release) && (release.EnclosingFunction() ?? body) == body
        : release.EnclosingFunction() == commit.EnclosingFunction() && release.IsBefore(commit)
            && (release.Encloses(begin) || (begin.IsBefore(release) && Leads(begin, release)));

    /// <summary>Returns whether every path from the acquire to the commit runs the operation.</summary>
    private bool IsUnconditional(IOperation step) =>
        BranchesAround(step).All(branch => branch.Encloses(acquire) || branch.Encloses(commit));

    private bool IsLocked(IOperation step, IOperation release) =>
        acquire.Encloses(step) || (acquire.IsBefore(step) && step.Syntax.Span.End <= release.Syntax.Span.End);

    private bool IsBetweenBeginAndCommit(IOperation step) =>
        begin is null ? body!.Encloses(step) : begin.IsBefore(step) && step.IsBefore(commit);

    // A lock that covers a commit protects that one, as when it draws a serial number in a transaction of its own.
    private bool CoversACommit(IOperation release) => Calls().Any(call => call.IsCommit() && call != commit && IsLocked(call, release));

    private bool HasEndedEarlier(IOperation release) => Calls().Any(call => (call.IsCommit() || call.IsRollback())
        && IsBetweenBeginAndCommit(call) && call.TransactionKey() == commit.TransactionKey()
        && BranchesAround(call).All(branch => branch.Encloses(release) || branch.Encloses(commit)));

    private bool IsFenced() => Calls().Any(call => call.IsFencing() && IsBetweenBeginAndCommit(call) && !call.IsBefore(acquire));

    private bool HasAmbientTransaction() => commit.WholeMember().Any(step => step.BeginsAmbientTransaction() && IsOpenAtCommit(step));

    private bool MayBeKeptForEf() =>
        Calls().Any(call => call.StartsEfTransaction() && (call == begin || IsBetweenBeginAndCommit(call) || IsOpenAtCommit(call)));

    private bool IsOpenAtCommit(IOperation start) => start.IsBefore(commit)
        && start.Ancestors().FirstOrDefault(scope => scope is IUsingOperation or IBlockOperation)?.Encloses(commit) == true;

    private IEnumerable<IInvocationOperation> Calls() => acquire.WholeMember().OfType<IInvocationOperation>();

    private bool LeadsToCommit(IOperation step) => Leads(step, begin is null ? null : commit);

    /// <summary>Returns whether a path leads from one operation to a later one, or for null to the function's return.</summary>
    private bool Leads(IOperation first, IOperation? second)
    {
        // A jump out of a try block runs its finally block, although the jump comes first in the source.
        var origin = first.Ancestors().OfType<ITryOperation>().FirstOrDefault(each => each.Finally?.Encloses(first) == true) ?? first;
        var start = (origin.Encloses(acquire) ? acquire : origin).Syntax.SpanStart;
        return !MayExcludeEachOther(first, second) && first.Syntax.AncestorsAndSelf()
            .TakeWhile(node => second is null ? body!.Syntax.Contains(node) : !node.Contains(second.Syntax))
            .OfType<StatementSyntax>().Where(statement => statement is not LocalFunctionStatementSyntax)
            .Select(statement => first.SemanticModel!.AnalyzeControlFlow(statement))
            .All(flow => flow.EndPointIsReachable || flow.ExitPoints.Any(exit => exit.Span.End > start && Continues(exit)));

        bool Continues(SyntaxNode exit) => first.SemanticModel!.GetOperation(exit) is IBranchOperation jump
            ? jump.GetCorrespondingOperation() is { } left && (second is null || left.IsBefore(second))
            : second is null;
    }

    // One flag can choose both whether to lock and whether to commit, as in "if (dryRun) ...; if (!dryRun) ...".
    private bool MayExcludeEachOther(IOperation first, IOperation? second)
    {
        var branch = BranchesAround(first).LastOrDefault(each => second is null ? body!.Encloses(each) : !each.Encloses(second));
        if (branch is null)
            return false;
        var later = first.WholeMember().Where(step => branch.IsBefore(step) && step.EnclosingFunction() == first.EnclosingFunction());
        return second is null
            ? later.Any(step => step is IThrowOperation)
            : BranchesAround(second).Any(other => !other.Encloses(first))
                || later.Any(step => step is IReturnOperation or IThrowOperation or IBranchOperation && step.IsBefore(second));
    }

    /// <summary>Returns the branches around an operation, except those that only test that a try-acquire succeeded.</summary>
    private IEnumerable<IOperation> BranchesAround(IOperation step) => step.Ancestors().Prepend(step)
        .Where(each => each is ICatchClauseOperation || (each.IsBranch() && !held.RunsOnSuccess(each)));
}
