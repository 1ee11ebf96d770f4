using System.Reflection;
using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Filters;

namespace Pawl.AspNetCore;

/// <summary>The outer filter of a controller action, which acquires. See <see cref="RequestLockSet"/>.</summary>
internal sealed class LockActionFilter(EndpointLock endpointLock) : IAsyncActionFilter, IOrderedFilter, ILockFilter
{
    private const int ModelValidationOrder = -2000; // ModelStateInvalidFilter.Order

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

/// <summary>Stops an action if a filter has changed a value in the name of one of its locks.</summary>
internal sealed class NameActionFilter(ParameterInfo[] parameters) : IActionFilter, IOrderedFilter
{
    public int Order => int.MaxValue;

    public void OnActionExecuting(ActionExecutingContext context) => EnclosingLocks.CheckNames(LockActionFilter.CallOf(context, parameters));

    public void OnActionExecuted(ActionExecutedContext context) { }
}

/// <summary>The inner filter of every action and Razor page, which shows a loss to the filters that would commit.</summary>
internal sealed class LossActionFilter : IActionFilter, IPageFilter, IFilterProvider
{
    public int Order => int.MinValue; // as a provider, it finishes last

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
