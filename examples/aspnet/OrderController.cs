using Microsoft.AspNetCore.Mvc;
using Pawl.AspNetCore;

namespace OrderApi;

[ApiController, Route("api/order")]
public sealed class OrderController(OrderService orders, OrderDb db) : ControllerBase
{
    [HttpPost("submit"), Lock("lock:order:{request.OrderId}")] // 409 after 5 s of waiting; 503 on an outage
    public async Task<ActionResult<Receipt>> Submit(OrderRequest request, CancellationToken ct)
    {
        try
        {
            return await orders.SubmitAsync(request, ct);
        }
        catch (OrderRejectedException error)
        {
            return Problem(error.Message, statusCode: StatusCodes.Status409Conflict);
        }
    }

    [HttpGet("{orderId}")]
    public async Task<ActionResult<Order>> Get(string orderId, CancellationToken ct) =>
        await db.Orders.FindAsync([orderId], ct) is { } order ? order : NotFound();

    [HttpGet("/api/stock/{sku}")]
    public async Task<ActionResult<Product>> GetStock(string sku, CancellationToken ct) =>
        await db.Products.FindAsync([sku], ct) is { } product ? product : NotFound();
}
