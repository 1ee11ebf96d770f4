using System.Net.Http.Json;
using System.Reflection;
using System.Runtime.CompilerServices;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.ApplicationParts;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.AspNetCore.Routing;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Pawl.AspNetCore;

public sealed record Customer(string? Id);

public sealed record Cart(Customer? Customer, decimal Total = 1.5m);

/// <summary>What the endpoints of a <see cref="WebApp"/> and the layers around them do. Each test sets its own.</summary>
public sealed class Work : IAsyncActionFilter, IEndpointFilter, IExceptionFilter
{
    public Func<HttpContext, CancellationToken, Task> Run { get; set; } = (_, _) => Task.CompletedTask;

    /// <summary>A global action filter, and a group's endpoint filter. Its next step returns the unhandled exception.</summary>
    public Func<HttpContext, Func<Task<Exception?>>, Task> Filter { get; set; } = (_, next) => next();

    public Func<HttpContext, Func<Task>, Task> Middleware { get; set; } = (_, next) => next();

    /// <summary>An exception filter of the controllers. Null leaves the exception unhandled.</summary>
    public Func<Exception, IActionResult?> ExceptionFilter { get; set; } = _ => null;

    public async Task<string> RunAsync(HttpContext http, CancellationToken ct)
    {
        await Run(http, ct);
        return "done";
    }

    public async IAsyncEnumerable<string> StreamAsync(HttpContext http, [EnumeratorCancellation] CancellationToken ct)
    {
        yield return "first";
        await Task.Yield();
        yield return await RunAsync(http, ct);
    }

    // As ABP's filter does, this takes a handled exception for a success.
    Task IAsyncActionFilter.OnActionExecutionAsync(ActionExecutingContext context, ActionExecutionDelegate next) =>
        Filter(context.HttpContext, async () => await next() is { ExceptionHandled: false } executed ? executed.Exception : null);

    async ValueTask<object?> IEndpointFilter.InvokeAsync(EndpointFilterInvocationContext context, EndpointFilterDelegate next)
    {
        (object? result, Exception? error) = (null, null);
        await Filter(context.HttpContext, async () => error = await Record.ExceptionAsync(async () => result = await next(context)));
        return error is null ? result : throw error;
    }

    void IExceptionFilter.OnException(ExceptionContext context)
    {
        if (ExceptionFilter(context.Exception) is { } result)
            (context.Result, context.ExceptionHandled) = (result, true);
    }
}

public sealed class CartLockAttribute() : LockAttribute(NameOf)
{
    public static string? NameOf(EndpointFilterInvocationContext call) => call.GetArgument<Cart>(0).Customer?.Id?.ToLowerInvariant();
}

[ApiController, Route("mvc")]
public sealed class LockedController(Work work) : ControllerBase
{
    public const string RequestValues = "{@user}:{@claim:urn:shop:tenant}:{@header:Idempotency-Key}:{@route:shop}";

    [HttpPost("order/{id}"), Lock("order:{id}")]
    public Task<string> Order(string id, CancellationToken ct) => work.RunAsync(HttpContext, ct);

    [HttpPost("cart"), Lock("{{cart}}:{cart.Customer.Id}:{cart.Total:F2}", "constant")]
    public Task<string> Cart(Cart cart, CancellationToken ct) => work.RunAsync(HttpContext, ct);

    [HttpPost("computed"), CartLock]
    public Task<string> Computed(Cart cart, CancellationToken ct) => work.RunAsync(HttpContext, ct);

    [HttpPost("values/{shop}"), Lock(RequestValues)]
    public Task<string> Values(CancellationToken ct) => work.RunAsync(HttpContext, ct);

    [HttpPost("once/{id}"), Lock("once:{id}", MinHoldSeconds = 59.5)]
    public Task<string> Once(int id, CancellationToken ct) => work.RunAsync(HttpContext, ct);

    [HttpPost("permit"), Lock("k", Limit = 1)]
    public Task<string> Permit(CancellationToken ct) => work.RunAsync(HttpContext, ct);

    [HttpPost("empty"), HttpGet("empty"), Lock("k")]
    public Task NoBody(CancellationToken ct) => work.Run(HttpContext, ct);

    [HttpPost("brief"), Lock("k", MaxHoldSeconds = 0.5)]
    public Task Brief(CancellationToken ct) => work.Run(HttpContext, ct);

    [HttpPost("stream"), Lock("k")]
    public IAsyncEnumerable<string> Stream(CancellationToken ct) => work.StreamAsync(HttpContext, ct);

    [HttpPost("events"), Lock("k", Scope = LockScope.Action)]
    public IAsyncEnumerable<string> Events(CancellationToken ct) => work.StreamAsync(HttpContext, ct);

    [HttpPost("download"), Lock("k", MaxHoldSeconds = 2)]
    public IActionResult Download() => File(new EndlessStream(), "application/octet-stream");

    [HttpPost("unlocked")]
    public Task<string> Unlocked(CancellationToken ct) => work.RunAsync(HttpContext, ct);
}

sealed class EndlessStream : MemoryStream
{
    public override bool CanSeek => false;

    public override int Read(byte[] buffer, int offset, int count) => count;
}

