using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Mvc.Filters;

namespace Pawl.AspNetCore;

/// <summary>The outermost filter of results. It sends a <see cref="LockProblem"/> whatever the application's filters make of it.</summary>
/// <remarks>
/// Many applications wrap every result in a common format, and report a result of an unknown type as a success. The
/// client would then get 200 for a request that did not run.
/// </remarks>
internal sealed class RefusalFilter : IAsyncAlwaysRunResultFilter, IFilterProvider
{
    public int Order => int.MinValue; // as a provider, it finishes last

    /// <summary>The lock is normally an endpoint's first filter. This covers filters that were inserted before it.</summary>
    public static void Apply(EndpointBuilder endpoint)
    {
        if (endpoint.FilterFactories.SkipWhile(IsLock).Any(IsLock))
        {
            endpoint.FilterFactories.Insert(0, (_, next) => async call =>
            {
                var result = await next(call);
                return RequestLockSet.Of(call.HttpContext).Refusal ?? result;
            });
        }

        static bool IsLock(Delegate factory) => factory.Target is LockEndpointFilter;
    }

    public void OnProvidersExecuting(FilterProviderContext context) { }

    public void OnProvidersExecuted(FilterProviderContext context) =>
        context.Results.Insert(0, new(new(this, FilterScope.First), this) { IsReusable = true });

    public Task OnResultExecutionAsync(ResultExecutingContext context, ResultExecutionDelegate next)
    {
        // An action filter outside the lock, such as the controller's own OnActionExecuted, may have replaced the result.
        var problem = context.HttpContext.Features.Get<RequestLockSet>()?.Refusal ?? context.Result as LockProblem;
        if (problem is null)
            return next();
        (context.Result, context.Cancel) = (problem, true);
        return problem.ExecuteAsync(context.HttpContext);
    }
}
