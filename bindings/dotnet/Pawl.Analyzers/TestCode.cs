namespace Pawl.Analyzers;

/// <summary>Recognizes the unit tests of one compilation, with their helpers.</summary>
internal sealed class TestCode(Compilation compilation)
{
    // A project with tests of a referenced framework is a test project. Its helpers can be in any class.
    private readonly Lazy<bool> isTestProject = new(() => compilation.Assembly.GlobalNamespace.AllTypes()
        .SelectMany(TestAttributesIn).Any(attribute => !attribute.ContainingAssembly.Is(compilation.Assembly)));

    public bool Contains(ISymbol member) => isTestProject.Value || IsTestClass(member.ContainingType);

    private static bool IsTestClass(INamedTypeSymbol? type) =>
        type is not null && (TestAttributesIn(type).Any() || IsTestClass(type.ContainingType));

    // The attributes of xunit, NUnit and MSTest.
    private static IEnumerable<INamedTypeSymbol> TestAttributesIn(INamedTypeSymbol type) => type.GetMembers()
        .SelectMany(member => member.GetAttributes()).SelectMany(attribute => attribute.AttributeClass.SelfAndBaseTypes())
        .Where(attribute => attribute.Name is "FactAttribute" or "TheoryAttribute" or "TestAttribute" or "TestCaseAttribute"
            or "TestCaseSourceAttribute" or "TestMethodAttribute" or "DataTestMethodAttribute");
}
