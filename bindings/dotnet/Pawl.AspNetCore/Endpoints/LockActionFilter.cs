using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Mvc.Filters;

namespace Pawl.AspNetCore.Endpoints;

/// <summary>
/// The filter that acquires the lock of a controller action, after model validation and before the application's action
/// filters. <see cref="RequestLockSet"/> shows how the filters are nested.
/// </summary>
internal sealed class LockActionFilter(EndpointLock endpointLock) : IAsyncActionFilter, IOrderedFilter, ILockFilter
{
    // The order of MVC's ModelStateInvalidFilter. The lock comes right after it, so a request with an invalid model
    // takes no lock.
    private const int ModelValidationOrder = -2000;

    public int Order => ModelValidationOrder + 1;

    public EndpointLock Lock => endpointLock;

    public Task OnActionExecutionAsync(ActionExecutingContext context, ActionExecutionDelegate next) =>
        endpointLock.RunAsync(new ActionCall(context, endpointLock, next), ActionCall.RunNextAsync).AsTask();
}

/// <summary>Presents a controller action's call in the form that endpoint filters use.</summary>
internal sealed class ActionCall : EndpointFilterInvocationContext
{
    private readonly EndpointLock endpointLock;
    private readonly ActionExecutionDelegate? next;
    private readonly object?[] arguments;

    /// <summary>Copies the action's current arguments.</summary>
    public ActionCall(ActionExecutingContext context, EndpointLock endpointLock, ActionExecutionDelegate? next = null)
    {
        (Context, this.endpointLock, this.next) = (context, endpointLock, next);
        arguments = new object?[endpointLock.Parameters.Length];
        foreach (var parameter in endpointLock.Parameters)
        {
            arguments[parameter.Position] = context.ActionArguments.TryGetValue(parameter.Name!, out var value) ? value
                : parameter.HasDefaultValue ? parameter.DefaultValue : null;
        }
    }

    public ActionExecutingContext Context { get; }

    public override HttpContext HttpContext => Context.HttpContext;

    public override IList<object?> Arguments => arguments;

    public override T GetArgument<T>(int index) => (T)arguments[index]!;

    /// <summary>Runs the remaining action filters and the action, and throws their unhandled exception.</summary>
    public static async ValueTask<object?> RunNextAsync(EndpointFilterInvocationContext invocation)
    {
        var call = (ActionCall)invocation;
        foreach (var parameter in call.endpointLock.TokenParameters)
            call.Context.ActionArguments[parameter.Name!] = call.arguments[parameter.Position];
        if (await call.next!() is { Exception: { } error, ExceptionHandled: false })
            ExceptionDispatchInfo.Throw(error);
        return null;
    }
}

/// <summary>
/// The innermost filter of every action and Razor page. It throws if a lock is lost, so that the application's filters
/// around it see an exception and do not commit. It also throws if a filter has changed the name of a lock.
/// </summary>
internal sealed class LossActionFilter : IActionFilter, IPageFilter, IFilterProvider
{
    // MVC calls OnProvidersExecuted last on the provider with the lowest order, so this filter is appended after all
    // others.
    public int Order => int.MinValue;

    public void OnProvidersExecuting(FilterProviderContext context) { }

    public void OnProvidersExecuted(FilterProviderContext context) =>
        context.Results.Add(new(new(this, FilterScope.Last), this) { IsReusable = true });

    public void OnActionExecuting(ActionExecutingContext context)
    {
        var locks = LocksOf(context);
        if (locks?.Enclosing is { } enclosing && FindLockAroundOtherFilter(context.Filters) is { } endpointLock)
            enclosing.CheckNames(new ActionCall(context, endpointLock));
        locks?.BeginEndpoint();
    }

    public void OnActionExecuted(ActionExecutedContext context) =>
        LocksOf(context)?.EndEndpoint(context.ExceptionHandled ? null : context.Exception);

    public void OnPageHandlerSelected(PageHandlerSelectedContext context) { }

    public void OnPageHandlerExecuting(PageHandlerExecutingContext context) => LocksOf(context)?.BeginEndpoint();

    public void OnPageHandlerExecuted(PageHandlerExecutedContext context) =>
        LocksOf(context)?.EndEndpoint(context.ExceptionHandled ? null : context.Exception);

    private static RequestLockSet? LocksOf(FilterContext context) => context.HttpContext.Features.Get<RequestLockSet>();

    /// <summary>
    /// Returns a lock that precedes a filter of the application. If there is none, nothing can have changed the arguments
    /// since the acquire.
    /// </summary>
    private static EndpointLock? FindLockAroundOtherFilter(IList<IFilterMetadata> filters)
    {
        for (var i = 1; i < filters.Count; i++)
        {
            if (filters[i - 1] is LockActionFilter outer && filters[i] is not (LockActionFilter or LossActionFilter))
                return outer.Lock;
        }
        return null;
    }
}
