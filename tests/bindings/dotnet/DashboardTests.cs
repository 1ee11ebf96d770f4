using Microsoft.AspNetCore.Builder;
using Microsoft.Extensions.DependencyInjection;

/// <summary>Who can open the dashboard. tests/programs/dashboard checks what it shows.</summary>
public sealed class DashboardTests
{
    [Theory]
    [InlineData("Development", "nothing", 200)]
    [InlineData("Production", "nothing", 403)]
    [InlineData("Staging", "nothing", 403)]
    [InlineData("Production", "anonymous", 200)]
    [InlineData("Production", "admit", 200)]
    [InlineData("Production", "deny", 401)]
    [InlineData("Development", "deny", 401)]
    public async Task OutsideDevelopmentTheApplicationMustChoose(string environment, string choice, int status)
    {
        await using var app = await WebApp.StartAsync(services =>
        {
            services.AddPawl(NewMemoryUrl()).AddAuthentication().AddBearerToken();
            services.AddAuthorizationBuilder().AddFallbackPolicy("everybody", policy => policy.RequireAssertion(_ => true));
        }, host =>
        {
            var dashboard = host.MapPawlDashboard("/locks");
            if (choice == "anonymous")
                dashboard.AllowAnonymous();
            else if (choice != "nothing")
                dashboard.RequireAuthorization(policy => policy.RequireAssertion(_ => choice == "admit"));
        }, environment: environment);
        foreach (var path in new[] { "", "/", "/app.js", "/zh_CN.json", "/api/locks", "/api/doctor" })
            Assert.Equal(status, (int)(await app.Client.GetAsync($"/locks{path}")).StatusCode);
        Assert.Equal(405, (await app.PostAsync("/locks/api/locks")).Status);
    }
}
