using System.Diagnostics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;

public sealed class OutageTests
{
    [Fact]
    public async Task AShortTimeoutGetsAFreeLockFromAStalledServer()
    {
        using var redis = new RedisServer();
        using var locks = Connect(redis.Url);
        Assert.True(await locks.CanEnter("connected", Long));
        redis.Send("CLIENT PAUSE 300");
        Assert.True(await locks.CanEnter("k", Seconds(0.02)));
    }

    [Fact]
    public async Task AKnownOutageIsReportedPromptly()
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(services =>
            services.AddPawl(redis.Url, options => options.WaitTimeout = Short).AddHealthChecks().AddPawl());
        var health = app.Host.Services.GetRequiredService<HealthCheckService>();
        Assert.Equal(HealthStatus.Healthy, (await health.CheckHealthAsync()).Status);
        redis.Kill();
        Assert.Equal(503, (await app.PostAsync("/mvc/order/1")).Item1); // searches for a server

        var watch = Stopwatch.StartNew();
        Assert.Equal(503, (await app.PostAsync("/mvc/order/1")).Item1);
        Assert.InRange(watch.Elapsed, Short / 2, Short + Seconds(1));
        watch.Restart();
        Assert.Equal(HealthStatus.Unhealthy, (await health.CheckHealthAsync()).Status);
        Assert.InRange(watch.Elapsed, TimeSpan.Zero, Seconds(1));
    }
}
