using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;

/// <summary>
/// The ways in which applications arrange scopes and commits. Each sells exactly its stock, or fails loudly. The shapes
/// that oversell are those that the reference lists. test_dotnet.py supplies Redis and PostgreSQL.
/// </summary>
public sealed class ApplicationShapes
{
    private const int InitialStock = 5, Buyers = 10;
    private const string Name = "order:tea"; // also the lock of /mvc/order/tea

    private enum Outcome { SellsTheStock, IsRefused, WaitsForItself, Oversells }

    private sealed record Shape(Outcome Expected, Func<HttpContext, Task> Buy, string Path = "/mvc/unlocked");

    private static readonly Dictionary<string, Shape> Shapes = new()
    {
        ["the request's own services"] = new(Outcome.SellsTheStock, http => SellAndCommitAsync(http.RequestServices)),
        ["a needless declaration under [Lock]"] = new(Outcome.SellsTheStock, http => SellAndCommitAsync(Bind(http.RequestServices)), "/mvc/order/tea"),
        ["a background scope"] = new(Outcome.SellsTheStock, http => InBackground(http, scope => SellAndCommitAsync(Bind(scope)))),
        ["an undeclared background scope"] = new(Outcome.IsRefused, http => InBackground(http, SellAndCommitAsync)),
        ["an import that repeats a product"] = new(Outcome.SellsTheStock, async http =>
        {
            for (var row = 0; row < 2; row++)
                await InScope(http.RequestServices, scope => SellAndCommitAsync(Bind(scope)));
        }),
        ["batches, each in one scope with one DbContext"] = new(Outcome.SellsTheStock, http => InBackground(http, async scope =>
        {
            for (var job = 0; job < 2; job++)
                await SellAndCommitAsync(Bind(scope));
        })),
        ["a consumer declares, and its framework commits later"] = new(Outcome.SellsTheStock, http => InBackground(http, async scope =>
        {
            await Task.Run(() => SellAsync(LocksOf(Bind(scope)), scope));
            await CommitAsync(scope);
        })),
        ["an inner scope locks and the request commits, as in ABP's local events"] = new(Outcome.IsRefused,
            http => HandleEventAsync(http.RequestServices, LocksOf)),
        ["a handler's scope locks and its job commits, as in ABP's inbox"] = new(Outcome.IsRefused,
            http => InBackground(http, unit => HandleEventAsync(unit, LocksOf))),
        ["a handler uses the locks of the scope that commits, as in the recipe for ABP"] = new(Outcome.SellsTheStock,
            http => InBackground(http, unit => HandleEventAsync(unit, _ => LocksOf(Bind(unit))))),
        ["a false declaration"] = new(Outcome.Oversells,
            http => HandleEventAsync(http.RequestServices, handler => LocksOf(Bind(handler)), commitsAfterAllReads: true)),
        ["a tenant's services replace the request's"] = new(Outcome.SellsTheStock, http => AsTenant(http, SellAndCommitAsync)),
        ["injected before a tenant's services replace the request's"] = new(Outcome.SellsTheStock, http =>
        {
            var locks = http.Locks;
            return AsTenant(http, tenant => SellAndCommitAsync(locks, tenant));
        }),
        ["a tenant's scope ends before the request commits"] = new(Outcome.SellsTheStock, async http =>
        {
            var request = http.RequestServices;
            await AsTenant(http, tenant => SellAsync(LocksOf(tenant), request));
            await CommitAsync(request);
        }),
        ["a singleton's locks in another scope"] = new(Outcome.IsRefused,
            http => InScope(http.RequestServices, scope => SellAndCommitAsync(scope.GetRequiredService<Singleton>().Locks, scope))),
        ["an awaited scope under [Lock]"] = new(Outcome.WaitsForItself,
            http => InScope(http.RequestServices, scope => LocksOf(Bind(scope)).HoldAsync(Name, Short)), "/mvc/order/tea"),
    };

    public static TheoryData<string> Names => [.. Shapes.Keys];

