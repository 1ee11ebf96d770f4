using System.Text.Json;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>Values that the application treats as equal give the same lock, or an error.</summary>
public sealed class NameTests
{
    private static Task<WebApp> StartAsync(Action<WebApplication>? map = null, Type? controller = null) => WebApp.StartAsync(
        services => services.AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Long), map, controller ?? typeof(NamesController));

    private static async Task<string> ListAsync(Values v, ILockAdmin locks) =>
        string.Join(' ', (await locks.ListAsync()).Select(info => info.Name).Order(StringComparer.Ordinal));

    private static Task<WebApp> StartWithNameAsync(string template) => StartAsync(host => host.MapPost("/", ListAsync).WithLock(template));

    private static async Task AssertRefusedAsync(string message, Task<WebApp> start) =>
        Assert.Contains(message, (await Assert.ThrowsAsync<InvalidOperationException>(() => start)).Message);

    [Theory]
    [InlineData("Decimal", "10", "10", "10.00", "1e1")]
    [InlineData("Decimal:G", "0", "0.0", "-0.00")]
    [InlineData("Double", "0", "0", "-0.0")]
    [InlineData("Instant", "2030-01-01T23:00:00Z", "'2030-01-01T23:00:00Z'", "'2030-01-02T07:00:00+08:00'")]
    [InlineData("Instant:yyyyMMdd", "20300101", "'2030-01-01T23:00:00Z'", "'2030-01-02T07:00:00+08:00'")]
    [InlineData("Time:O", "2030-01-01T23:00:00.0000000Z", "'2030-01-01T23:00:00Z'", "'2030-01-01T23:00:00'")]
    [InlineData("Uri", "http://a.example/x", "'http://a.example/x'", "'HTTP://user:secret@A.example:80/%78#top'")]
    [InlineData("Bytes", "0102", "'AQI='")]
    [InlineData("Code", "A", "{'text':'a'}", "{'text':'A'}")]
    [InlineData("Ids", "1 2", "[1,2]", "[2,1,2]")]
    [InlineData("Lines.Price", "1 2.5", "[{'price':1.0},{'price':2.50},{'price':1}]")]
    [InlineData("Counts.Keys", "a b", "{'b':1,'a':2}")]
    public async Task EqualValuesGiveTheSameLocks(string placeholder, string names, params string[] spellings)
    {
        await using var app = await StartWithNameAsync($"{{v.{placeholder}}}");
        foreach (var json in spellings)
        {
            var body = JsonDocument.Parse($"{{'{placeholder.Split('.', ':')[0]}':{json}}}".Replace('\'', '"'));
            Assert.Equal((200, names), await app.PostAsync("/", body));
        }
    }

    [Theory]
    [InlineData("{v.Lines}", "is a Line, which has no stable text")]
    [InlineData("{v.Counts}", "no stable text")]
    [InlineData("{v.Json}", "no stable text")]
    [InlineData("{v.Pair}", "no stable text")]
    [InlineData("{v.Objects}", "no stable text")]
    [InlineData("{v.Code.Text:upper}", "a String takes none")]
    [InlineData("{v.Ids}:{v.Lines.Price}", "second collection")]
    public Task AValueWithoutAStableTextStopsTheHost(string template, string message) =>
        AssertRefusedAsync(message, StartWithNameAsync(template));

    [Fact]
    public Task ACollectionCannotHaveAMinimumHold() => AssertRefusedAsync("cannot have MinHoldSeconds",
        StartAsync(host => host.MapPost("/", ListAsync).WithLock(new LockAttribute("{v.Ids}") { MinHoldSeconds = 1 })));

    [Fact]
    public async Task ACollectionNeedsOneTo256DifferentValues()
    {
        await using var app = await StartWithNameAsync("id:{v.Ids}:x");
        int?[]?[] invalid = [null, [], [1, null], [.. Enumerable.Range(0, 257)]];
        foreach (var ids in invalid)
            Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync("/", new { ids }));
        Assert.Equal((200, "id:7:x"), await app.PostAsync("/", new { ids = Enumerable.Repeat(7, 300) }));
        Assert.Equal(200, (await app.PostAsync("/", new { ids = Enumerable.Range(0, 256) })).Status);
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task AnEmptyCollectionIsAnErrorOnlyIfNoNameRemains(bool separateLocks)
    {
        await using var app = await StartAsync(host => _ = separateLocks
            ? host.MapPost("/", ListAsync).WithLock("price:{v.Lines.Price}").WithLock("id:{v.Ids}").WithLock("{v.Counts.Keys}")
            : host.MapPost("/", ListAsync).WithLock("id:{v.Ids}", "price:{v.Lines.Price}"));
        Assert.Equal((200, "id:1"), await app.PostAsync("/", new { ids = new[] { 1 }, lines = Array.Empty<Line>() }));
        Assert.Equal((200, "id:1"), await app.PostAsync("/", new { ids = new[] { 1 } }));
        Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync("/", new { ids = Array.Empty<int>() }));
    }

    [Theory, InlineData("/together"), InlineData("/apart")]
    public async Task GetLockDoesNotGuessAmongSeveralNames(string path)
    {
        static async Task CheckAsync(HttpContext http, ILockAdmin admin)
        {
            Assert.Contains("GetLock(name)", Assert.Throws<InvalidOperationException>(http.GetLock).Message);
            Assert.Throws<InvalidOperationException>(() => http.GetLock("c"));
            foreach (var name in new[] { "a", "b" })
            {
                var token = (await admin.InspectAsync(name))!.Holders[0].FencingToken;
                Assert.All([http.GetLock(name), http.Locks.GetLock(name)], held => Assert.Equal((name, token), (held.Name, held.FencingToken)));
            }
        }
        await using var app = await StartAsync(host =>
        {
            host.MapPost("together", CheckAsync).WithLock("a", "b");
            host.MapPost("apart", CheckAsync).WithLock("a").WithLock("b");
        });
        Assert.Equal((200, ""), await app.PostAsync(path));
    }

    [Fact]
    public async Task ADefaultValueGivesTheSameLockAsAnExplicitOne()
    {
        await using var app = await StartAsync();
        foreach (var path in new[] { "/day", "/day?day=1", "/day?day=monday" })
            Assert.Equal((200, "Monday"), await app.PostAsync(path));
    }

    [Theory, InlineData("/action-filter"), InlineData("/endpoint-filter"), InlineData("/template"), InlineData("/delegate")]
    public async Task TheEndpointDoesNotRunIfAFilterChangesTheName(string path)
    {
        await using var app = await StartAsync(host =>
        {
            host.MapControllers().AddEndpointFilter(TrimAttribute.FilterAsync);
            var group = host.MapGroup("").AddEndpointFilter(TrimAttribute.FilterAsync);
            var handler = (string sku, Work work, HttpContext http) => work.RunAsync(http, default);
            group.MapPost("template", handler).WithLock("{sku}").WithLock("inner");
            group.MapPost("delegate", handler).WithLock(call => call.GetArgument<string>(0));
        });
        var runs = 0;
        app.Work.Run = (_, _) => Task.FromResult(++runs);
        Assert.Equal((200, "done"), await app.PostAsync($"{path}?sku=tea"));
        Assert.Equal(500, (await app.PostAsync($"{path}?sku=tea%20")).Status);
        Assert.Equal(1, runs);
        Assert.Contains(app.Log.Entries, entry => entry.Error?.Message.Contains("Normalize the value") == true);
        await app.ReleasedAsync();
    }

    [Fact]
    public async Task AnActionFilterAloneCannotChangeTheName()
    {
        await using var app = await StartAsync();
        Assert.Equal(500, (await app.PostAsync("/action-filter?sku=tea%20")).Status);
    }

    [Theory, InlineData("/counted"), InlineData("/counted-handler")]
    public async Task WithoutAFilterTheNameIsComputedOnce(string path)
    {
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Long)
                .Configure<MvcOptions>(options => options.Filters.Remove(options.Filters.OfType<Work>().Single())),
            host => host.MapPost("counted-handler", (HttpContext http) => http.GetLock().Name).WithLock(new CountedLockAttribute()),
            typeof(NamesController));
        Assert.Equal((200, "call:1"), await app.PostAsync(path));
    }

    [Fact]
    public async Task TheRawTextOfABoundValueStopsTheHost()
    {
        static Task<WebApp> Map(Delegate handler, string name = "{@route:id}") =>
            StartAsync(host => host.MapPost("/{id}", handler).WithLock(name));

        await AssertRefusedAsync("Write {ID}", Map((int ID) => ""));
        await AssertRefusedAsync("Write {order}", Map(([FromRoute(Name = "id")] int order) => ""));
        await AssertRefusedAsync("Write {query.Order}", Map(([AsParameters] OrderQuery query) => ""));
        await AssertRefusedAsync("Write {key}", Map(([FromHeader(Name = "X-Key")] Guid key) => "", "{@header:x-key}"));
        await AssertRefusedAsync("Write {customer.Id}", StartAsync(controller: typeof(BoundModelController)));
        await using var bodyIsNotTheRoute = await Map((Customer customer) => "");
    }

    [Fact]
    public async Task ARepeatedHeaderGives400()
    {
        await using var app = await StartWithNameAsync("{@header:Key}");
        app.Work.Middleware = (http, next) =>
        {
            http.Request.Headers["Key"] = new(["a", "a"]); // HttpClient would join them
            return next();
        };
        Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync("/", new { }));
    }

    [Fact]
    public async Task OfTwoLocksTheOneThatRejectsARepeatComesFirst()
    {
        await using var app = await StartAsync();
        var stock = await app.Locks.AcquireAsync("a:stock");
        var first = app.PostAsync("/two");
        await app.Locks.Queued("a:stock", 1);
        Assert.Equal((409, LockProblemTypes.Busy), await app.PostAsync("/two"));
        await stock.DisposeAsync();
        Assert.Equal((200, "a:stock"), await first);
    }

    [Theory, InlineData("/two-tries"), InlineData("/permit")]
    public async Task ABusySecondLockDoesNotUseUpTheMinimumHold(string path)
    {
        await using var app = await StartAsync(host => host.MapPost("permit", () => { })
            .WithLock(new LockAttribute("b:click") { MinHoldSeconds = 600, Limit = 1 })
            .WithLock(new LockAttribute("a:stock") { TimeoutSeconds = 0 }));
        await using (await app.Locks.AcquireAsync("a:stock"))
            Assert.Equal(409, (await app.PostAsync(path)).Status);
        await app.ReleasedAsync();
        Assert.Equal(200, (await app.PostAsync(path)).Status);
        await Eventually(() => app.Locks.CanEnter("a:stock"));
        Assert.False(await app.Locks.CanEnter(new("b:click") { Limit = path == "/permit" ? 1 : null }, Short));
    }

    [Fact]
    public async Task AnOverrideReplacesAnInheritedLockOfTheSameName()
    {
        await using var app = await StartAsync(controller: typeof(DerivedController));
        Assert.Equal(200, (await app.PostAsync("/export")).Status);
        await AssertRefusedAsync("has it twice", StartAsync(controller: typeof(TwiceController)));
    }

    public sealed record Line(decimal Price);

    public sealed record Code(string Text)
    {
        public override string ToString() => Text.ToUpperInvariant();
    }

    public sealed record Values(decimal Decimal, double Double, DateTimeOffset Instant, DateTime Time, Uri Uri, byte[] Bytes,
        Code Code, int?[] Ids, List<Line> Lines, Dictionary<string, int> Counts, JsonElement Json, (int, decimal) Pair, object[] Objects);

    public sealed record OrderQuery([FromRoute(Name = "id")] int Order);
}

