using System.ComponentModel.DataAnnotations;
using Microsoft.EntityFrameworkCore;

namespace OrderApi;

public sealed record Order([property: Key] string OrderId, string UserId, string Sku, int Quantity);

public sealed record Product([property: Key] string Sku, int Stock);

public sealed class OrderDb(DbContextOptions<OrderDb> options) : DbContext(options)
{
    public DbSet<Order> Orders => Set<Order>();
    public DbSet<Product> Products => Set<Product>();

    protected override void OnModelCreating(ModelBuilder model) =>
        model.Entity<Product>().HasData(new Product("default", Stock: 100));
}
