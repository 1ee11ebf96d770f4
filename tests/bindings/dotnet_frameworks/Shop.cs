using System.ComponentModel.DataAnnotations;
using MediatR;
using Microsoft.EntityFrameworkCore;

namespace Shop;

public class Product
{
    [Key]
    public string Sku { get; set; }
    public int Stock { get; set; }
}

public class ShopDb(DbContextOptions<ShopDb> options) : DbContext(options)
{
    public DbSet<Product> Products => Set<Product>();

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
