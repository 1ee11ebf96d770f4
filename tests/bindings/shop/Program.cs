// The application around the documentation's examples. test_dotnet.py pastes them in, and adds the documented classes.
using System.ComponentModel.DataAnnotations;
using System.Data.Common;
using Microsoft.AspNetCore.Mvc;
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
    // Paste from docs/bindings/dotnet-configuration.md: GetConnectionString("Shop")
}
else
{
    builder.Services.AddPawl(builder.Configuration.GetConnectionString("Redis"));
}
builder.Services.Configure<PawlOptions>(options => options.WaitTimeout = TimeSpan.FromMinutes(2));
builder.Services.AddControllers();

var app = builder.Build();
app.MapControllers();
app.MapPost("/fence/{sku}", async (string sku, ILockProvider locks, ShopDb db) =>
{
    // Paste from docs/fencing.md: new Fence(handle)
});
app.MapPost("/assert-held/{sku}", async (string sku, ILockProvider locks, ShopDb db) =>
{
    // Paste from docs/fencing.md: AssertHeldAsync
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

/// <summary>Makes EF Core repeat a change of the stock that the database has committed.</summary>
public class LoseFirstCommitReply : DbTransactionInterceptor
{
    private int commits;

    public override Task TransactionCommittedAsync(DbTransaction transaction, TransactionEndEventData data, CancellationToken ct) =>
        data.Context.ChangeTracker.Entries<Product>().Any() && ++commits == 1 ? throw new TimeoutException() : Task.CompletedTask;
}
