using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.Diagnostics;

// Direct calls of an action with [Lock], and the exemption of unit tests.
public sealed partial class AnalyzerTests
{
    private const string Orders = """
        namespace Hangfire { static class Jobs { public static void Enqueue<T>(System.Linq.Expressions.Expression<Action<T>> call) { } } }
        interface IOrders { void Submit(); void List(); }
        class Orders : ControllerBase, IOrders
        {
            [Lock("k")] public virtual void Submit() { }
            [Lock("order:{id}")] public void Pay(int id, string note = null) { }
            public void List() { }
        }
        class Derived : Orders { public override void Submit() => base.Submit(); }
        class Crud<T> : ControllerBase { [Lock("k")] public void Save() { } }
        """;

    [Theory]
    [InlineData("void Run() => orders.Submit();", true)]
    [InlineData("void Run() => ((IOrders)orders).Submit();", true)]
    [InlineData("void Run() => new Derived().Submit();", true)]
    [InlineData("void Run() => new Crud<int>().Save();", true)]
    [InlineData("void Run() => Task.Run(orders.Submit);", true)]
    [InlineData("void Run() => Hangfire.Jobs.Enqueue<Orders>(each => each.Submit());", true)]
    [InlineData("""[Lock("cart:{id}")] public void Run(int id) => orders.Pay(id);""", true)]
    [InlineData("""[Lock("order:{id}")] public void Run(int id, int other) => orders.Pay(other);""", true)]
    [InlineData("""[Lock("order:{id}", Shared = true)] public void Run(int id) => orders.Pay(id);""", true)]
    [InlineData("""void Run(int id) { using var h = locks.Acquire($"cart:{id}"); orders.Pay(id); }""", true)]
    [InlineData("""void Run(int id) { using (locks.Acquire($"order:{id}")) { } orders.Pay(id); }""", true)]
    [InlineData("""[Lock("order:{other}")] public void Run(int id, int other) => orders.Pay(id);""", true)]
    [InlineData("""[Lock("order:{key}")] public void Run(int key) => orders.Pay(key + 1);""", true)]
    [InlineData("""[Lock("order:{key:D5}")] public void Run(int key) => orders.Pay(key);""", true)]
    [InlineData("""[Lock("order:{day.Month}")] public void Run(DateOnly day) => orders.Pay(day.Year);""", true)]
    [InlineData("""[Lock("order:{orderId}")] public void Run(int orderId) => orders.Pay(orderId);""", false)]
    [InlineData("""[Lock("order:{KEY}")] public void Run(short key) => orders.Pay(note: "", id: key);""", false)]
    [InlineData("""[Lock("order:{day.year}")] public void Run(DateOnly day) => orders.Pay(day.Year);""", false)]
    [InlineData("void Run() => ((IOrders)orders).List();", false)]
    [InlineData("string Run() => nameof(orders.Submit);", false)]
    [InlineData("System.Linq.Expressions.Expression<Action<Orders>> link = each => each.Submit();", false)]
    [InlineData("""[Lock("order:{id}", TimeoutSeconds = 1)] public void Run(int id) => orders.Pay(id, "alias");""", false)]
    [InlineData("""void Run(int id) { using var h = locks.Acquire($"order:{id}"); orders.Pay(id); }""", false)]
    [InlineData("""Task Run(int id) => locks.RunAsync("order:" + id, async ct => orders.Pay(id));""", false)]
    public async Task ADirectCallToALockedActionIsAnError(string member, bool isRefused)
    {
        var problems = await AnalyzeAsync($"{Orders} class CallerController {{ Orders orders; ILockProvider locks; {member} }}");
        Assert.Equal(isRefused ? [("PAWL005", DiagnosticSeverity.Error)] : [], problems.Select(problem => (problem.Id, problem.Severity)));
    }

    [Theory]
    [InlineData("""class Api : ControllerBase, IPay { [Lock("k")] public void Pay() { } } class Client : IPay { public void Pay() { } }""")]
    [InlineData("""record ApiController(IPay service) : IPay { [Lock("k")] public void Pay() => service.Pay(); }""")]
    public async Task ACallThatMayReachAnotherImplementationIsAWarning(string types)
    {
        var problem = Assert.Single(await AnalyzeAsync($"interface IPay {{ void Pay(); }} {types} class Job {{ void Run(IPay pay) => pay.Pay(); }}"));
        Assert.Equal(("PAWL005", DiagnosticSeverity.Warning), (problem.Id, problem.Severity));
    }

    [Theory]
    [InlineData("Fact", true)]
    [InlineData("Theory", true)]
    [InlineData("Test", true)]
    [InlineData("TestCase", true)]
    [InlineData("TestCaseSource", true)]
    [InlineData("TestMethod", true)]
    [InlineData("DataTestMethod", true)]
    [InlineData("Route", false)]
    public async Task TestsAndTheirHelpersMayCallActionsAndLeaveATryUnchecked(string attribute, bool isTest)
    {
        var framework = CSharpCompilation.Create("Framework",
            [CSharpSyntaxTree.ParseText($"namespace Framework {{ public class {attribute}Attribute : System.Attribute {{ }} }}")],
            References, new(OutputKind.DynamicallyLinkedLibrary));
        var tests = CSharpCompilation.Create("Sample", [CSharpSyntaxTree.ParseText($$"""
            {{Usings}} {{Orders}}
            class OrderTests { [Framework.{{attribute}}] public void Submits() => new Orders().Submit(); }
            class Driver { void SubmitWhileBusy(ILockProvider locks) { using var held = locks.TryAcquire("busy"); new Orders().Submit(); } }
            """)], [.. References, framework.ToMetadataReference()], framework.Options);
        var problems = await tests.WithAnalyzers([.. Analyzers]).GetAnalyzerDiagnosticsAsync();
        Assert.Equal(isTest ? [] : ["PAWL005", "PAWL005", "PAWL006"], problems.Select(problem => problem.Id).Order());
    }

    [Fact]
    public async Task ATestAttributeOfTheApplicationExemptsOnlyItsClass()
    {
        var problem = Assert.Single(await AnalyzeAsync(Orders + """
            class FactAttribute : Attribute { }
            class OrderTests { [Fact] public void Submits() => Submit(); void Submit() => new Orders().Submit(); }
            class Job { void Run() => new Orders().Pay(1); }
            """));
        Assert.Contains("'Pay'", problem.GetMessage());
    }
}
