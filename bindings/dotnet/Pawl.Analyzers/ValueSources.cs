using System.Collections.Concurrent;

namespace Pawl.Analyzers;

/// <summary>Finds the expressions that a compilation stores in a variable or passes to a parameter, and its method bodies.</summary>
/// <remarks>
/// The index keeps only syntax, because the operations of a whole project would take much memory. A query binds the few
/// members that it needs again. Query only at the end of the compilation, when the index is complete.
/// </remarks>
internal sealed class ValueSources
{
#pragma warning disable RS1024 // The rule does not see the comparer.
    private readonly ConcurrentDictionary<ISymbol, ConcurrentBag<SyntaxNode>> blocks = new(SymbolEqualityComparer.Default);
#pragma warning restore RS1024
    private readonly Dictionary<SyntaxNode, IOperation?> bound = [];
    private readonly Compilation compilation;

    /// <summary>Indexes the variables and parameters whose type satisfies <paramref name="isTracked"/>.</summary>
    public ValueSources(CompilationStartAnalysisContext start, Func<ITypeSymbol?, bool> isTracked)
    {
        compilation = start.Compilation;
        start.RegisterOperationBlockAction(member =>
        {
            foreach (var block in member.OperationBlocks)
            {
                var targets = block.DescendantsAndSelf().Select(AsWrite)
                    .Where(write => write.Target is not (null or ILocalSymbol) && isTracked(write.Value?.Type))
                    .Select(write => write.Target!);
                if (block is IBlockOperation && member.OwningSymbol is IMethodSymbol method)
                    targets = targets.Concat(method.SelfAndImplemented());
                foreach (var target in targets)
                    blocks.GetOrAdd(target.OriginalDefinition, _ => []).Add(block.Syntax);
            }
        });
    }

    /// <summary>Returns the expressions that can give a reference to a variable or parameter its value.</summary>
    /// <remarks>
    /// A member that other classes can set is left out. Such a member is usually data, as in an entity, and its value
    /// then comes from a database or a request.
    /// </remarks>
    public IEnumerable<IOperation> ValuesOf(IOperation reference) => reference switch
    {
        ILocalReferenceOperation local => ValuesOfLocal(local),
        IParameterReferenceOperation { Parameter: { ContainingSymbol: IMethodSymbol method } parameter } =>
            method.SelfAndImplemented().Where(each => parameter.Ordinal >= 0 && parameter.Ordinal < each.Parameters.Length)
                .SelectMany(each => WritesTo(each.Parameters[parameter.Ordinal], reference)),
        IParameterReferenceOperation when ReceiverOf(reference.Member()) is { } receiver => WritesTo(receiver, reference),
        IFieldReferenceOperation { Field: { IsReadOnly: true } or { DeclaredAccessibility: Accessibility.Private } } field =>
            WritesTo(field.Field, reference),
        IPropertyReferenceOperation { Property: { IsReadOnly: true } property } =>
            WritesTo(property, reference).Concat(BodyOf(property.GetMethod!, reference).Results()),
        _ => [],
    };

    /// <summary>Returns the code of a method or local function, or that of an abstract method's only implementation.</summary>
    public IOperation? BodyOf(IMethodSymbol method, IOperation reference)
    {
        method = method.OriginalDefinition;
        if (method.MethodKind == MethodKind.LocalFunction)
            return reference.WholeMember().OfType<ILocalFunctionOperation>().FirstOrDefault(local => local.Symbol.Is(method));
        var bodies = BlocksOf(method)
            .Where(body => method.IsAbstract || method.DeclaringSyntaxReferences.Any(own => own.GetSyntax().Contains(body))).ToList();
        return bodies.Count == 1 ? Bind(bodies[0]) : null;
    }

