using System.Net;
using System.Net.Http.Json;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Testing;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using OrderApi;
using Pawl.AspNetCore;

/// <summary>examples/aspnet on a file store and SQLite. test_dotnet.py runs it on real servers.</summary>
public sealed class ExampleTests : IDisposable
{
    private readonly DirectoryInfo folder = Directory.CreateTempSubdirectory("pawl-test-");
    private readonly RecordingLogger log = new();
    private readonly FakeGateway payments = new();
    private readonly WebApplicationFactory<OrderController> factory;

    public ExampleTests() => factory = new WebApplicationFactory<OrderController>().WithWebHostBuilder(host => host
        .UseSetting("ConnectionStrings:Redis", new Uri(Path.Combine(folder.FullName, "locks")).AbsoluteUri)
        .UseSetting("ConnectionStrings:Sqlite", $"Data Source={folder}/orders.db;Pooling=False") // Windows cannot delete an open file.
        .ConfigureLogging(logging => logging.ClearProviders().AddProvider(log))
        .ConfigureServices(services => services.AddSingleton<PaymentGateway>(payments)
            .Configure<PawlOptions>(options => options.WaitTimeout = Long)));

    public void Dispose()
    {
        factory.Dispose();
        folder.Delete(recursive: true);
    }

    private Task<HttpResponseMessage> SubmitAsync(string orderId, string userId = "u1", int quantity = 1) =>
        factory.CreateClient().PostAsJsonAsync("/api/order/submit", new { orderId, userId, quantity });

    private async Task<int> StockAsync() => (await factory.CreateClient().GetFromJsonAsync<Product>("/api/stock/default"))!.Stock;

    [Fact]
    public async Task TwentyRequestsGiveOneOrderAndOnePayment()
    {
        Assert.Equal(100, await StockAsync());
        var replies = await Task.WhenAll(Enumerable.Range(0, 20).Select(_ => SubmitAsync("1001", quantity: 3)));
        var receipts = await Task.WhenAll(replies.Select(reply => reply.EnsureSuccessStatusCode().Content.ReadFromJsonAsync<Receipt>()));
        Assert.Single(receipts, receipt => !receipt!.Duplicate);
        Assert.Equal((1, 97), (payments.Calls, await StockAsync()));

        Assert.Equal(HttpStatusCode.Conflict, (await SubmitAsync("1001", userId: "u2")).StatusCode);
        Assert.Equal(HttpStatusCode.Conflict, (await SubmitAsync("1002", quantity: 98)).StatusCode);
        Assert.Equal(HttpStatusCode.NotFound, (await factory.CreateClient().GetAsync("/api/order/1002")).StatusCode);
        Assert.Equal(HttpStatusCode.BadRequest, (await SubmitAsync("")).StatusCode);
    }

    [Fact]
    public async Task TheDatabaseRejectsAHolderThatLostItsLock()
    {
        var resume = new TaskCompletionSource();
        payments.Delay = resume.Task;
        var stale = SubmitAsync("1001", userId: "stale");
        await Eventually(() => payments.Calls == 1);
        payments.Delay = Task.CompletedTask;
        await factory.Services.GetRequiredService<ILockAdmin>().ForceReleaseAsync("lock:order:1001", new() { Immediately = true });
        (await SubmitAsync("1001", userId: "next")).EnsureSuccessStatusCode();

        resume.SetResult();
        Assert.Equal(LockProblemTypes.Lost, (await (await stale).Content.ReadFromJsonAsync<ProblemDetails>())!.Type);
        Assert.Contains("does not have the latest claim", Assert.Single(log.Named("RequestFailed")).Error!.Message);
        Assert.Equal("next", (await factory.CreateClient().GetFromJsonAsync<Order>("/api/order/1001"))!.UserId);
        Assert.Equal(99, await StockAsync());
    }

    [Fact]
    public void ProductionHasNoDefaultStore() => Assert.Throws<OptionsValidationException>(() =>
        factory.WithWebHostBuilder(host => host.UseEnvironment("Production").UseSetting("ConnectionStrings:Redis", "")).CreateClient());

    private sealed class FakeGateway() : PaymentGateway(null!, null!)
    {
        public volatile Task Delay = Task.CompletedTask;
        public int Calls;

        public override Task AuthorizeAsync(Order order)
        {
            var delay = Delay;
            Interlocked.Increment(ref Calls);
            return delay;
        }
    }
}
