// The application around the documentation's examples. test_dotnet.py pastes them in, and adds the documented classes.
using System.ComponentModel.DataAnnotations;
using System.Data.Common;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Storage;
using Pawl;
using Pawl.AspNetCore;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddDbContext<ShopDb>(db => db
    .UseNpgsql(builder.Configuration.GetConnectionString("Shop"), npgsql => npgsql.EnableRetryOnFailure())
    .AddInterceptors(new LoseFirstCommitReply()));
if (builder.Configuration["Locks"] == "postgresql")
{
    // Paste from docs/bindings/dotnet-reference.md: GetConnectionString("Shop")
}
else
{
    builder.Services.AddPawl(builder.Configuration.GetConnectionString("Redis"));
}
builder.Services.Configure<PawlOptions>(options => options.WaitTimeout = TimeSpan.FromMinutes(2));
builder.Services.AddScoped<LosingSale>().AddControllers();

var app = builder.Build();
app.UseWhen(http => http.Request.Query["commit"] == "middleware", branch => branch.UseMiddleware<UnitOfWorkMiddleware>());
app.UseWhen(http => http.Request.Query["catch"] == "UseExceptionHandler", branch => branch.UseExceptionHandler(_ => { }));
app.Use((http, next) => LosingSale.CatchAsync(http, "middleware", () => next(http)));
app.MapControllers();
var minimal = app.MapGroup("minimal").AddEndpointFilter(async (call, next) =>
{
    await LosingSale.CatchAsync(call.HttpContext, "filter", async () => await next(call));
    return Results.Empty;
});
minimal.MapPost("request", (LosingSale sale, HttpContext http) => sale.RunAsync(http)).WithLock(LosingSale.Name);
minimal.MapPost("service", (LosingSale sale, HttpContext http) => sale.RunAsync(http));
app.MapPost("/fence/{sku}", async (string sku, ILockProvider locks, ShopDb db) =>
{
    // Paste from docs/fencing.md: new Fence(handle)
});
app.MapPost("/assert-held/{sku}", async (string sku, ILockProvider locks, ShopDb db) =>
{
    await using var handle = await locks.AcquireAsync($"lock:stock:{sku}");
    var product = await db.Products.SingleOrDefaultAsync(product => product.Sku == sku);
    if (product is not { Stock: > 0 } || product.Sku != sku)
        return Results.UnprocessableEntity("Sold out");
    product.Stock--;

    await db.Database.CreateExecutionStrategy().ExecuteAsync(async () =>
    {
        await using var transaction = await db.Database.BeginTransactionAsync();
        // Paste from docs/fencing.md: AssertHeldAsync
        await db.SaveChangesAsync(acceptAllChangesOnSuccess: false);
        await transaction.CommitAsync();
    });
    db.ChangeTracker.AcceptAllChanges();
    return Results.Ok();
});

using (var scope = app.Services.CreateScope())
{
    var database = scope.ServiceProvider.GetRequiredService<ShopDb>().Database;
    await database.EnsureCreatedAsync();
    await Fence.CreateTableAsync(database.GetDbConnection());
}
app.Run();

public class Product
{
    [Key]
    public string Sku { get; set; }

    public int Stock { get; set; }
}

public class ShopDb(DbContextOptions options) : DbContext(options)
{
    public DbSet<Product> Products => Set<Product>();
}

/// <summary>Makes the checks that the reference requires of middleware.</summary>
public sealed class UnitOfWorkMiddleware(RequestDelegate next)
{
    public async Task InvokeAsync(HttpContext http, ShopDb db, IScopedLocks locks)
    {
        await next(http);
        if (http.Response.StatusCode >= 400)
            return;
        locks.ThrowIfLost();
        await db.SaveChangesAsync(locks.LostToken);
    }
}

[TypeFilter<UnitOfWorkFilter>]
public class UnitOfWorkController(ShopDb db) : ControllerBase
{
    // The filter must not save the change of a refused sale.
    [HttpPost("unit-of-work/{sku}"), Lock("lock:stock:{sku}")]
    public async Task<IActionResult> Sell(string sku)
    {
        var product = await db.Products.FindAsync(sku);
        return --product.Stock < 0 ? UnprocessableEntity() : Ok(product);
    }
}

/// <summary>A sale whose query says whether it loses its lock, which layer catches that, and which one commits.</summary>
public class LosingSale(ShopDb db, IScopedLocks locks, ILockAdmin admin)
{
    public const string Name = "lock:stock:tea";

    public static async Task CatchAsync(HttpContext http, string layer, Func<Task> next)
    {
        try
        {
            await next();
        }
        catch (LockLostException) when (http.Request.Query["catch"] == layer) { }
    }

    public async Task RunAsync(HttpContext http)
    {
        await CatchAsync(http, "endpoint", () => http.Request.Path.Value.EndsWith("service")
            ? locks.RunAndHoldAsync(Name, SellAsync)
            : SellAsync(http.RequestAborted));
        if (http.Request.Query["commit"] == "endpoint")
            await db.SaveChangesAsync(http.RequestAborted);

        async Task SellAsync(CancellationToken ct)
        {
            (await db.Products.FindAsync("tea")).Stock--;
            if (!http.Request.Query.ContainsKey("catch"))
                return;
            await admin.ForceReleaseAsync(Name);
            await Task.WhenAny(Task.Delay(Timeout.Infinite, ct));
            http.GetLock(Name).ThrowIfLost();
        }
    }
}

[Route("mvc/[action]"), TypeFilter<LosingSaleFilter>]
public class LosingSaleController(LosingSale sale) : ControllerBase
{
    [ActionName("request"), Lock(LosingSale.Name)]
    public Task RequestScope() => sale.RunAsync(HttpContext);

    [Lock(LosingSale.Name, Scope = LockScope.Action)]
    public Task Action() => sale.RunAsync(HttpContext);

    public Task Service() => sale.RunAsync(HttpContext);
}

public class LosingSaleFilter(ShopDb db, IScopedLocks locks) : IAsyncActionFilter, IExceptionFilter
{
    public Task OnActionExecutionAsync(ActionExecutingContext context, ActionExecutionDelegate next)
    {
        var query = context.HttpContext.Request.Query;
        return query["commit"] == "filter" ? new UnitOfWorkFilter(db, locks).OnActionExecutionAsync(context, CatchAsync) : CatchAsync();

        async Task<ActionExecutedContext> CatchAsync()
        {
            var executed = await next();
            if (query["catch"] == "filter")
                executed.Exception = null;
            return executed;
        }
    }

    public void OnException(ExceptionContext context)
    {
        var layer = context.HttpContext.Request.Query["catch"];
        context.ExceptionHandled = layer == "exception-filter";
        if (layer == "LockExceptionFilter")
            new LockExceptionFilter().OnException(context);
    }
}

/// <summary>Makes EF Core repeat a change of the stock that the database has committed.</summary>
public class LoseFirstCommitReply : DbTransactionInterceptor
{
    private int commits;

    public override Task TransactionCommittedAsync(DbTransaction transaction, TransactionEndEventData data, CancellationToken ct) =>
        data.Context.ChangeTracker.Entries<Product>().Any() && ++commits == 1 ? throw new TimeoutException() : Task.CompletedTask;
}
