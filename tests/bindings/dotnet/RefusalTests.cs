using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>Filters that wrap every result must not turn a refusal into a success.</summary>
public sealed class RefusalTests
{
    private static readonly ContentResult Wrapped = new() { Content = "wrapped" };

    public static MatrixTheoryData<string, int> Filters => new(["action", "result", "always"], [int.MinValue, 0, int.MaxValue]);

    [Theory, MemberData(nameof(Filters))]
    public async Task AProblemPassesTheFiltersOfAController(string kind, int order)
    {
        IFilterMetadata filter = kind switch
        {
            "action" => new ActionWrapper { Order = order },
            "result" => new ResultWrapper { Order = order },
            _ => new AlwaysRunWrapper { Order = order },
        };
        await using var app = await StartAsync(filter);
        await AssertRefusedAsync(app, "/mvc/order/1", "order:1");

        app.Work.ExceptionFilter = LockProblem.From;
        app.Work.Run = (http, _) => app.LoseAsync(http);
        Assert.Equal((503, "rejected"), await app.PostAsync("/mvc/order/2"));

        await using var lockedAsEndpoints = await StartAsync(filter, host => host.MapControllers().WithLock("all"));
        await AssertRefusedAsync(lockedAsEndpoints, "/mvc/unlocked", "all");
    }

    [Theory, InlineData(0), InlineData(1)]
    public async Task ARefusalPassesTheFiltersOfAMinimalApi(int position)
    {
        await using var app = await StartAsync(new ResultWrapper(), host => host.MapPost("order", () => "done")
            .AddEndpointFilter(WrapAsync).WithLock("first").WithLock("second").AddEndpointFilter(WrapAsync)
            .Add(endpoint => endpoint.FilterFactories.Insert(position, (_, next) => call => WrapAsync(call, next))));
        await AssertRefusedAsync(app, "/order", "second");

        static async ValueTask<object?> WrapAsync(EndpointFilterInvocationContext call, EndpointFilterDelegate next)
        {
            await next(call);
            return "wrapped";
        }
    }

    private static Task<WebApp> StartAsync(IFilterMetadata filter, Action<WebApplication>? configure = null) => WebApp.StartAsync(
        services => services.AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Short)
            .Configure<MvcOptions>(options => options.Filters.Insert(0, filter))
            .Configure<LockReplyOptions>(options => options.OnRejected = (http, _) => http.Response.WriteAsync("rejected")),
        configure);

    private static async Task AssertRefusedAsync(WebApp app, string path, string name)
    {
        await using (await app.Locks.AcquireAsync(name))
            Assert.Equal((409, "rejected"), await app.PostAsync(path));
        await app.ReleasedAsync();
        Assert.Equal((200, "wrapped"), await app.PostAsync(path));
        Assert.DoesNotContain(app.Log.Entries, entry => entry.Error is not null);
    }

    private sealed class ActionWrapper : ActionFilterAttribute
    {
        public override void OnActionExecuted(ActionExecutedContext context) => context.Result = Wrapped;
    }

    private class ResultWrapper : ResultFilterAttribute
    {
        public override void OnResultExecuting(ResultExecutingContext context) => context.Result = Wrapped;
    }

    private sealed class AlwaysRunWrapper : ResultWrapper, IAlwaysRunResultFilter;
}
