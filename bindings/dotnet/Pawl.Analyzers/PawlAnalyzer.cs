namespace Pawl.Analyzers;

/// <summary>The set-up that all of pawl's analyzers share.</summary>
/// <param name="checksGeneratedCode">The compiler treats the application's .cshtml and .razor files as generated code.</param>
/// <param name="rules">The diagnostics that the analyzer reports.</param>
internal abstract class PawlAnalyzer(bool checksGeneratedCode, params DiagnosticDescriptor[] rules) : DiagnosticAnalyzer
{
    public override ImmutableArray<DiagnosticDescriptor> SupportedDiagnostics => [.. rules];

    public override void Initialize(AnalysisContext context)
    {
        context.ConfigureGeneratedCodeAnalysis(checksGeneratedCode
            ? GeneratedCodeAnalysisFlags.Analyze | GeneratedCodeAnalysisFlags.ReportDiagnostics : GeneratedCodeAnalysisFlags.None);
        context.EnableConcurrentExecution();
        context.RegisterCompilationStartAction(Register);
    }

    protected abstract void Register(CompilationStartAnalysisContext start);
}
