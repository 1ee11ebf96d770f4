// A filter of each framework holds a lock, and the code behind it acquires that lock again. Prints each outcome.
// With the argument "observed", prometheus-net and OpenTelemetry watch the runtime meanwhile.
using System.Threading.Channels;
using Hangfire;
using Hangfire.Server;
using MassTransit;
using MediatR;
using Messages;
using Microsoft.Extensions.Caching.Hybrid;
using OpenTelemetry.Metrics;
using Pawl;
using Polly;
using ZiggyCreatures.Caching.Fusion;

Stock.Long = TimeSpan.FromSeconds(20);
using var meters = args is ["observed"] ? OpenTelemetry.Sdk.CreateMeterProviderBuilder().AddRuntimeInstrumentation().Build() : null;
if (args is ["observed"])
    await Prometheus.Metrics.DefaultRegistry.CollectAndExportAsTextAsync(Stream.Null);
using var locks = new LockProvider("memory://");
var work = new Work(new(locks));
var builder = Host.CreateEmptyApplicationBuilder(null);
builder.Services.AddSingleton(work).AddLogging()
    .AddHangfire(hangfire => hangfire.UseInMemoryStorage().UseFilter(new JobFilter(work.Stock))).AddHangfireServer()
    .AddMediatR(mediator => mediator.RegisterServicesFromAssemblyContaining<Sell>().AddBehavior<SellBehavior>())
    .AddMassTransit(bus =>
    {
        bus.AddConsumer<SellConsumer>();
        bus.UsingInMemory((context, transport) =>
        {
            transport.UseConsumeFilter<SellFilter>(context);
            transport.UseMessageRetry(retry => retry.Immediate(1));
            transport.UseInMemoryOutbox(context);
            transport.ConfigureEndpoints(context);
        });
    })
    .Configure<MassTransitHostOptions>(options => options.WaitUntilStarted = true);
builder.Services.AddHybridCache();
using var host = builder.Build();
await host.StartAsync();

await host.Services.GetRequiredService<IBus>().Publish(new Sell());
await ReportAsync("MassTransit");
host.Services.GetRequiredService<IBackgroundJobClient>().Enqueue<Work>(job => job.RunAsync());
await ReportAsync("Hangfire");
await host.Services.GetRequiredService<ISender>().Send(new Sell());
await ReportAsync("MediatR");
var pipeline = new ResiliencePipelineBuilder().AddRetry(new()).AddTimeout(TimeSpan.FromMinutes(4)).AddCircuitBreaker(new()).Build();
await locks.RunAsync(work.Stock.Name, ct => pipeline.ExecuteAsync(_ => new(work.RunAsync()), ct).AsTask());
await ReportAsync("Polly");
await using (await locks.AcquireAsync(work.Stock.Name))
    Nito.AsyncEx.AsyncContext.Run(work.RunAsync);
await ReportAsync("AsyncEx");

// These libraries can stop waiting for their callback, so it re-enters only in the way that the error names.
using var stop = new CancellationTokenSource();
using var fusion = new FusionCache(new FusionCacheOptions());
var hybrid = host.Services.GetRequiredService<HybridCache>();
var hedging = new ResiliencePipelineBuilder<string>().AddHedging(new() { Delay = Stock.Long, ShouldHandle = _ => new(false) }).Build();
await ReportFixAsync("HybridCache", nested => hybrid.GetOrCreateAsync($"{Guid.NewGuid()}", _ => new ValueTask<string>(nested()), cancellationToken: stop.Token));
await ReportFixAsync("FusionCache", nested => fusion.GetOrSetAsync<string>($"{Guid.NewGuid()}", _ => nested(), token: stop.Token));
await ReportFixAsync("Hedging", nested => hedging.ExecuteAsync(_ => new ValueTask<string>(nested()), stop.Token));
await host.StopAsync();

async Task ReportFixAsync(string library, Func<Func<Task<string>>, ValueTask<string>> call)
{
    await using var handle = await locks.AcquireAsync(library);
    var error = await call(() => NestAsync(new(library), Stock.Short));
    if (error.Contains("Owner = handle.Owner"))
    {
        Console.WriteLine($"{library}: with Owner, {await call(() => NestAsync(new(library) { Owner = handle.Owner }, Stock.Long))}");
        return;
    }
    using (handle.Lend())
        Console.WriteLine($"{library}: {(error.Contains("handle.Lend()") ? "with Lend" : error)}, {await call(() => NestAsync(new(library), Stock.Long))}");
}

async Task<string> NestAsync(LockRequest request, TimeSpan timeout)
{
    try
    {
        await using var nested = await locks.AcquireAsync(request, timeout);
        return $"hold count {nested.HoldCount}";
    }
    catch (LockBusyException error)
    {
        return error.Message;
    }
}

async Task ReportAsync(string framework) => Console.WriteLine($"{framework}: {await work.Outcomes.Reader.ReadAsync()}");

sealed class Work(Stock stock)
{
    public Stock Stock => stock;
    public Channel<string> Outcomes { get; } = Channel.CreateUnbounded<string>();

    public async Task RunAsync()
    {
        try
        {
            await stock.UpdateAsync();
            stock.Update();
            await Task.WhenAll(stock.UpdateLaterAsync(), Task.Run(stock.Update));
            await using var nested = await stock.Locks.AcquireAsync(stock.Name, Stock.Long);
            Outcomes.Writer.TryWrite($"hold count {nested.HoldCount}, overlap {stock.HasOverlapped}");
        }
        catch (PawlException error)
        {
            Outcomes.Writer.TryWrite(error.Message);
        }
    }
}

sealed class SellFilter(Work work) : IFilter<ConsumeContext<Sell>>
{
    public Task Send(ConsumeContext<Sell> context, IPipe<ConsumeContext<Sell>> next) =>
        work.Stock.Locks.RunAsync(work.Stock.Name, _ => next.Send(context));

    public void Probe(ProbeContext context) => context.CreateFilterScope("lock");
}

sealed class SellConsumer(Work work) : IConsumer<Sell>
{
    public Task Consume(ConsumeContext<Sell> context) => work.RunAsync();
}

sealed class JobFilter(Stock stock) : IServerFilter
{
    public void OnPerforming(PerformingContext context) => context.Items["lock"] = stock.Locks.Acquire(stock.Name);

    public void OnPerformed(PerformedContext context) => ((ILockHandle)context.Items["lock"]).Dispose();
}

sealed class SellBehavior(Work work) : IPipelineBehavior<Sell, Unit>
{
    public Task<Unit> Handle(Sell request, RequestHandlerDelegate<Unit> next, CancellationToken ct) =>
        work.Stock.Locks.RunAsync(work.Stock.Name, stop => next(stop), cancellationToken: ct);
}

sealed class SellHandler(Work work) : IRequestHandler<Sell, Unit>
{
    public async Task<Unit> Handle(Sell request, CancellationToken ct)
    {
        await work.RunAsync();
        return Unit.Value;
    }
}

namespace Messages // MassTransit refuses a message without a namespace
{
    public sealed record Sell : IRequest<Unit>;
}
