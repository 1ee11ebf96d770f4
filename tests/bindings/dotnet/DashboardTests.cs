using System.Security.Claims;
using System.Text.Json.Nodes;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Time.Testing;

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
        foreach (var path in new[] { "", "/", "/app.js", "/zh_CN.json" })
            Assert.Equal(200, (int)(await app.Client.GetAsync($"/locks{path}")).StatusCode);
        foreach (var path in new[] { "/api/locks", "/api/doctor" })
            Assert.Equal(status, (int)(await app.Client.GetAsync($"/locks{path}")).StatusCode);
        Assert.Equal(405, (await app.PostAsync("/locks/api/locks")).Status);
    }

    [Theory]
    [InlineData("any user", "nothing", 403, 403)]
    [InlineData("any user, as a policy", "nothing", 403, 403)]
    [InlineData("any user", "operators", 403, 200)]
    [InlineData("operators", "nothing", 403, 200)]
    [InlineData("anonymous", "operators", 403, 403)]
    [InlineData("nothing", "any user", 200, 200)]
    public async Task AParentGroupDoesNotAdmitEveryCustomer(string parentRule, string ownRule, int customerStatus, int operatorStatus)
    {
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl()).AddAuthorization().AddAuthentication().AddBearerToken(),
            host =>
            {
                host.MapGet("/token/{role}", (string role) => Results.SignIn(User(role)));
                Apply(ownRule, Apply(parentRule, host.MapGroup("/shop")).MapPawlDashboard("/locks"));
            });
        Assert.Equal((customerStatus, operatorStatus), (await StatusFor("customer"), await StatusFor("operator")));

        async Task<int> StatusFor(string role)
        {
            var token = (string?)JsonNode.Parse(await app.Client.GetStringAsync($"/token/{role}"))!["accessToken"];
            app.Client.DefaultRequestHeaders.Authorization = new("Bearer", token);
            return (int)(await app.Client.GetAsync("/shop/locks/api/locks")).StatusCode;
        }
    }

    [Theory]
    [InlineData("*", "other.example", 403)]
    [InlineData("", "other.example:5000", 403)]
    [InlineData("*", "localhost.other.example", 403)]
    [InlineData("*", "127.0.0.1.other.example", 403)]
    [InlineData("*;shop.test", "other.example", 403)]
    [InlineData("localhost;127.0.0.1", "other.example", 400)]
    [InlineData("*", "LocalHost:5000", 200)]
    [InlineData("*", "shop.localhost", 200)]
    [InlineData("*", "[::1]:5000", 200)]
    [InlineData("*", "192.0.2.7:5000", 200)]
    [InlineData("*;shop.test", "shop.test:5000", 200)]
    [InlineData("127.0.0.1;*.shop.test", "api.shop.test", 200)]
    public async Task InDevelopmentOnlyATrustedHostHeaderGetsData(string allowedHosts, string hostHeader, int status)
    {
        await using var app = await WebApp.StartAsync(services => services.AddPawl(NewMemoryUrl()), host =>
        {
            host.Configuration["AllowedHosts"] = allowedHosts;
            host.MapPawlDashboard("/locks");
        }, environment: "Development");
        Assert.Equal(200, (int)(await app.Client.GetAsync("/locks/api/locks")).StatusCode);
        app.Client.DefaultRequestHeaders.Host = hostHeader;
        foreach (var path in new[] { "/api/locks", "/api/doctor" })
            Assert.Equal(status, (int)(await app.Client.GetAsync($"/locks{path}")).StatusCode);
    }

    [Fact]
    public async Task SigningInWithACookieLeadsBackToThePage()
    {
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl()).AddAuthorization().AddAuthentication().AddCookie(),
            host =>
            {
                host.MapGet("/Account/Login", () => Results.SignIn(User("operator")));
                Apply("operators", host.MapPawlDashboard("/locks"));
            });
        var page = await app.Client.GetAsync("/locks/api/sign-in");
        Assert.Equal("/locks/", page.RequestMessage!.RequestUri!.AbsolutePath);
    }

    [Fact]
    public async Task APatternSelectsTheLocks()
    {
        await using var app = await WebApp.StartAsync(configure: host => host.MapPawlDashboard("/locks", options => options.Pattern = "order:*").AllowAnonymous());
        await using var handle = await app.Locks.AcquireAsync(new("order:1", "cart:1"));
        var listed = JsonNode.Parse(await app.Client.GetStringAsync("/locks/api/locks"))!["locks"]!.AsArray();
        Assert.Equal("order:1", (string?)Assert.Single(listed)!["name"]);
    }

    [Fact]
    public async Task ASlowScanDelaysNeitherTheChecksNorTheEndOfAnOutage()
    {
        var store = new SlowStore();
        await using var app = await WebApp.StartAsync(
            services => services.AddPawl(NewMemoryUrl()).AddSingleton<ILockAdmin>(store).AddSingleton<TimeProvider>(store.Clock),
            host => host.MapPawlDashboard("/locks").AllowAnonymous());
        var reads = 1;
        Assert.Equal(reads, await ReadsAfter(0, "locks"));
        foreach (var pause in new[] { 15, 31, 63, 127, 200, 200 }) // it grows until it is 20 times as long as a scan
        {
            Assert.Equal(reads, await ReadsAfter(pause - 2, "locks"));
            Assert.Equal(++reads, await ReadsAfter(2, "locks"));
        }
        store.IsDown = true;
        Assert.Equal(reads, await ReadsAfter(1, "locks"));
        store.IsDown = false;
        Assert.Equal(++reads, await ReadsAfter(1, "locks"));
        for (var i = 0; i < 3; i++)
            Assert.Equal(++reads, await ReadsAfter(61, "doctor"));

        async Task<int> ReadsAfter(int seconds, string route)
        {
            store.Clock.Advance(TimeSpan.FromSeconds(seconds));
            Assert.Equal(store.IsDown ? 503 : 200, (int)(await app.Client.GetAsync($"/locks/api/{route}")).StatusCode);
            return store.Reads;
        }
    }

    /// <summary>Each scan or check takes 10 s on a fake clock. With a real store, the test would last ten minutes.</summary>
    private sealed class SlowStore : ILockAdmin
    {
        public FakeTimeProvider Clock { get; } = new();
        public bool IsDown { get; set; }
        public int Reads { get; private set; }
        public string Address => "memory://";

        public Task<LockList> ListAsync(string pattern, LockListOptions? options, CancellationToken ct) =>
            IsDown ? throw new LockStoreException("down") : pattern == "*" ? Read(new LockList([])) : Task.FromResult(new LockList([]));

        public Task<StoreReport> DiagnoseAsync(DiagnoseOptions? options, CancellationToken ct) => Read(new StoreReport { Findings = [] });
        public Task<LockInfo?> InspectAsync(string name, CancellationToken ct) => throw new NotSupportedException();
        public Task<bool> ForceReleaseAsync(string name, ForceReleaseOptions? options, CancellationToken ct) => throw new NotSupportedException();

        private Task<T> Read<T>(T result)
        {
            Reads++;
            Clock.Advance(TimeSpan.FromSeconds(10));
            return Task.FromResult(result);
        }
    }

    private static ClaimsPrincipal User(string role) => new(new ClaimsIdentity([new(ClaimTypes.Role, role)], "test"));

    private static T Apply<T>(string rule, T endpoints) where T : IEndpointConventionBuilder => rule switch
    {
        "anonymous" => endpoints.AllowAnonymous(),
        "any user" => endpoints.RequireAuthorization(),
        "any user, as a policy" => endpoints.RequireAuthorization(policy => policy.RequireAuthenticatedUser()),
        "operators" => endpoints.RequireAuthorization(policy => policy.RequireRole("operator")),
        _ => endpoints,
    };
}