/// <summary>Has the same endpoints twice on Kestrel: as a controller under /mvc, and as a minimal API under /minimal.</summary>
sealed class WebApp : IAsyncDisposable
{
    public WebApp(Action<IServiceCollection> addServices, Action<WebApplication>? configure = null, Type? controller = null,
        string environment = "Production")
    {
        var builder = WebApplication.CreateSlimBuilder(new WebApplicationOptions { EnvironmentName = environment });
        builder.Logging.ClearProviders().AddProvider(Log);
        builder.Services.AddControllers(options => options.Filters.Add(Work)).ConfigureApplicationPartManager(parts =>
        {
            parts.ApplicationParts.Clear();
            parts.ApplicationParts.Add(new ControllerPart(controller ?? typeof(LockedController)));
        });
        addServices(builder.Services.AddSingleton(Work));

        Host = builder.Build();
        Host.Urls.Add("http://127.0.0.1:0");
        configure?.Invoke(Host);
        Host.Use((http, next) => Work.Middleware(http, () => next(http)));
        Host.MapControllers();
        MapEndpoints(Host.MapGroup("minimal").AddEndpointFilter(Work));
    }

    public Work Work { get; } = new();
    public RecordingLogger Log { get; } = new();
    public WebApplication Host { get; }
    public HttpClient Client => field ??= new(new SocketsHttpHandler { UseProxy = false }) { BaseAddress = new(Host.Urls.Single()) };
    public LockProvider Locks => Host.Services.GetRequiredService<LockProvider>();

    public static async Task<WebApp> StartAsync(Action<IServiceCollection> addServices, Action<WebApplication>? configure = null,
        Type? controller = null, string environment = "Production")
    {
        var started = new WebApp(addServices, configure, controller, environment);
        await started.Host.StartAsync();
        return started;
    }

    /// <summary>Starts with a store of its own, unless it is given one.</summary>
    public static Task<WebApp> StartAsync(string? url = null, TimeSpan? wait = null, Action<WebApplication>? configure = null) =>
        StartAsync(services => services.AddPawl(url ?? NewMemoryUrl(), options => options.WaitTimeout = wait ?? Long), configure);

    /// <summary>Returns the status, and the problem's type or else the body.</summary>
    public static async Task<(int Status, string? Text)> ReadAsync(HttpResponseMessage response) =>
        ((int)response.StatusCode, response.Content.Headers.ContentType?.MediaType == "application/problem+json"
            ? (await response.Content.ReadFromJsonAsync<ProblemDetails>())!.Type
            : await response.Content.ReadAsStringAsync());

    public async Task<(int Status, string? Text)> PostAsync(string path, object? body = null, CancellationToken ct = default) =>
        await ReadAsync(await Client.PostAsJsonAsync(path, body, ct));

    /// <summary>A reply with a body can arrive before the release.</summary>
    public Task ReleasedAsync() => Eventually(async () => !(await Locks.ListAsync()).Any());

    /// <summary>Ends the lock, and returns when its request has been told.</summary>
    public async Task LoseAsync(HttpContext http)
    {
        await Locks.ForceReleaseAsync(http.GetLock().Name, new() { Immediately = true });
        await Canceled(http.RequestAborted);
    }

    public ValueTask DisposeAsync() => Host.DisposeAsync();

    private void MapEndpoints(RouteGroupBuilder minimal)
    {
        Task Run(HttpContext http, CancellationToken ct) => Work.Run(http, ct);
        Task<string> RunCart(Cart cart, HttpContext http, CancellationToken ct) => Work.RunAsync(http, ct);

        minimal.MapPost("order/{id}", (string id, HttpContext http, CancellationToken ct) => Work.RunAsync(http, ct))
            .WithLock("order:{id}");
        minimal.MapPost("cart", RunCart).WithLock("{{cart}}:{cart.Customer.Id}:{cart.Total:F2}", "constant");
        minimal.MapPost("computed", RunCart).WithLock(CartLockAttribute.NameOf);
        minimal.MapPost("values/{shop}", Work.RunAsync).WithLock(LockedController.RequestValues);
        minimal.MapPost("once/{id}", (int id, HttpContext http, CancellationToken ct) => Work.RunAsync(http, ct))
            .WithLock(new LockAttribute("once:{id}") { MinHoldSeconds = 59.5 });
        minimal.MapPost("permit", Work.RunAsync).WithLock(new LockAttribute("k") { Limit = 1 });
        minimal.MapMethods("empty", ["GET", "POST"], Run).WithLock("k");
        minimal.MapPost("brief", Run).WithLock(new LockAttribute("k") { MaxHoldSeconds = 0.5 });
        minimal.MapPost("stream", Work.StreamAsync).WithLock("k");
        minimal.MapPost("events", (HttpContext http, CancellationToken ct) => Work.StreamAsync(http, ct))
            .WithLock(new LockAttribute("k") { Scope = LockScope.Action });
        minimal.MapPost("download", () => Results.Stream(new EndlessStream())).WithLock(new LockAttribute("k") { MaxHoldSeconds = 2 });
        minimal.MapPost("unlocked", Work.RunAsync);
    }

    private sealed class ControllerPart(Type controller) : ApplicationPart, IApplicationPartTypeProvider
    {
        public override string Name => controller.Name;
        public IEnumerable<TypeInfo> Types => [controller.GetTypeInfo()];
    }
}
