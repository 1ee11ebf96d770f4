using Microsoft.CodeAnalysis;

// Results of RunAsync that would do their work after the release.
public sealed partial class AnalyzerTests
{
    [Theory]
    [InlineData("Task.Delay(1)", true)]
    [InlineData("table.Where(n => n > 0)", true)]
    [InlineData("list.Order()", true)]
    [InlineData("(1, list.ToAsyncEnumerable())", true)]
    [InlineData("Results.Ok(table.Where(n => n > 0))", true)]
    [InlineData("TypedResults.Ok(from n in table select n + 1)", true)]
    [InlineData("(1, list.Count > 0 ? Results.Json(new { table }) : Results.NotFound())", true)]
    [InlineData("list.Select(n => n)", false)]
    [InlineData("(1, list.Select(n => n), Task.CompletedTask)", false)]
    [InlineData("table.Where(n => n > 0).AsEnumerable()", false)]
    [InlineData("Results.Ok(table.Where(n => n > 0).ToList())", false)]
    [InlineData("Results.Ok(new { Count = table.Count() })", false)]
    [InlineData("Results.Ok(table.ToList().AsQueryable().Where(n => n > 0))", false)]
    [InlineData("Results.Ok(unknown)", false)]
    public async Task AResultThatCannotBeFinishedIsAnError(string result, bool isRefused)
    {
        var problems = await AnalyzeAsync($$"""
            interface DbSet<T> : IQueryable<T>;
            record Worker(ILockProvider locks, IScopedLocks scoped, DbSet<int> table,
                IQueryable<int> unknown, List<int> list)
            {
                Task Run() => locks.RunAsync("k", async ct => { return {{result}}; });
                Task Hold() => scoped.RunAndHoldAsync("k", async ct => table.Where(n => n > 0));
            }
            """);
        Assert.Equal(isRefused ? [("PAWL011", DiagnosticSeverity.Error)] : [],
            problems.Select(problem => (problem.Id, problem.Severity)));
    }
}
