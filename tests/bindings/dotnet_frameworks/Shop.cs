using System.ComponentModel.DataAnnotations;
using MassTransit;
using MediatR;
using Microsoft.EntityFrameworkCore;

namespace Shop;

public class Product
{
    [Key]
    public string Sku { get; set; }
    public int Stock { get; set; }
}

public class Order
{
    public Guid Id { get; set; }
}

public class ShopDb(DbContextOptions<ShopDb> options) : DbContext(options)
{
    public DbSet<Product> Products => Set<Product>();
    public DbSet<Order> Orders => Set<Order>();

    /// <summary>Leaves the next buyer time to read, if the lock has been released too early.</summary>
    public override async Task<int> SaveChangesAsync(CancellationToken ct = default)
    {
        await Task.Delay(50, ct);
        return await base.SaveChangesAsync(ct);
    }
}

public record Sell(Cart Cart) : IRequest<bool>;

public class SellHandler(CartService carts) : IRequestHandler<Sell, bool>
{
    public Task<bool> Handle(Sell request, CancellationToken ct) => carts.SellAsync(request.Cart, ct);
}

public class CommitBehavior(ShopDb db) : IPipelineBehavior<Sell, bool>
{
    public async Task<bool> Handle(Sell request, RequestHandlerDelegate<bool> next, CancellationToken ct)
    {
        var sold = await next(ct);
        await db.SaveChangesAsync(ct);
        return sold;
    }
}

public class ConsumeLog : IConsumeObserver
{
    Task IConsumeObserver.PreConsume<T>(ConsumeContext<T> context) => Task.CompletedTask;

    Task IConsumeObserver.PostConsume<T>(ConsumeContext<T> context) => Console.Out.WriteLineAsync("cart consumed");

    Task IConsumeObserver.ConsumeFault<T>(ConsumeContext<T> context, Exception error) => Console.Out.WriteLineAsync($"{error}");
}
