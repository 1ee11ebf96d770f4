using Microsoft.AspNetCore.Mvc.Filters;

namespace Pawl.AspNetCore.Replies;

/// <summary>
/// The outermost result filter. It sends a <see cref="LockProblem"/> directly, so that the application's filters cannot
/// wrap or replace it.
/// </summary>
/// <remarks>
/// Many applications wrap every result in a common format, and report a result of an unknown type as a success. The
/// client would then get 200 for a request that did not run.
/// </remarks>
internal sealed class RefusalFilter : IAsyncAlwaysRunResultFilter, IFilterProvider
{
    // MVC calls OnProvidersExecuted last on the provider with the lowest order, so this filter is inserted before all
    // others.
    public int Order => int.MinValue;

    /// <summary>
    /// Adds an outermost endpoint filter that restores the error reply of a request that did not get its lock. It is
    /// needed only if the application has inserted a filter before the lock's, because that filter could replace the
    /// reply.
    /// </summary>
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
        // Prefer the error reply that was saved when the lock was refused. An action filter outside the lock, such as
        // the controller's own OnActionExecuted, may have replaced context.Result since then.
        var problem = context.HttpContext.Features.Get<RequestLockSet>()?.Refusal ?? context.Result as LockProblem;
        if (problem is null)
            return next();
        (context.Result, context.Cancel) = (problem, true);
        return problem.ExecuteAsync(context.HttpContext);
    }
}
