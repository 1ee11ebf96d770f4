using Medallion.Threading;
using Medallion.Threading.Redis;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Routing;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Pawl;
using Pawl.AspNetCore;
using StackExchange.Redis;

/// <summary>The same action under different locks, in a controller and as a minimal API.</summary>
[ApiController, Route("[action]/{workMs}/{id}")]
public sealed class OrdersController(ILockProvider pawl, IDistributedLockProvider peer) : ControllerBase
{
    static readonly TimeSpan Timeout = TimeSpan.FromSeconds(5);

    public static void Serve(string redis, string port)
    {
        var builder = WebApplication.CreateBuilder();
        builder.Logging.SetMinimumLevel(LogLevel.Warning);
        builder.Services.AddControllers();
        builder.Services.AddPawl(redis);
        builder.Services.AddSingleton<IDistributedLockProvider>(
            new RedisDistributedSynchronizationProvider(ConnectionMultiplexer.Connect(redis).GetDatabase()));
        var app = builder.Build();
        app.MapControllers();
        MapMinimalApi(app.MapGroup("minimal"));
        app.Run($"http://127.0.0.1:{port}");
    }

    [Lock("order:{id}")]
    public Task<IActionResult> RequestScope(string id, int workMs) => SubmitAsync(id, workMs);

    [Lock("order:{id}", Scope = LockScope.Action)]
    public Task<IActionResult> ActionScope(string id, int workMs) => SubmitAsync(id, workMs);

    public async Task<IActionResult> Acquire(string id, int workMs)
    {
        await using var handle = await pawl.AcquireAsync($"order:{id}", Timeout, HttpContext.RequestAborted);
        return await SubmitAsync(id, workMs);
    }

    public async Task<IActionResult> DistributedLock(string id, int workMs)
    {
        await using var handle = await peer.AcquireLockAsync($"order:{id}", Timeout, HttpContext.RequestAborted);
        return await SubmitAsync(id, workMs);
    }

    async Task<IActionResult> SubmitAsync(string id, int workMs)
    {
        await Task.Delay(workMs);
        return Ok(new { id, status = "created" });
    }

    static void MapMinimalApi(RouteGroupBuilder routes)
    {
        routes.MapGet("RequestScope/{workMs}/{id}", Submit).WithLock("order:{id}");
        routes.MapGet("ActionScope/{workMs}/{id}", Submit).WithLock(new LockAttribute("order:{id}") { Scope = LockScope.Action });
        routes.MapGet("Acquire/{workMs}/{id}", async (string id, int workMs, ILockProvider locks, CancellationToken aborted) =>
        {
            await using var handle = await locks.AcquireAsync($"order:{id}", Timeout, aborted);
            return await Submit(id, workMs);
        });
        routes.MapGet("DistributedLock/{workMs}/{id}", async (string id, int workMs, IDistributedLockProvider locks, CancellationToken aborted) =>
        {
            await using var handle = await locks.AcquireLockAsync($"order:{id}", Timeout, aborted);
            return await Submit(id, workMs);
        });

        static async Task<object> Submit(string id, int workMs)
        {
            await Task.Delay(workMs);
            return new { id, status = "created" };
        }
    }
}
