using System.Reflection;
using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Filters;

namespace Pawl.AspNetCore;

/// <summary>The outer filter of a controller action, which acquires. See <see cref="RequestLocks"/>.</summary>
internal sealed class LockActionFilter(EndpointLock endpointLock, MethodInfo action)
    : IAsyncActionFilter, IOrderedFilter, ILockFilter
{
    private const int ModelValidationOrder = -2000; // ModelStateInvalidFilter.Order

    private readonly ParameterInfo[] parameters = action.GetParameters();

    public int Order => ModelValidationOrder + 1;

    public EndpointLock Lock => endpointLock;

    public Task OnActionExecutionAsync(ActionExecutingContext context, ActionExecutionDelegate next)
    {
        var arguments = Array.ConvertAll(parameters, parameter =>
            context.ActionArguments.TryGetValue(parameter.Name!, out var value) ? value
            : parameter.HasDefaultValue ? parameter.DefaultValue : null);
        return endpointLock.RunAsync(new DefaultEndpointFilterInvocationContext(context.HttpContext, arguments), async stop =>
        {
            foreach (var parameter in parameters)
            {
                if (parameter.ParameterType == typeof(CancellationToken))
                    context.ActionArguments[parameter.Name!] = stop;
            }
            if (await next() is { Exception: { } error, ExceptionHandled: false })
                ExceptionDispatchInfo.Throw(error);
        });
    }
}

/// <summary>The inner filter of a controller action, which shows a loss to the filters that would commit.</summary>
internal sealed class LossActionFilter : IActionFilter, IOrderedFilter
{
    public int Order => int.MaxValue;

    public void OnActionExecuting(ActionExecutingContext context) => RequestLocks.Of(context.HttpContext).BeginEndpoint();

    public void OnActionExecuted(ActionExecutedContext context)
    {
        if (RequestLocks.Of(context.HttpContext).EndEndpoint(context.ExceptionHandled ? null : context.Exception) is { } loss)
            throw loss;
    }
}
