using System.Text.RegularExpressions;
using static Pawl.Analyzers.LockedMethods;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a direct call to a method that has [Lock]. The lock is acquired only when MVC runs the method for an HTTP
/// request, so a direct call runs without it.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class DirectCallAnalyzer() : PawlAnalyzer(checksGeneratedCode: true, Rule, InterfaceRule)
{
    private const string Id = "PAWL005";

    private static readonly DiagnosticDescriptor Rule = new(Id, "A direct call bypasses [Lock]",
        "This call does not acquire the [Lock] of '{0}', which covers only its own HTTP requests. Acquire the lock inside that "
        + "method, with IScopedLocks.RunAndHoldAsync.",
        "Usage", DiagnosticSeverity.Error, isEnabledByDefault: true);

    private static readonly DiagnosticDescriptor InterfaceRule = new(Id, Rule.Title,
        "If this call reaches the implementation of '{0}' that has [Lock], it does not acquire that lock, which covers only "
        + "HTTP requests. In that case, acquire the lock inside that method, with IScopedLocks.RunAndHoldAsync.",
        Rule.Category, DiagnosticSeverity.Warning, isEnabledByDefault: true);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        if (start.Compilation.GetTypeByMetadataName("Pawl.AspNetCore.LockAttribute") is not { } lockAttribute)
            return;
        var (locked, tests) = (new LockedMethods(start.Compilation, lockAttribute), new TestCode(start.Compilation));
        start.RegisterOperationAction(call => Analyze(call, locked, tests), OperationKind.Invocation, OperationKind.MethodReference);
    }

    private static void Analyze(OperationAnalysisContext context, LockedMethods locked, TestCode tests)
    {
        var call = context.Operation;
        var target = call is IInvocationOperation invocation ? invocation.TargetMethod : ((IMethodReferenceOperation)call).Method;
        if (locked.FindAction(target) is not { } action || tests.Contains(context.ContainingSymbol) || IsOnlyNamed(call))
            return;
        // An override that calls its base method inherits [Lock], so that call is already under the lock.
        var caller = context.ContainingSymbol as IMethodSymbol;
        if (caller.SelfAndOverridden().Skip(1).Any(target.Is)
            || locked.LocksOf(action).All(needed => IsAcquiredBefore(needed, call)
                || locked.LocksOf(caller).Any(held => Covers(held, needed, call, caller!, action))))
        {
            return;
        }
        var rule = locked.HasOtherImplementation(target, action) ? InterfaceRule : Rule;
        context.ReportDiagnostic(Diagnostic.Create(rule, call.Syntax.GetLocation(), target.Name));
    }

    /// <summary>An expression tree only names the action, as for a link. Hangfire is the exception: it makes the call.</summary>
    private static bool IsOnlyNamed(IOperation call) => call.Ancestors().Any(step => step.Type.IsIn("System.Linq.Expressions")
        && !(step.Parent is IArgumentOperation { Parameter.ContainingType: var receiver } && receiver.IsIn("Hangfire")));

    /// <summary>Returns whether the caller's [Lock] has each name that the action's [Lock] would have.</summary>
    private static bool Covers(
        AttributeData held, AttributeData needed, IOperation call, IMethodSymbol caller, IMethodSymbol action)
    {
        if (!held.AttributeClass.Is(needed.AttributeClass) || !Kind(held).SetEquals(Kind(needed))
            || call is not IInvocationOperation { Arguments: var arguments })
        {
            return false;
        }
        // A derived attribute can make its names from any parameter.
        if (needed.AttributeClass!.Name != "LockAttribute")
        {
            return !TemplatesOf(needed).Except(TemplatesOf(held)).Any()
                && action.Parameters.All(parameter => PathPassedTo(parameter) == parameter.Name);
        }
        return !NamesOf(needed, action, PathPassedTo).Except(NamesOf(held, caller, parameter => parameter.Name)).Any();

        string? PathPassedTo(IParameterSymbol parameter) =>
            PathOf(arguments.FirstOrDefault(each => each.Parameter?.Ordinal == parameter.Ordinal)?.Value, caller);

        static HashSet<(string, object?)> Kind(AttributeData attribute) => new(attribute.NamedArguments
            .Where(option => option.Key is "Shared" or "Limit" or "Provider").Select(option => (option.Key, option.Value.Value)));
    }

    /// <summary>Returns the attribute's templates, with each parameter of the method replaced by a path.</summary>
    private static IEnumerable<string> NamesOf(
        AttributeData attribute, IMethodSymbol method, Func<IParameterSymbol, string?> pathOf) =>
        TemplatesOf(attribute).Select(template => LockNames.Placeholder.Replace(template, match =>
            method.ParameterNamed(match.Groups["root"].Value) is { } parameter
                ? $"{{{pathOf(parameter)}{match.Groups["members"]}".ToUpperInvariant() + $"{match.Groups["format"]}}}"
                : match.Value));

    /// <summary>Returns a value as the caller's template would write it, such as <c>order.Id</c>, or null.</summary>
    private static string? PathOf(IOperation? value, IMethodSymbol caller) => value switch
    {
        IConversionOperation { IsImplicit: true, OperatorMethod: null } conversion =>
            PathOf(conversion.Operand, caller),
        IParameterReferenceOperation { Parameter: var own } when own.ContainingSymbol.Is(caller) => own.Name,
        IPropertyReferenceOperation member when PathOf(member.Instance, caller) is { } path =>
            $"{path}.{member.Property.Name}",
        _ => null,
    };

    /// <summary>Returns whether the call is inside an acquire or its <c>using</c>, with names that begin as the templates do.</summary>
    private static bool IsAcquiredBefore(AttributeData attribute, IOperation call)
    {
        var requests = call.Ancestors().SelectMany(step => step switch
            {
                IInvocationOperation run when run.TargetMethod.ContainingType.IsIn("Pawl") => run.Arguments,
                IUsingOperation statement => [statement.Resources],
                IBlockOperation block =>
                    block.Operations.Where(each => each is IUsingDeclarationOperation && each.Syntax.SpanStart < call.Syntax.SpanStart),
                _ => Enumerable.Empty<IOperation>(),
            })
            .SelectMany(step => step.Descendants()).Where(step => step.Type?.Name == "LockRequest")
            .Select(request => request.Syntax.ToString()).ToList();
        return TemplatesOf(attribute).Select(template => Regex.Escape(template.Split('{')[0])).DefaultIfEmpty("")
            .All(start => start != "" && requests.Any(request => Regex.IsMatch(request, $"\"{start}[\"{{]")));
    }
}
