using System.ComponentModel.DataAnnotations;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Pawl;

namespace OrderApi;

public sealed record OrderRequest(
    [Required, StringLength(128)] string OrderId,
    [Required, StringLength(128)] string UserId,
    [Required, StringLength(128)] string Sku = "default",
    [Range(1, 1000)] int Quantity = 1);

public sealed record Receipt(Order Order, bool Duplicate);

public sealed class OrderRejectedException(string message) : Exception(message);

public sealed class OrderService(ILockProvider locks, LockStore store, OrderDb db, PaymentGateway payments)
{
    private const string OutOfStock = "The product is unknown or out of stock.";

    public async Task<Receipt> SubmitAsync(OrderRequest request, CancellationToken ct)
    {
        // The service does not rely on its caller's lock. Under the controller's, this re-enters without a round trip.
        await using var handle = await locks.AcquireAsync($"lock:order:{request.OrderId}", cancellationToken: ct);

        // A database that stores the lock needs no fence, because it can check the lock itself.
        var fence = store.IsTheDatabase ? null : new Fence(handle);
        var order = new Order(request.OrderId, request.UserId, request.Sku, request.Quantity);

        // In a flash sale, the buyers of one product wait here instead of exhausting the database's connections.
        // The payment is slow, so it stays outside this lock, and the commit checks the stock again.
        await using (var turn = await locks.TryAcquireAsync($"lock:product:{order.Sku}", TimeSpan.FromSeconds(5), ct))
        {
            if (turn is null)
                throw new OrderRejectedException("Too many people are buying this product. Try again.");
            // Claim before reading, so that an earlier holder cannot write after this one has read.
            if (fence is not null)
                await fence.ClaimAsync(db.Database.GetDbConnection(), ct);
            if (await db.Orders.FindAsync([order.OrderId], ct) is { } existing)
            {
                return existing == order
                    ? new Receipt(existing, Duplicate: true)
                    : throw new OrderRejectedException("Another order has this id.");
            }
            if (!await InStock(order).AnyAsync(ct))
                throw new OrderRejectedException(OutOfStock);
        }

        await payments.AuthorizeAsync(order); // lapses unless the order is committed

        // From here on, finish even if the client has gone. If the lock was lost meanwhile, the commit fails.
        await db.Database.CreateExecutionStrategy().ExecuteAsync(() => CommitAsync(order, handle, fence));
        return new Receipt(order, Duplicate: false);
    }

    private IQueryable<Product> InStock(Order order) =>
        db.Products.Where(product => product.Sku == order.Sku && product.Stock >= order.Quantity);

    /// <summary>EnableRetryOnFailure runs this again after a broken connection.</summary>
    private async Task CommitAsync(Order order, ILockHandle handle, Fence? fence)
    {
        db.Entry(order).State = EntityState.Detached; // a failed attempt has left it tracked
        await using var transaction = await db.Database.BeginTransactionAsync();
        if (fence is not null)
            await fence.CheckAsync(transaction.GetDbTransaction());
        else
            await handle.AssertHeldAsync(transaction.GetDbTransaction());
        if (await db.Orders.AnyAsync(saved => saved.OrderId == order.OrderId))
            return; // the last attempt was committed, and only its reply was lost
        var reserved = await InStock(order).ExecuteUpdateAsync(
            set => set.SetProperty(product => product.Stock, product => product.Stock - order.Quantity));
        if (reserved == 0)
            throw new OrderRejectedException(OutOfStock);
        db.Orders.Add(order);
        await db.SaveChangesAsync();
        await transaction.CommitAsync();
    }
}

/// <summary>Stands for a slow external call. A real one would send the order id as its idempotency key.</summary>
public class PaymentGateway(IConfiguration configuration, ILogger<PaymentGateway> logger)
{
    public virtual Task AuthorizeAsync(Order order)
    {
        logger.LogInformation("Authorizing the payment for order {OrderId}", order.OrderId);
        return Task.Delay(configuration.GetValue("PaymentMs", 100));
    }
}
