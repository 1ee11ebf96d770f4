using System.Net;
using Microsoft.AspNetCore.Authorization;
using Microsoft.AspNetCore.Authorization.Infrastructure;
using Microsoft.AspNetCore.HostFiltering;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Options;
using Microsoft.Extensions.Primitives;
using Pawl;
using Pawl.AspNetCore;
using Pawl.AspNetCore.Dashboard;

namespace Microsoft.AspNetCore.Builder;

/// <summary>Serves pawl's dashboard from the application.</summary>
public static class PawlDashboardExtensions
{
    /// <summary>Maps a live, read-only page of the store's locks, with their holders and waiters.</summary>
    /// <remarks>
    /// The static page contains no lock data, and is open to everybody. To load the data, it asks for a bearer token,
    /// or leads to the application's sign-in. Outside the Development environment, requests for the data get status 403
    /// unless you call <c>RequireAuthorization</c> or <c>AllowAnonymous</c> on the result, or a parent group requires a
    /// specific policy or role. So do those in Development whose host is not localhost, an IP address or a name in
    /// <c>AllowedHosts</c>. All viewers share one scan of the store, which runs at most once a second.
    /// </remarks>
    /// <param name="endpoints">The application, or a group.</param>
    /// <param name="path">The path of the page, such as <c>"/locks"</c>.</param>
    /// <param name="configure">Selects the provider and the locks to show.</param>
    /// <returns>A builder for all endpoints of the dashboard.</returns>
    /// <exception cref="ArgumentException">The pattern is null or empty.</exception>
    /// <exception cref="InvalidOperationException">The provider is not registered.</exception>
    public static IEndpointConventionBuilder MapPawlDashboard(
        this IEndpointRouteBuilder endpoints, string path, Action<PawlDashboardOptions>? configure = null)
    {
        var options = new PawlDashboardOptions();
        configure?.Invoke(options);
        var (provider, pattern) = (options.Provider, options.Pattern);
        ArgumentException.ThrowIfNullOrEmpty(pattern);
        var services = endpoints.ServiceProvider;
        var isRegistered = provider is null
            ? services.GetService<IServiceProviderIsService>()?.IsService(typeof(ILockAdmin))
            : services.GetService<IServiceProviderIsKeyedService>()?.IsKeyedService(typeof(ILockAdmin), provider);
        if (isRegistered == false)
            throw new InvalidOperationException($"MapPawlDashboard needs {(provider is null ? "AddPawl" : $"AddKeyedPawl with the key '{provider}'")}.");
        // Created on first use, so that a test host with a mocked ILockProvider needs no store.
        var api = new Lazy<DashboardApi>(() => new(
            provider is null ? services.GetRequiredService<ILockAdmin>() : services.GetRequiredKeyedService<ILockAdmin>(provider),
            pattern, services.GetService<TimeProvider>() ?? TimeProvider.System, RequestLog.For(services)));
        var isDevelopment = services.GetRequiredService<IHostEnvironment>().IsDevelopment();

        var group = endpoints.MapGroup(path).ExcludeFromDescription().WithMetadata(new OwnMetadataStart());
        Map("", DashboardFiles.SendPageAsync).AllowAnonymous();
        Map("zh_CN.json", DashboardFiles.SendCatalogAsync).AllowAnonymous();
        foreach (var name in DashboardFiles.Names)
            Map(name, http => DashboardFiles.SendAsync(http, name)).AllowAnonymous();
        Map("api/locks", http => api.Value.SendLocksAsync(http));
        Map("api/doctor", http => api.Value.SendReportAsync(http));
        // Visiting this protected URL triggers the application's sign-in. The browser then returns here, and is
        // redirected to the dashboard.
        Map("api/sign-in", Results.Redirect("../").ExecuteAsync);
        return group;

        IEndpointConventionBuilder Map(string route, RequestDelegate send) => group.MapGet(route, http =>
        {
            http.Response.Headers.CacheControl = "no-store";
            http.Response.Headers.XContentTypeOptions = "nosniff";
            http.Response.Headers.ContentSecurityPolicy = "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'";
            if ((isDevelopment && HasTrustedHost(http)) || HasDeliberateAccessRule(http.GetEndpoint()!.Metadata))
                return send(http);
            return DashboardApi.SendProblemAsync(http, StatusCodes.Status403Forbidden, isDevelopment
                ? "In Development, open the dashboard through localhost or an IP address, or list this host name in AllowedHosts."
                : "Outside Development, call RequireAuthorization with a policy for operators on the result of MapPawlDashboard,"
                    + " and do not map it in an anonymous group.");
        });
    }

    /// <summary>
    /// Returns whether the request names localhost, an IP address or a host in <c>AllowedHosts</c>. Any other name can
    /// belong to a website that has pointed it at this machine, which is called DNS rebinding.
    /// </summary>
    private static bool HasTrustedHost(HttpContext http)
    {
        var listed = http.RequestServices.GetRequiredService<IOptionsMonitor<HostFilteringOptions>>().CurrentValue.AllowedHosts;
        // "*" is the default, so it says nothing about which names the developer trusts.
        var patterns = listed.Where(name => name != "*").Concat(["localhost", "*.localhost"])
            .Select(name => new StringSegment(new HostString(name).ToUriComponent()));
        return IPAddress.TryParse(http.Request.Host.Host, out _) || HostString.MatchesAny(http.Request.Host.ToUriComponent(), [.. patterns]);
    }

    /// <summary>
    /// Returns whether the application has explicitly decided who may see the dashboard: by a rule on the dashboard
    /// itself, or by a specific policy or role on a parent group.
    /// </summary>
    /// <remarks>
    /// A fallback policy, or a parent group's <c>RequireAuthorization()</c> without arguments, does not count, because
    /// it usually admits every signed-in customer.
    /// </remarks>
    private static bool HasDeliberateAccessRule(EndpointMetadataCollection metadata)
    {
        var own = metadata.SkipWhile(item => item is not OwnMetadataStart).ToList();
        // AllowAnonymous overrides all policies. Accept it only if it was set on the dashboard itself, not on a parent
        // group.
        if (metadata.GetMetadata<IAllowAnonymous>() is not null)
            return own.Exists(item => item is IAllowAnonymous);
        return own.Exists(item => item is IAuthorizeData) || metadata.Any(item => item switch
        {
            IAuthorizeData data => !string.IsNullOrWhiteSpace(data.Policy) || !string.IsNullOrWhiteSpace(data.Roles),
            AuthorizationPolicy policy => policy.Requirements.Any(each => each is not DenyAnonymousAuthorizationRequirement),
            _ => false,
        });
    }

    /// <summary>
    /// A marker in an endpoint's metadata. The items before it come from parent groups, and those after it were set on
    /// the dashboard itself.
    /// </summary>
    private sealed class OwnMetadataStart;
}
