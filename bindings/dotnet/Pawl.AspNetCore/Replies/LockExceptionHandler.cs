using Microsoft.AspNetCore.Diagnostics;

namespace Pawl.AspNetCore.Replies;

/// <summary>
/// Sends a <see cref="LockProblem"/> where <c>UseExceptionHandler</c> or the developer page would send 500.
/// </summary>
/// <remarks>
/// ASP.NET Core calls exception handlers in the order of their registration. The application's handlers must take
/// precedence even if they were registered after <c>AddPawl</c>, so this handler calls those first.
/// </remarks>
internal sealed class LockExceptionHandler : IExceptionHandler, IDeveloperPageExceptionFilter
{
    public async ValueTask<bool> TryHandleAsync(HttpContext http, Exception exception, CancellationToken cancellationToken)
    {
        if (LockProblem.From(exception) is not { } problem)
            return false;
        foreach (var handler in RegisteredLater<IExceptionHandler>(http))
        {
            if (await handler.TryHandleAsync(http, exception, cancellationToken))
                return true;
        }
        await problem.ExecuteAsync(http);
        return true;
    }

    public Task HandleExceptionAsync(ErrorContext error, Func<ErrorContext, Task> next)
    {
        if (LockProblem.From(error.Exception) is not { } problem)
            return next(error);
        Func<ErrorContext, Task> handle = context => problem.ExecuteAsync(context.HttpContext);
        foreach (var filter in RegisteredLater<IDeveloperPageExceptionFilter>(error.HttpContext).Reverse())
        {
            var inner = handle;
            handle = context => filter.HandleExceptionAsync(context, inner);
        }
        return handle(error);
    }

    private IEnumerable<T> RegisteredLater<T>(HttpContext http) where T : class =>
        http.RequestServices.GetServices<T>().SkipWhile(service => !ReferenceEquals(service, this)).Skip(1);
}
