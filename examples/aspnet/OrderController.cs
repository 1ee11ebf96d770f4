using Microsoft.AspNetCore.Mvc;
using Pawl;

namespace OrderApi;

[ApiController]
[Route("api/order")]
public sealed class OrderController(
    ILockProvider locks, OrderService orders, ILogger<OrderController> logger) : ControllerBase
{
    [HttpPost("submit")]
    public async Task<IActionResult> Submit(OrderRequest request, CancellationToken ct)
    {
        try
        {
            await using var handle =
                await locks.TryAcquireAsync($"order:{request.OrderId}", TimeSpan.FromSeconds(5), ct);
            if (handle is null)
                return Conflict(new { message = "当前订单正在处理中，请勿重复提交" });

            var receipt = await orders.SubmitAsync(request, handle.FencingToken, handle.LostToken);
            return receipt.Order.UserId == request.UserId
                ? Ok(receipt)
                : Conflict(new { message = "订单号已被其他用户使用" });
        }
        catch (Exception error) when (
            error is PawlException or OperationCanceledException && !ct.IsCancellationRequested)
        {
            // The store is down or the lock was lost. Never continue without the lock.
            logger.LogWarning(error, "The order was not submitted");
            return StatusCode(503, new { message = "系统繁忙，请稍后重试" });
        }
    }
}
