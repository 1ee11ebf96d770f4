namespace Pawl.Analyzers;

/// <summary>Finds the code that runs while one acquire holds its lock. It leaves out code that is in doubt.</summary>
internal sealed class HeldCode
{
    private readonly IInvocationOperation acquire;
    private readonly List<IOperation> uses = [];
    private readonly IOperation? lastRelease;

    public HeldCode(IInvocationOperation acquire)
    {
        this.acquire = acquire;
        var result = acquire.Outermost();
        if (result.Parent is ICoalesceOperation required && required.WhenNull.WithoutConversions() is IThrowOperation)
            result = required.Outermost();
        var consumer = result.Parent;
        var variable = (consumer as IVariableInitializerOperation)?.Parent as IVariableDeclaratorOperation;
        Handle = variable?.Symbol ?? (consumer as ISimpleAssignmentOperation)?.Target.Variable() as ILocalSymbol
            ?? (consumer as IIsPatternOperation)?.Pattern.DeclaredVariable();
        if (Handle is not null)
            uses = [.. acquire.UsesOf(Handle).Where(use => acquire.IsBefore(use))];
        Releases = [.. uses.Select(ReleaseBy).Append(UsingScopeOf(result)).OfType<IOperation>()];
        lastRelease = Releases.Count == 0 ? null : Releases[Releases.Count - 1];
    }

    /// <summary>The variable of the handle, if there is one.</summary>
    public ILocalSymbol? Handle { get; }

    /// <summary>The operations at whose end the handle is disposed: explicit calls, and the scopes of a <c>using</c>.</summary>
    public IReadOnlyList<IOperation> Releases { get; }

    /// <summary>The operations of the acquiring function up to the release. Empty if it shows no release.</summary>
    public IEnumerable<IOperation> Steps => acquire.WholeMember().Where(step =>
        acquire.IsBefore(step) && step.Syntax.Span.End <= lastRelease?.Syntax.Span.End
        && step.EnclosingFunction() == acquire.EnclosingFunction()
        && !uses.Any(use => IsReleasedBefore(use, step)) && !MayBeOnAnotherPath(step) && HasSucceededAt(step));

    /// <summary>Returns a test for whether an operation of the same member is inside a <c>Lend()</c>.</summary>
    public static Func<IOperation, bool> FindLoans(IOperation origin)
    {
        // An application's helper such as LendAll counts too.
        var loans = origin.WholeMember().OfType<IInvocationOperation>()
            .Where(call => call.TargetMethod.Name.StartsWith("Lend", StringComparison.Ordinal))
            .Select(call => (Call: call, Scope: call.Ancestors().FirstOrDefault(IsScope))).ToList();
        return step => loans.Any(loan => loan.Call.IsBefore(step) && loan.Scope?.Encloses(step) == true);

        static bool IsScope(IOperation step) => step is IUsingOperation or IBlockOperation;
    }

    /// <summary>Returns whether the handle's variable may have another value, such as null, at a release.</summary>
    public bool IsReplacedBefore(IOperation release) => uses.Any(use => use.IsWritten() && use.IsBefore(release));

    /// <summary>Returns whether a branch runs exactly if a try-acquire has returned a handle.</summary>
    public bool RunsOnSuccess(IOperation branch) => branch.Parent is IConditionalOperation choice
        && uses.Append(acquire).Any(use => use.Outermost().Parent == choice.Condition)
        && IsNullTest(choice.Condition) == (branch == choice.WhenFalse);

    private static IOperation? ReleaseBy(IOperation use) =>
        use.IsDisposed() || use.Outermost().IsDisposed() ? use : UsingScopeOf(use.Outermost());

    private static IOperation? UsingScopeOf(IOperation value) =>
        (value.Parent is IVariableInitializerOperation { Parent: { } variable } ? variable.Parent?.Parent?.Parent : value.Parent) switch
        {
            IUsingOperation statement => statement,
            IUsingDeclarationOperation declaration => declaration.Parent,
            _ => null,
        };

    // A release in a branch that leaves, as in "if (done) { handle.Dispose(); return; }", does not affect later code.
    private static bool IsReleasedBefore(IOperation use, IOperation step) =>
        ReleaseBy(use) is { } release && release.Syntax.Span.End <= step.Syntax.Span.End
        && !(release is IUsingOperation && release.Encloses(step))
        && !release.Ancestors().Any(block => block is IBlockOperation && Leaves(block) && !block.Encloses(step));

    private static bool Leaves(IOperation? branch) => branch is IBlockOperation block
        ? Leaves(block.Operations.LastOrDefault())
        : branch is IReturnOperation { Kind: not OperationKind.YieldReturn } or IThrowOperation or IBranchOperation;

    // One flag can choose between a blocking path and an asynchronous one, as in "if (blocking) ... else await ...".
    private bool MayBeOnAnotherPath(IOperation step) =>
        BranchesAround(acquire).Any(branch => !branch.Encloses(step)
            && (Leaves(branch) || BranchesAround(step).Any(other => !other.Encloses(acquire))));

    private static IEnumerable<IOperation> BranchesAround(IOperation step) =>
        step.Ancestors().Prepend(step).Where(Operations.IsBranch);

    /// <summary>Returns whether the acquire cannot have returned null, or a test has shown that it has not.</summary>
    private bool HasSucceededAt(IOperation step) =>
        !acquire.TargetMethod.Name.StartsWith("Try", StringComparison.Ordinal)
        || acquire.Ancestors().Any(each => each is ICoalesceOperation)
        || uses.Select(use => use.Outermost().Parent).Any(test => ProvesSuccess(test, step));

    private static bool ProvesSuccess(IOperation? test, IOperation step)
    {
        if (test?.Parent is not IConditionalOperation choice || IsNullTest(test) is not { } isNull)
            return false;
        var (held, busy) = isNull ? (choice.WhenFalse, choice.WhenTrue) : (choice.WhenTrue, choice.WhenFalse);
        return held?.Encloses(step) == true || (Leaves(busy) && choice.IsBefore(step) && choice.Parent!.Encloses(step));
    }

    /// <summary>Returns true for a test for null, false for its opposite, and null for any other operation.</summary>
    private static bool? IsNullTest(IOperation? test) => test switch
    {
        IBinaryOperation comparison when comparison.ChildOperations.Any(side => side.ConstantValue.HasValue) =>
            comparison.OperatorKind == BinaryOperatorKind.Equals,
        IIsPatternOperation match => IsNullTest(match.Pattern),
        INegatedPatternOperation negation => !IsNullTest(negation.Pattern),
        IConstantPatternOperation => true,
        IRecursivePatternOperation { PropertySubpatterns.IsEmpty: true } => false,
        _ => null,
    };
}