public sealed class TrimAttribute : ActionFilterAttribute
{
    public static ValueTask<object?> FilterAsync(EndpointFilterInvocationContext call, EndpointFilterDelegate next)
    {
        call.Arguments[0] = call.GetArgument<string>(0).Trim();
        return next(call);
    }

    public override void OnActionExecuting(ActionExecutingContext context) =>
        context.ActionArguments["sku"] = ((string)context.ActionArguments["sku"]!).Trim();
}

/// <summary>Gives a new name each time that it is asked within a request, so a second call fails the request.</summary>
public sealed class CountedLockAttribute() : LockAttribute(
    call => $"call:{call.HttpContext.Items["calls"] = (call.HttpContext.Items["calls"] as int? ?? 0) + 1}");

public class NamesController(Work work) : ControllerBase
{
    [HttpPost("counted"), CountedLock]
    public string Counted() => HttpContext.GetLock().Name;

    [HttpPost("day"), Lock("{day}")]
    public string Day(DayOfWeek? day = DayOfWeek.Monday) => HttpContext.GetLock().Name;

    [HttpPost("action-filter"), Lock("{sku}"), Trim]
    public Task<string> Trimmed(string sku) => work.RunAsync(HttpContext, default);

    [HttpPost("endpoint-filter"), Lock("{sku}")]
    public Task<string> Plain(string sku) => work.RunAsync(HttpContext, default);

    [HttpPost("two"), Lock("a:stock"), Lock("b:click", MinHoldSeconds = 600)]
    public string Two() => HttpContext.GetLock("a:stock").Name;

    [HttpPost("two-tries"), Lock("a:stock", TimeoutSeconds = 0.01), Lock("b:click", MinHoldSeconds = 600)]
    public void TwoTries() { }

    [HttpPost("export"), Lock("export", Limit = 1)]
    public virtual void Export() { }
}

public sealed class DerivedController(Work work) : NamesController(work)
{
    [Lock("export", Limit = 1, TimeoutSeconds = 0)]
    public override void Export() { }
}

public sealed class TwiceController : ControllerBase
{
    [HttpPost("twice"), Lock("k"), Lock("k", Shared = true)]
    public void Submit() { }
}

public sealed class BoundModelController : ControllerBase
{
    [HttpPost("customers/{id}"), Lock("{@route:id}")]
    public void Submit(Customer customer) { }
}
