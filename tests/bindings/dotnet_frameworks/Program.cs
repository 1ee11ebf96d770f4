// A shop on real frameworks. test_dotnet.py adds the guide's classes, and builds it from the packages.
using Abp.AspNetCore;
using Abp.AspNetCore.Dependency;
using Abp.Dependency;
using Microsoft.EntityFrameworkCore;
using Pawl;
using Pawl.AspNetCore;
using Prometheus;
using Serilog;
using Shop;

var builder = WebApplication.CreateBuilder(args);
var boilerplate = builder.Configuration["Framework"] == "boilerplate";
builder.Services.AddPawl(builder.Configuration.GetConnectionString("Redis"),
    options => (options.WaitTimeout, options.Lease) = (TimeSpan.FromSeconds(60), TimeSpan.FromSeconds(170)));
builder.Services.AddDbContext<ShopDb>(db =>
    db.UseNpgsql(builder.Configuration.GetConnectionString("Shop"), npgsql => npgsql.EnableRetryOnFailure()));
builder.Services.AddScoped<CartService>().AddProblemDetails().AddControllersWithViews();
builder.Services.AddSerilog(log => log.WriteTo.Console());
if (boilerplate)
{
    builder.Services.AddAbpWithoutCreatingServiceProvider<ShopModule>();
    builder.Host.UseCastleWindsor(IocManager.Instance.IocContainer);
}
else
{
    builder.Services.AddMediatR(mediator => mediator.RegisterServicesFromAssemblyContaining<Sell>().AddBehavior<CommitBehavior>());
}

var app = builder.Build();
if (boilerplate)
    app.UseAbp(options => options.UseCastleLoggerFactory = false);
app.UseSerilogRequestLogging();
app.UseHttpMetrics();
app.Use(async (http, next) =>
{
    await next(http);
    if (http.Request.Path == "/middleware")
        await http.RequestServices.GetRequiredService<ShopDb>().SaveChangesAsync(http.RequestAborted);
});
app.MapControllers();
app.MapMetrics();
app.MapPost("/middleware", (Cart cart, CartService carts, CancellationToken ct) => carts.SellAsync(cart, ct));
if (!boilerplate)
    app.MapPost("/mediatr", (Cart cart, MediatR.ISender sender, CancellationToken ct) => sender.Send(new Sell(cart), ct));

// For a browser. A payment runs until the test lets it finish.
var finish = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
app.MapGet("/form/{target}", (string target) =>
    Results.Content($"<form method=post action=/{target} target=reply></form><iframe name=reply></iframe>", "text/html"));
app.MapPost("/pay", PayAsync).WithLock("lock:pay");
app.MapPost("/pay-once", PayAsync).WithLock(new LockAttribute("lock:pay") { MinHoldSeconds = 120 });
app.MapGet("/finish", () => finish.SetResult());
app.MapGet("/paid", () => "paid");

try
{
    app.Services.GetRequiredService<IScopedLocks>().BindToScope();
}
catch (InvalidOperationException error)
{
    Console.WriteLine(error.Message);
}
await using (var job = app.Services.CreateAsyncScope())
{
    var locks = job.ServiceProvider.GetRequiredService<IScopedLocks>();
    locks.BindToScope();
    await locks.RunAndHoldAsync("lock:job", _ => Task.CompletedTask);
}
app.Run();

async Task<IResult> PayAsync(CancellationToken ct)
{
    Console.WriteLine("payment began");
    await finish.Task.WaitAsync(ct);
    Console.WriteLine("payment committed");
    return Results.Redirect("/paid");
}