    /// <summary>Leaves out the assignments that come after the use, and those that a later one always replaces.</summary>
    private static IEnumerable<IOperation> ValuesOfLocal(ILocalReferenceOperation use)
    {
        var values = WritesIn(use.WholeMember(), use.Local).ToList();
        var around = use.Ancestors().ToList();
        var last = values.LastOrDefault(value => value.IsBefore(use)
            && value.Parent is ISimpleAssignmentOperation { Target: ILocalReferenceOperation, Parent.Parent: IBlockOperation block }
            && around.Contains(block));
        var canRunLater = around.Any(step => step is ILoopOperation or IAnonymousFunctionOperation or ILocalFunctionOperation);
        return values.SkipWhile(value => last is not null && value != last)
            .Where(value => canRunLater || value.IsBefore(use));
    }

    private IEnumerable<IOperation> WritesTo(ISymbol target, IOperation reference) => WritesIn(
        target.ContainingSymbol is IMethodSymbol { MethodKind: MethodKind.LocalFunction or MethodKind.AnonymousFunction }
            ? reference.WholeMember()
            : BlocksOf(target).SelectMany(block => Bind(block).DescendantsAndSelf()),
        target);

    private static IEnumerable<IOperation> WritesIn(IEnumerable<IOperation> steps, ISymbol target) =>
        steps.Select(AsWrite).Where(write => target.OriginalDefinition.Is(write.Target?.OriginalDefinition)).Select(write => write.Value!);

    private static (ISymbol? Target, IOperation? Value) AsWrite(IOperation step) => step switch
    {
        IArgumentOperation argument => (argument.Parameter, argument.Value),
        { Parent: IInvocationOperation call } when call.Instance == step && ReceiverOf(call.TargetMethod) is { } receiver => (receiver, step),
        ICompoundAssignmentOperation append => (VariableOf(append.Target), append),
        IAssignmentOperation assignment => (VariableOf(assignment.Target), assignment.Value),
        { Parent: ITupleOperation { Parent: IDeconstructionAssignmentOperation both } values } when both.Value == values =>
            (VariableOf(((both.Target as IDeclarationExpressionOperation)?.Expression ?? both.Target).ChildOperations
                .ElementAtOrDefault(values.Elements.IndexOf(step))), step),
        IVariableInitializerOperation { Parent: IVariableDeclaratorOperation local } first => (local.Symbol, first.Value),
        IFieldInitializerOperation first => (first.InitializedFields.FirstOrDefault(), first.Value),
        IPropertyInitializerOperation first => (first.InitializedProperties.FirstOrDefault(), first.Value),
        IForEachLoopOperation { LoopControlVariable: IVariableDeclaratorOperation local } loop => (local.Symbol, loop.Collection),
        IInvocationOperation { TargetMethod.Name: "Add" or "AddRange" or "Append" or "AppendFormat" or "AppendJoin" or "Insert" } call =>
            (VariableOf(call.Instance), call),
        _ => default,
    };

    // The methods of an extension block share its parameter, but each has its own in the static method that implements it.
    private static IParameterSymbol? ReceiverOf(ISymbol? member) =>
        member is IMethodSymbol { MethodKind: MethodKind.Ordinary, IsStatic: false } method
            ? method.OriginalDefinition.AssociatedExtensionImplementation?.Parameters[0]
            : null;

    private static ISymbol? VariableOf(IOperation? target) => target switch
    {
        ILocalReferenceOperation local => local.Local,
        IParameterReferenceOperation parameter => parameter.Parameter,
        IMemberReferenceOperation { Member: not IPropertySymbol { IsIndexer: true } } member => member.Member,
        IArrayElementReferenceOperation element => VariableOf(element.ArrayReference),
        IInvocationOperation { Type.Name: "StringBuilder" } chained => VariableOf(chained.Instance),
        _ => null,
    };

    private IEnumerable<SyntaxNode> BlocksOf(ISymbol symbol) =>
        blocks.TryGetValue(symbol.OriginalDefinition, out var found) ? found.Distinct() : [];

    private IOperation? Bind(SyntaxNode block)
    {
#pragma warning disable RS1030 // Only the members that lead to a lock are bound, and each of them once.
        if (!bound.TryGetValue(block, out var operation))
            bound[block] = operation = compilation.GetSemanticModel(block.SyntaxTree).GetOperation(block);
#pragma warning restore RS1030
        return operation;
    }
}
