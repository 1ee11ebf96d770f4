using Microsoft.AspNetCore.Authorization;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Routing;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Pawl;
using Pawl.AspNetCore;

namespace Microsoft.AspNetCore.Builder;

/// <summary>Serves pawl's dashboard from the application.</summary>
public static class PawlDashboardExtensions
{
    /// <summary>Maps a live, read-only page of the store's locks, with their holders and waiters.</summary>
    /// <remarks>
    /// Outside the Development environment, every request gets 403 unless you call <c>RequireAuthorization</c> or
    /// <c>AllowAnonymous</c> on the result or on its group. A fallback policy does not count, because it usually admits
    /// every customer. All viewers share one scan of the store, at most once a second.
    /// </remarks>
    /// <param name="endpoints">The application, or a group.</param>
    /// <param name="path">The path of the page, such as <c>"/locks"</c>.</param>
    /// <param name="provider">The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</param>
    /// <returns>A builder for all endpoints of the dashboard.</returns>
    /// <exception cref="InvalidOperationException">The provider is not registered.</exception>
    public static IEndpointConventionBuilder MapPawlDashboard(this IEndpointRouteBuilder endpoints, string path, string? provider = null)
    {
        var services = endpoints.ServiceProvider;
        var isRegistered = provider is null
            ? services.GetService<IServiceProviderIsService>()?.IsService(typeof(ILockAdmin))
            : services.GetService<IServiceProviderIsKeyedService>()?.IsKeyedService(typeof(ILockAdmin), provider);
        if (isRegistered == false)
            throw new InvalidOperationException($"MapPawlDashboard needs {(provider is null ? "AddPawl" : $"AddKeyedPawl with the key '{provider}'")}.");
        // Created on first use, so that a test host with a mocked ILockProvider needs no store.
        var api = new Lazy<DashboardApi>(() =>
            new(provider is null ? services.GetRequiredService<ILockAdmin>() : services.GetRequiredKeyedService<ILockAdmin>(provider)));
        var isDevelopment = services.GetRequiredService<IHostEnvironment>().IsDevelopment();

        var group = endpoints.MapGroup(path).ExcludeFromDescription();
        Map("", DashboardFiles.SendPageAsync);
        Map("zh_CN.json", DashboardFiles.SendCatalogAsync);
        foreach (var name in DashboardFiles.Names)
            Map(name, http => DashboardFiles.SendAsync(http, name));
        Map("api/locks", http => api.Value.SendLocksAsync(http));
        Map("api/doctor", http => api.Value.SendReportAsync(http));
        return group;

        void Map(string pattern, RequestDelegate send) => group.MapGet(pattern, http =>
        {
            http.Response.Headers.CacheControl = "no-store";
            http.Response.Headers.XContentTypeOptions = "nosniff";
            http.Response.Headers.ContentSecurityPolicy = "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'";
            return isDevelopment || http.GetEndpoint()!.Metadata.Any(item => item is IAuthorizeData or IAllowAnonymous)
                ? send(http)
                : DashboardApi.SendProblemAsync(http, StatusCodes.Status403Forbidden,
                    "Outside Development, call RequireAuthorization or AllowAnonymous on the result of MapPawlDashboard.");
        });
    }
}
