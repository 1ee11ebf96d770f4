using OrderApi;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddPawl(builder.Configuration.GetConnectionString("Redis"));
builder.Services.AddHealthChecks().AddPawl();
builder.Services.AddSingleton<OrderService>();
builder.Services.AddControllers();

var app = builder.Build();
app.UsePawl(); // one lock owner per request
app.MapControllers();
app.MapHealthChecks("/readyz");
app.Run();
