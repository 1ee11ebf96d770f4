using System.Reflection;
using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Filters;

namespace Pawl.AspNetCore;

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

    public static EndpointFilterInvocationContext CallOf(ActionExecutingContext context, ParameterInfo[] parameters)
    {
        var arguments = Array.ConvertAll(parameters, parameter =>
            context.ActionArguments.TryGetValue(parameter.Name!, out var value) ? value
            : parameter.HasDefaultValue ? parameter.DefaultValue : null);
        return new DefaultEndpointFilterInvocationContext(context.HttpContext, arguments);
    }

    public async Task OnActionExecutionAsync(ActionExecutingContext context, ActionExecutionDelegate next)
    {
        var refusal = await endpointLock.RunAsync(CallOf(context, Lock.Parameters), async stop =>
        {
            foreach (var parameter in Lock.Parameters)
            {
                if (parameter.ParameterType == typeof(CancellationToken))
                    context.ActionArguments[parameter.Name!] = stop;
            }
            if (await next() is { Exception: { } error, ExceptionHandled: false })
                ExceptionDispatchInfo.Throw(error);
        });
        if (refusal is not null)
            context.Result = refusal;
    }
}

/// <summary>
/// Fails the request if a filter has changed an argument that is part of a lock name, because the action would then run
/// under the wrong lock.
/// </summary>
internal sealed class NameActionFilter(ParameterInfo[] parameters) : IActionFilter, IOrderedFilter
{
    public int Order => int.MaxValue;

    public void OnActionExecuting(ActionExecutingContext context) => EnclosingLocks.CheckNames(LockActionFilter.CallOf(context, parameters));

    public void OnActionExecuted(ActionExecutedContext context) { }
}

/// <summary>
/// The innermost filter of every action and Razor page. It throws if a lock is lost, so that the application's filters
/// around it see an exception and do not commit.
/// </summary>
internal sealed class LossActionFilter : IActionFilter, IPageFilter, IFilterProvider
{
    // MVC calls OnProvidersExecuted last on the provider with the lowest order, so this filter is appended after all
    // others.
    public int Order => int.MinValue;

    public void OnProvidersExecuting(FilterProviderContext context) { }

    public void OnProvidersExecuted(FilterProviderContext context) =>
        context.Results.Add(new(new(this, FilterScope.Last), this) { IsReusable = true });

    public void OnActionExecuting(ActionExecutingContext context) => LocksOf(context)?.BeginEndpoint();

    public void OnActionExecuted(ActionExecutedContext context) =>
        LocksOf(context)?.EndEndpoint(context.ExceptionHandled ? null : context.Exception);

    public void OnPageHandlerSelected(PageHandlerSelectedContext context) { }

    public void OnPageHandlerExecuting(PageHandlerExecutingContext context) => LocksOf(context)?.BeginEndpoint();

    public void OnPageHandlerExecuted(PageHandlerExecutedContext context) =>
        LocksOf(context)?.EndEndpoint(context.ExceptionHandled ? null : context.Exception);

    private static RequestLockSet? LocksOf(FilterContext context) => context.HttpContext.Features.Get<RequestLockSet>();
}
