using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Options;

public sealed class RegistrationTests
{
    private static IConfigurationSection Settings(params string[] settings) =>
        new ConfigurationBuilder().AddCommandLine([.. settings.Select(setting => $"Pawl:{setting}")]).Build().GetSection("Pawl");

    private static async Task<IHost> StartAsync(Action<IServiceCollection> register)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        register(builder.Services);
        var host = builder.Build();
        await host.StartAsync();
        return host;
    }

    [Fact]
    public async Task ASectionSetsTheAddressThePrefixAndTheDefaults()
    {
        var url = NewMemoryUrl();
        using var host = await StartAsync(services => services.AddPawl(
            Settings($"Url={url}", "prefix=shop:", "Lease=00:00:45", "MaxHold=Infinite", "WaitTimeout=00:01:00", "Grace=00:00:00.5")));
        await using var handle = await host.Services.GetRequiredService<ILockProvider>().AcquireAsync("k");
        Assert.Equal(Seconds(45), handle.Lease);
        Assert.NotNull(await host.Services.GetRequiredService<ILockAdmin>().InspectAsync("k"));
        using var other = Connect(url);
        Assert.False(await other.CanEnter("shop:k"));
    }

    [Theory]
    [InlineData("WaitTimeout=5", "Pawl:WaitTimeout: '5' is not a duration")]
    [InlineData("Lease=00:30", "Pawl:Lease: '00:30' is not a duration")]
    [InlineData("MaxHold=24:00:00", "Pawl:MaxHold: '24:00:00' is not a duration")]
    [InlineData("Lease=02:00:00", "Pawl:Lease: Lease is 02:00:00, but must be")]
    [InlineData("MaxHold=31.00:00:00", "Pawl:MaxHold: MaxHold is 31.00:00:00, but must be")]
    [InlineData("WaitTimeout=-00:00:02", "Pawl:WaitTimeout: WaitTimeout is -00:00:02, but must be")]
    [InlineData("Lease:Seconds=5", "Pawl:Lease: must be a string")]
    [InlineData("Prefx=shop:", "Pawl:Prefx: unknown setting")]
    [InlineData("Url=", "Pawl:Url is not set")]
    public async Task AnInvalidSettingStopsTheHost(string setting, string message)
    {
        var error = await Assert.ThrowsAsync<OptionsValidationException>(() =>
            StartAsync(services => services.AddPawl(Settings("Url=memory://", setting))));
        Assert.StartsWith(message, error.Message);
    }

    [Fact]
    public async Task AMissingAddressStopsTheHostButAnOutageDoesNot()
    {
        await Assert.ThrowsAsync<OptionsValidationException>(() => StartAsync(services => services.AddPawl(url: null)));
        using var host = await StartAsync(services => services.AddPawl("redis://127.0.0.1:1"));
    }

    [Fact]
    public async Task KeyedProvidersHaveTheirOwnStoreAndOptions()
    {
        using var host = await StartAsync(services => services
            .AddPawl(NewMemoryUrl(), options => options.Lease = Seconds(40))
            .AddKeyedPawl("jobs", NewMemoryUrl())
            .AddKeyedPawl("reports", Settings($"Url={NewMemoryUrl()}", "Lease=00:00:50")));
        using var main = host.Services.GetRequiredService<ILockProvider>().TryAcquire("k")!;
        using var job = host.Services.GetRequiredKeyedService<ILockProvider>("jobs").TryAcquire("k")!;
        using var report = host.Services.GetRequiredKeyedService<ILockProvider>("reports").TryAcquire("k")!;
        Assert.Equal([Seconds(40), Seconds(30), Seconds(50)], [main.Lease, job.Lease, report.Lease]);
    }

    [Fact]
    public void ASecondRegistrationIsAnErrorUnlessTheFirstWasRemoved()
    {
        var services = new ServiceCollection().AddPawl("a").AddKeyedPawl("jobs", "b");
        Assert.Contains("AddKeyedPawl", Assert.Throws<InvalidOperationException>(() => services.AddPawl("c")).Message);
        Assert.Throws<InvalidOperationException>(() => services.AddKeyedPawl("jobs", "c"));
        services.RemoveAll<ILockProvider>().AddPawl("memory://");
    }
}