    [Theory(Explicit = true), MemberData(nameof(Names))]
    public async Task EachShapeHasItsOutcome(string name)
    {
        var shape = Shapes[name];
        await using var app = await WebApp.StartAsync(services => services.AddSingleton<Singleton>()
            .AddPawl(Environment.GetEnvironmentVariable("PAWL_URL"), options => (options.WaitTimeout, options.Prefix) = (Long, $"{Guid.NewGuid()}:"))
            .AddDbContext<Shop>(options => options.UseNpgsql(Environment.GetEnvironmentVariable("DATABASE"))));
        await using var setup = app.Host.Services.CreateAsyncScope();
        var shop = setup.ServiceProvider.GetRequiredService<Shop>();
        await shop.RestockAsync();

        app.Work.Run = (http, _) => shape.Buy(http);
        var replies = await Task.WhenAll(Enumerable.Range(0, Buyers).Select(_ => app.PostAsync(shape.Path)));

        var (status, sales, message) = shape.Expected switch
        {
            Outcome.SellsTheStock => (200, InitialStock, null),
            Outcome.Oversells => (200, Buyers, null),
            Outcome.IsRefused => (500, 0, "BindToScope"),
            _ => (500, 0, "its own request"),
        };
        Assert.All(replies, reply => Assert.Equal(status, reply.Status));
        Assert.Equal(sales, await shop.Sales.CountAsync());
        if (message is not null)
            await Eventually(() => app.Log.Entries.Count(entry => entry.Error?.Message.Contains(message) == true) == Buyers);
        await app.ReleasedAsync();
    }

    private static IScopedLocks LocksOf(IServiceProvider scope) => scope.GetRequiredService<IScopedLocks>();

    private static IServiceProvider Bind(IServiceProvider scope)
    {
        LocksOf(scope).BindToScope();
        return scope;
    }

    private static async Task InScope(IServiceProvider parent, Func<IServiceProvider, Task> work)
    {
        await using var scope = parent.CreateAsyncScope();
        await work(scope.ServiceProvider);
    }

    private static Task InBackground(HttpContext http, Func<IServiceProvider, Task> work)
    {
        using (ExecutionContext.SuppressFlow())
            return Task.Run(() => InScope(http.RequestServices, work));
    }

    private static Task AsTenant(HttpContext http, Func<IServiceProvider, Task> work) => InScope(http.RequestServices, async tenant =>
    {
        (var original, http.RequestServices) = (http.RequestServices, tenant);
        await work(tenant);
        http.RequestServices = original;
    });

    private static async Task HandleEventAsync(
        IServiceProvider unit, Func<IServiceProvider, IScopedLocks> findLocks, bool commitsAfterAllReads = false)
    {
        await InScope(unit, handler => SellAsync(findLocks(handler), unit));
        await Eventually(() => !commitsAfterAllReads || unit.GetRequiredService<Singleton>().Reads == Buyers);
        await CommitAsync(unit);
    }

    private static Task SellAndCommitAsync(IServiceProvider scope) => SellAndCommitAsync(LocksOf(scope), scope);

    private static async Task SellAndCommitAsync(IScopedLocks locks, IServiceProvider scope)
    {
        await SellAsync(locks, scope);
        await CommitAsync(scope);
    }

    private static Task SellAsync(IScopedLocks locks, IServiceProvider scope) => locks.RunAndHoldAsync(Name, async ct =>
    {
        var shop = scope.GetRequiredService<Shop>();
        var product = await shop.Products.SingleAsync(ct);
        scope.GetRequiredService<Singleton>().Reads++;
        if (product.Stock == 0)
            return;
        product.Stock--;
        shop.Sales.Add(new());
    });

    private static async Task CommitAsync(IServiceProvider scope)
    {
        await Task.Delay(20); // lets the next buyer read, if the lock has ended too early
        LocksOf(scope).ThrowIfLost();
        await scope.GetRequiredService<Shop>().SaveChangesAsync();
    }

    private sealed class Singleton(IScopedLocks locks)
    {
        public IScopedLocks Locks => locks;
        public int Reads { get; set; }
    }

    private sealed class Product
    {
        public int Id { get; set; }
        public int Stock { get; set; }
    }

    private sealed class Sale
    {
        public int Id { get; set; }
    }

    private sealed class Shop(DbContextOptions<Shop> options) : DbContext(options)
    {
        public DbSet<Product> Products => Set<Product>();
        public DbSet<Sale> Sales => Set<Sale>();

        public async Task RestockAsync()
        {
            await Database.EnsureCreatedAsync();
            await Sales.ExecuteDeleteAsync();
            await Products.ExecuteDeleteAsync();
            Products.Add(new() { Stock = InitialStock });
            await SaveChangesAsync();
        }
    }
}
