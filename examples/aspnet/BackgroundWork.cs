using Microsoft.EntityFrameworkCore;
using Pawl.Scheduling;

namespace OrderApi;

/// <summary>Runs continuously, on one instance.</summary>
public sealed class StockMonitor(OrderDb db, ILogger<StockMonitor> logger) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken ct)
    {
        using var timer = new PeriodicTimer(TimeSpan.FromSeconds(10));
        while (await timer.WaitForNextTickAsync(ct))
        {
            foreach (var product in await db.Products.AsNoTracking().Where(product => product.Stock < 10).ToListAsync(ct))
                logger.LogInformation("Only {Stock} of {Sku} are left", product.Stock, product.Sku);
        }
    }
}

/// <summary>Runs once a minute, however many instances there are.</summary>
public sealed class SalesReport(OrderDb db, ILogger<SalesReport> logger) : IScheduledJob
{
    public async Task RunAsync(ScheduledRun run, CancellationToken ct) =>
        logger.LogInformation("{Count} orders at {Time:t}", await db.Orders.CountAsync(ct), run.DueTime);
}
