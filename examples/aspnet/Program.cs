using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.EntityFrameworkCore.Storage;
using OpenTelemetry.Metrics;
using OrderApi;
using Pawl;
using Pawl.AspNetCore;

var builder = WebApplication.CreateBuilder(args);

var store = LockStore.From(builder.Configuration, builder.Environment);
builder.Services.AddSingleton(store).AddPawl(store.Address, options => options.MaxHold = builder.Configuration.GetValue<TimeSpan?>("MaxHold"));
builder.Services.AddHealthChecks().AddPawl();
builder.Services.AddOpenTelemetry().WithMetrics(metrics => metrics.AddMeter("Pawl").AddPrometheusExporter());
builder.Services.AddLeaderService<StockMonitor>("lock:stock-monitor");
builder.Services.AddScheduledJob<SalesReport>("lock:sales-report", "* * * * *");

builder.Services.AddDbContext<OrderDb>(options =>
{
    if (builder.Configuration.GetConnectionString("PostgreSQL") is { } postgres)
        options.UseNpgsql(postgres, npgsql => npgsql.EnableRetryOnFailure());
    else
        options.UseSqlite(builder.Configuration.GetConnectionString("Sqlite"));
});
builder.Services.AddScoped<OrderService>();
builder.Services.AddSingleton<PaymentGateway>();
builder.Services.AddControllers();
builder.Services.AddProblemDetails(options => options.CustomizeProblemDetails = context =>
{
    if (context.ProblemDetails.Type == LockProblemTypes.Busy)
        context.ProblemDetails.Extensions["message"] = "当前订单正在处理中，请勿重复提交";
});

var app = builder.Build();
app.MapControllers();
app.MapHealthChecks("/readyz");
app.MapPrometheusScrapingEndpoint();
app.MapPawlDashboard("/locks"); // outside Development, add RequireAuthorization with your policy

// Instances that start together must not create the tables together.
var schemaLock = new LockRequest("lock:order-api:schema") { MaxHold = TimeSpan.FromMinutes(10) };
await app.Services.GetRequiredService<ILockProvider>().RunAsync(schemaLock, async ct =>
{
    await using var scope = app.Services.CreateAsyncScope();
    var database = scope.ServiceProvider.GetRequiredService<OrderDb>().Database;
    if (!store.IsTheDatabase)
    {
        await database.EnsureCreatedAsync(ct);
        await Fence.CreateTableAsync(database.GetDbConnection(), ct);
    }
    // EnsureCreated does nothing in a database that has any tables, and this one has pawl's.
    else if (await database.SqlQuery<bool>($"""SELECT to_regclass('"Orders"') IS NULL AS "Value" """).SingleAsync(ct))
    {
        await database.GetService<IRelationalDatabaseCreator>().CreateTablesAsync(ct);
    }
}, timeout: TimeSpan.FromMinutes(1));

app.Run();
