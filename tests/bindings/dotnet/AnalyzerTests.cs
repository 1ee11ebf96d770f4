using System.Reflection;
using System.Text.RegularExpressions;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.Diagnostics;

/// <summary>Runs the analyzers on the oldest compiler that they support. test_dotnet.py runs them from the package.</summary>
public sealed partial class AnalyzerTests
{
    private const string Usings = """
        using System; using System.Collections.Generic; using System.Diagnostics; using System.Globalization; using System.IO; using System.Linq;
        using System.Text; using System.Threading; using System.Threading.Channels; using System.Threading.Tasks;
        using Medallion.Threading; using Microsoft.AspNetCore.Http; using Microsoft.AspNetCore.Mvc;
        using Microsoft.Extensions.Diagnostics.HealthChecks; using Microsoft.Extensions.Logging; using Pawl; using Pawl.AspNetCore;
        """;

    private static readonly MetadataReference[] References =
    [
        .. ((string)AppContext.GetData("TRUSTED_PLATFORM_ASSEMBLIES")!).Split(Path.PathSeparator)
            .Concat(Directory.GetFiles(Path.Combine(AppContext.BaseDirectory, "orm")))
            .Select(path => MetadataReference.CreateFromFile(path)),
    ];

    private static readonly DiagnosticAnalyzer[] Analyzers =
    [
        .. Assembly.Load("Pawl.Analyzers").GetTypes().Where(type => type.IsDefined(typeof(DiagnosticAnalyzerAttribute)))
            .Select(type => (DiagnosticAnalyzer)Activator.CreateInstance(type)!),
    ];

    private static async Task<IReadOnlyList<Diagnostic>> AnalyzeAsync(string code, AnalyzerOptions? options = null)
    {
        var compilation = CSharpCompilation.Create("Sample", [CSharpSyntaxTree.ParseText(Usings + code)], References,
            new(OutputKind.DynamicallyLinkedLibrary));
        var isOfCompiler = (await compilation.WithAnalyzers([.. Analyzers], options).GetAllDiagnosticsAsync())
            .ToLookup(problem => problem.Id.StartsWith("CS", StringComparison.Ordinal));
        Assert.DoesNotContain(isOfCompiler[true], problem => problem.Severity == DiagnosticSeverity.Error);
        return [.. isOfCompiler[false]];
    }

    private static Task<IReadOnlyList<Diagnostic>> AnalyzeLoopAsync(string body) => AnalyzeAsync($$"""
        interface IService { PendingLock<ILockHandle> AcquireAsync(string key); }
        record Handle(ILockHandle Inner) : IDisposable { public string Owner { get; init; } public void Dispose() => Inner.Dispose(); }
        record Releaser(Action release) : IDisposable { public void Dispose() => release(); }
        record Job(ILockHandle handle) { public async Task Run() { using (handle) await Task.Yield(); } }
        interface IJobs { ValueTask QueueAsync(Func<Task> work); }
        interface IPipeline<T> { Task<TResult> ExecuteAsync<TResult>(Func<Task<TResult>> attempt) where TResult : T; }

        #nullable enable
        interface IAnnotatedService
        {
            PendingLock<ILockHandle?> AcquireAsync(string key);
            PendingLock<ILockHandle> RequireAsync(string key);
            Task<Handle?> AcquireOwnAsync(string key);
            Task<IAsyncDisposable?> TryAcquireAsync(string key);
            Task<ILockHandle?> TryLockAsync(string key);
            Task<ILockHandle?> AcquireIfNeededAsync(string key);
            Stream? TryAcquireBuffer();
        }
        interface ILockService { Task<IAsyncDisposable?> AcquireAsync(string key); }
        #nullable disable

        record Service(ILockProvider locks)
        {
            public ILockHandle Enter(string key) => locks.Acquire(key);
            public PendingLock<ILockHandle> AcquireAsync(string key, TimeSpan wait = default) => locks.TryAcquireAsync(new(key), wait);
            public PendingLock<ILockHandle> AlwaysWait(string key, TimeSpan wait) => locks.TryAcquireAsync(key, wait + TimeSpan.FromSeconds(1));
            public PendingLock<ILockHandle> Forward(LockRequest request) => locks.AcquireAsync(request);
            public PendingLock<ILockHandle> Alone(string key) => locks.AcquireAsync(new(key) { Reentrant = false });
            public PendingLock<ILockHandle> Once(string key) => locks.TryAcquireAsync(key);
            static readonly LockRequest Exclusive = new("k") { Reentrant = false };
            public PendingLock<ILockHandle> FromField() => locks.AcquireAsync(Exclusive);
            public PendingLock<ILockHandle> Either(bool alone) => alone ? locks.AcquireAsync(new("k") { Limit = 3 }) : locks.AcquireAsync("k");
            public PendingLock<ILockHandle> TryAcquireAsync(string key) => locks.TryAcquireAsync(key, TimeSpan.FromSeconds(1));
            public PendingLock<ILockHandle> Order(string id) => TryAcquireAsync("order:" + id);
            public PendingLock<ILockHandle> Converted(string key) => CoreAsync(key);
            public PendingLock<ILockHandle> Observed(string key) => ObserveAsync(locks.AcquireAsync(key));
            async Task<ILockHandle> CoreAsync(string key) => await locks.AcquireAsync(key);
            async Task<ILockHandle> ObserveAsync(PendingLock<ILockHandle> pending) => await pending;
        }

        record Worker(Service service, IService hidden, IAnnotatedService annotated, IDistributedLockProvider provider, HttpContext http)
        {
            static readonly LockRequest Plain = new("k"), Exclusive = new("k") { Reentrant = false };
            static readonly TimeSpan Wait = TimeSpan.FromSeconds(1), Forever = Timeout.InfiniteTimeSpan;
            ILockHandle field;
            List<ILockHandle> held;
            ILogger logger;
            int counter;
            List<Task> tasks;
            void Step() { }
            void Release(IEnumerable<ILockHandle> handles) { }
            Task Work(CancellationToken ct = default) => Task.CompletedTask;
            ValueTask<T> Retry<T>(Func<CancellationToken, ValueTask<T>> attempt) => attempt(default);
            Task<T> RetryTask<T>(Func<Task<T>> attempt) => attempt();
            Task WorkAsync(ILockHandle handle) => Task.CompletedTask;

            async Task Run(ILockProvider locks, LockRequest unknown, Channel<ILockHandle> channel, string name)
            {
                while (true) { {{body}} }
            }
        }
        """);

    private const string Abp = """
        namespace Volo.Abp
        {
            interface IRemoteService { }
            class RemoteServiceAttribute : Attribute
            {
                public RemoteServiceAttribute(bool isEnabled = true) { }
                public bool IsEnabled { get; set; }
            }
        }
        """;

    [Theory]
    [InlineData("""class OrderService { [Lock("k")] public void Submit() { } }""")]
    [InlineData("""class Page : Microsoft.AspNetCore.Mvc.RazorPages.PageModel { [Lock("k")] public void OnPost() { } }""")]
    [InlineData("""class Chat : Microsoft.AspNetCore.SignalR.Hub { [Lock("k")] public void Send() { } }""")]
    [InlineData("""interface IOrderController { [Lock("k")] void Submit(); }""")]
    [InlineData("""class Orders : ControllerBase { [Lock("k")] private void Submit() { } }""")]
    [InlineData("""class Orders : ControllerBase { [Lock("k")] public static void Submit() { } }""")]
    [InlineData("""class Orders : ControllerBase { [NonAction, Lock("k")] public void Submit() { } }""")]
    [InlineData("""
        class CapSubscribeAttribute : Attribute { }
        class Orders : ControllerBase { [CapSubscribe, Lock("k")] public void Submit() { } }
        """)]
    [InlineData("""
        class CapSubscribeAttribute : Attribute { }
        class PaidAttribute : CapSubscribeAttribute { }
        class Subscriber : ControllerBase { [Paid] public virtual void Submit() { } }
        class Orders : Subscriber { [Lock("k")] public override void Submit() { } }
        """)]
    [InlineData("""class Orders : ControllerBase { public void Submit() { [Lock("k")] void Local() { } } }""")]
    [InlineData("""[NonController] class OrderController { [Lock("k")] public void Submit() { } }""")]
    [InlineData(DynamicApis + """public class Outer { public class Orders : IDynamicApiController { [Lock("k")] public void Submit() { } } }""")]
    [InlineData("""class Routes { Action handler = [Lock("k")] () => { }; }""")]
    [InlineData(Abp + """[Volo.Abp.RemoteService(false)] class Orders : Volo.Abp.IRemoteService { [Lock("k")] public void Submit() { } }""")]
    [InlineData(Abp + """
        [Volo.Abp.RemoteService(IsEnabled = false)] class Orders : Volo.Abp.IRemoteService { [Lock("k")] public void Submit() { } }
        """)]
    [InlineData(Abp + """class Orders : Volo.Abp.IRemoteService { [Volo.Abp.RemoteService(false), Lock("k")] public void Submit() { } }""")]
    [InlineData(Abp + """
        [Volo.Abp.RemoteService(false)] class Local : Volo.Abp.IRemoteService { }
        class Orders : Local { [Lock("k")] public void Submit() { } }
        """)]
    [InlineData("""class Orders : ControllerBase { [Lock("k")] public override OkResult Ok() => null; }""")]
    public async Task ALockWithoutEffectIsAnError(string code)
    {
        var problem = Assert.Single(await AnalyzeAsync(code));
        Assert.Equal(("PAWL002", DiagnosticSeverity.Error), (problem.Id, problem.Severity));
    }

    [Theory]
    [InlineData("""public class Orders : Controller { [Lock("k")] public void Submit() { } }""")]
    [InlineData("""public abstract class Crud<T> : ControllerBase { [Lock("k")] public virtual void Save(T item) { } }""")]
    [InlineData("""public class OrderController { [Lock("k")] public void Submit() { } }""")]
    [InlineData("""[ApiController] public class Orders { [Lock("k")] public void Submit() { } }""")]
    [InlineData(Abp + """[Volo.Abp.RemoteService] class Orders : Volo.Abp.IRemoteService { [Lock("k")] public void Submit() { } }""")]
    public async Task ALockOnAnActionIsAccepted(string code) => Assert.Empty(await AnalyzeAsync(code));

    /// <summary>The markers of the frameworks that turn a service into a controller, under their real names.</summary>
    private const string DynamicApis = """
        using Furion.DynamicApiController; using Furion.EventBus;
        using Panda.DynamicWebApi; using Panda.DynamicWebApi.Attributes;
        using ZhonTai.DynamicApi; using ZhonTai.DynamicApi.Attributes;

        namespace Furion.DynamicApiController { public interface IDynamicApiController { } }
        namespace Furion.EventBus { class EventSubscribeAttribute : Attribute { } }
        namespace System { class DynamicApiControllerAttribute : Attribute { } }
        namespace Panda.DynamicWebApi { public interface IDynamicWebApi { } }
        namespace Panda.DynamicWebApi.Attributes
        {
            class DynamicWebApiAttribute : Attribute { }
            class NonDynamicWebApiAttribute : Attribute { }
            class NonDynamicMethodAttribute : Attribute { }
        }
        namespace ZhonTai.DynamicApi { public interface IDynamicApi { } }
        namespace ZhonTai.DynamicApi.Attributes
        {
            class DynamicApiAttribute : Attribute { }
            class NonDynamicApiAttribute : Attribute { }
            class NonDynamicMethodAttribute : Attribute { }
        }
        namespace Other
        {
            public interface IDynamicApiController { }
            public interface IDynamicApi { }
            class DynamicApiControllerAttribute : Attribute { }
            class DynamicApiAttribute : Attribute { }
        }

        [DynamicApiController] public class FurionBase { }
        [DynamicApiController] public interface IFurionService { }
        [DynamicWebApi] public interface IPandaService : IDynamicWebApi { }
        [NonDynamicWebApi] public interface ILocal { }
        [DynamicApi] public class ZhonTaiBase : IDynamicApi
        {
            [ZhonTai.DynamicApi.Attributes.NonDynamicMethod] public virtual void Hidden() { }
        }
        """;

    private static Task<IReadOnlyList<Diagnostic>> AnalyzeServiceAsync(string type, string method) =>
        AnalyzeAsync($$"""{{DynamicApis}} {{Abp}} {{type}} { [Lock("k")] {{method}} => throw null; }""");

    [Theory]
    [InlineData("public class Orders : IDynamicApiController")]
    [InlineData("public abstract class Crud<T> : IDynamicApiController")]
    [InlineData("public class Orders : FurionBase")]
    [InlineData("public class Orders : IPandaService")]
    [InlineData("public class Orders : ZhonTaiBase")]
    public async Task ALockOnADynamicApiIsAccepted(string type) => Assert.Empty(await AnalyzeServiceAsync(type, "public void Submit()"));

    [Theory]
    [InlineData("public class Orders")]
    [InlineData("public class Orders : IFurionService")]
    [InlineData("public class Orders : IDynamicWebApi")]
    [InlineData("[DynamicWebApi] public class Orders")]
    [InlineData("[DynamicWebApi] public class Orders : IDynamicApi")]
    [InlineData("public class Orders : Other.IDynamicApiController")]
    [InlineData("[Other.DynamicApiController] public class Orders")]
    [InlineData("[Other.DynamicApi] public class Orders : IDynamicApi")]
    [InlineData("[DynamicApi] public class Orders : Other.IDynamicApi")]
    public async Task ALockOnAnUnknownServiceIsAnErrorThatSaysHowToSuppressIt(string type)
    {
        var problem = Assert.Single(await AnalyzeServiceAsync(type, "public void Submit()"));
        Assert.Equal("PAWL002", problem.Id);
        var suppression = Assert.Single(Regex.Matches(problem.GetMessage(), @"\[[\w.]*SuppressMessage.*\]")).Value;
        Assert.Empty(await AnalyzeServiceAsync(type, $"{suppression} public void Submit()"));
    }

    [Theory]
    [InlineData("public class Orders : IDynamicApiController", "private void Submit()")]
    [InlineData("public class Orders : IDynamicApiController", "public static void Submit()")]
    [InlineData("public class Orders : IDynamicApiController", "[NonAction] public void Submit()")]
    [InlineData("public class Orders : IDynamicApiController", "[EventSubscribe] public void Submit()")]
    [InlineData("public class Orders : IDynamicApiController, IDisposable", "public void Dispose()")]
    [InlineData("public class Orders : IDynamicApiController", "public override string ToString()")]
    [InlineData("public class Orders : IPandaService", "[NonDynamicWebApi] public void Submit()")]
    [InlineData("public class Orders : IPandaService", "[Panda.DynamicWebApi.Attributes.NonDynamicMethod] public void Submit()")]
    [InlineData("public class Orders : ZhonTaiBase", "public override void Hidden()")]
    [InlineData("public class Orders : IPandaService, ILocal")]
    [InlineData("[NonDynamicApi] public class Orders : ZhonTaiBase")]
    [InlineData("[NonController] public class Orders : IDynamicApiController")]
    [InlineData("[Volo.Abp.RemoteService(false)] public class Orders : Volo.Abp.IRemoteService")]
    [InlineData("internal class Orders : IDynamicApiController")]
    [InlineData("public interface IOrders : IDynamicApiController")]
    [InlineData("public class Chat : Microsoft.AspNetCore.SignalR.Hub")]
    [InlineData("public class Page : Microsoft.AspNetCore.Mvc.RazorPages.PageModel")]
    [InlineData("public class Counter : Microsoft.AspNetCore.Components.ComponentBase")]
    [InlineData("public class Job : Pawl.Scheduling.IScheduledJob", "public Task RunAsync(Pawl.Scheduling.ScheduledRun run, CancellationToken ct)")]
    [InlineData("public abstract class Worker : Microsoft.Extensions.Hosting.BackgroundService")]
    public async Task ALockThatCannotBeOnAnActionIsAnErrorThatAdvisesNoSuppression(string type, string method = "public void Submit()")
    {
        var problem = Assert.Single(await AnalyzeServiceAsync(type, method));
        Assert.Equal("PAWL002", problem.Id);
        Assert.DoesNotContain("suppress", problem.GetMessage(), StringComparison.OrdinalIgnoreCase);
    }

    public enum Form { Right, Escapes, DisposedByTask, LosesReentry, Unchecked, BlocksAndAwaits }

    /// <summary>Right and wrong ways to use a handle. Each is the body of a loop in AnalyzeLoopAsync.</summary>
    public static readonly TheoryData<Form, string> Forms = new()
    {
        // A blocking acquire in an async method.
        { Form.BlocksAndAwaits, "using var h = locks.Acquire(name); await Work();" },
        { Form.BlocksAndAwaits, "using (locks.Acquire(name)) await Work();" },
        { Form.BlocksAndAwaits, "using (var h = locks.TryAcquire(name)) if (h != null) await Work();" },
        { Form.BlocksAndAwaits, "var h = locks.Acquire(name); using (h) await Work();" },
        { Form.BlocksAndAwaits, "ILockHandle h = null; try { h = locks.Acquire(name); await Work(); } finally { h?.Dispose(); }" },
        { Form.BlocksAndAwaits, "_ = Task.Run(async () => { using var h = locks.Acquire(name); await Work(); });" },
        { Form.BlocksAndAwaits, "using var h = locks.TryAcquire(name); if (h is null) continue; await Work();" },
        { Form.BlocksAndAwaits, "using var h = locks.TryAcquire(name) ?? throw new TimeoutException(); await Work();" },
        { Form.BlocksAndAwaits, "using var h = name is null ? null : locks.Acquire(name); await Work();" },
        { Form.BlocksAndAwaits, "using var h = locks.Acquire(name); using (h.Lend()) Step(); await Work();" },
        { Form.BlocksAndAwaits, "using var h = locks.Acquire(name);"
            + " await foreach (var each in channel.Reader.ReadAllAsync()) Step();" },
        { Form.BlocksAndAwaits, "var h = locks.Acquire(name);"
            + " if (counter > 0) { h.Dispose(); continue; } await Work(); h.Dispose();" },
        { Form.Right, "using var h = locks.Acquire(await Task.FromResult(name)); Step();" },
        { Form.Right, "await using var h = locks.Acquire(name); Step();" },
        { Form.Right, "using var h = locks.Acquire(name); await Task.CompletedTask; await Task.FromResult(1);" },
        { Form.Right, "using var h = locks.Acquire(name); Step(); h.Dispose(); await Work();" },
        { Form.Right, "using var h = locks.Acquire(name); await h.DisposeAsync().ConfigureAwait(false);" },
        { Form.Right, "var h = locks.Acquire(name);"
            + " if (counter > 0) { h.Dispose(); await Work(); continue; } h.Dispose();" },
        { Form.Right, "using var h = locks.TryAcquire(name); if (h is null) { await Work(); continue; } Step();" },
        { Form.Right, "using var h = locks.TryAcquire(name); if (h != null) { Step(); break; } await Work();" },
        { Form.Right, "using var h = locks.TryAcquire(name);"
            + " var got = h != null; if (got) Step(); else await Work();" },
        { Form.Right, "ILockHandle h; if (counter > 0) h = locks.Acquire(name);"
            + " else h = await locks.AcquireAsync(name); h.Dispose();" },
        { Form.Right, "using var h = counter > 0 ? locks.Acquire(name) : await locks.AcquireAsync(name);"
            + " if (counter > 0) Step(); else await Work();" },
        { Form.Right, "using var h = locks.Acquire(name); using (h.Lend()) await Work();" },
        { Form.Right, "using var h = locks.Acquire(name); async Task Later() => await Work();" },
        { Form.Right, "using var h = locks.Acquire(new(name) { Limit = 3 }); await Work();" },
        { Form.Right, "using var h = locks.Acquire(new(name) { Shared = true }); await Work();" },
        { Form.Right, "using var h = locks.Acquire(new(name) { Owner = field.Owner }); await Work();" },
        { Form.Right, "var request = new LockRequest(name); request = request with { Reentrant = false };"
            + " using var h = locks.Acquire(request); await Work();" },
        { Form.Right, "await Work(); using var h = locks.Acquire(name); Step();" },
        { Form.Right, "using (locks.Acquire(name)) Step(); await Work();" },
        { Form.Right, "var h = locks.Acquire(name); Step(); await h.DisposeAsync(); await Work();" },
        { Form.Right, "using var h = locks.Acquire(name); Task.Run(async () => await Work()).Wait();" },
        { Form.Right, "using var h = locks.Acquire(new(name) { Reentrant = false }); await Work();" },

        // The handle stays in its method, or its lock does not re-enter.
        { Form.Right, "await using var h = await locks.AcquireAsync(name); await Task.Run(() => WorkAsync(h));" },
        { Form.Right, "using (var h = locks.Acquire(name)) WorkAsync(h).Wait();" },
        { Form.Right, "await using (await locks.AcquireAsync(name)) await Task.Yield();" },
        { Form.Right, "var h = await locks.AcquireAsync(name); await using (h.ConfigureAwait(false)) new Fence(h);" },
        { Form.Right, "var h = await locks.AcquireAsync(name); await using var _ = h.ConfigureAwait(false); new Fence(h);" },
        { Form.Right, "ILockHandle h = null; try { h = locks.Acquire(name); new Fence(h); } finally { h?.Dispose(); }" },
        { Form.Right, "var h = locks.TryAcquire(name, TimeSpan.FromSeconds(1)); if (h != null) using (h) new Fence(h);" },
        { Form.Right, "var h = await locks.AcquireAsync(name); new Fence(h); await h.DisposeAsync();" },
        { Form.Right, "await WorkAsync(await locks.AcquireAsync(name));" },
        { Form.Right, "_ = WorkAsync(await locks.AcquireAsync(new(name) { Reentrant = false }));" },
        { Form.Right, "_ = WorkAsync(await locks.AcquireAsync(Exclusive));" },
        { Form.Right, "_ = WorkAsync(await locks.AcquireAsync(new(name) { Limit = 3 }));" },
        { Form.Right, "_ = WorkAsync(await locks.AcquireAsync(unknown));" },
        { Form.Right, "if (await locks.TryAcquireAsync(name) is { } h) _ = WorkAsync(h);" },
        { Form.Right, "field = await locks.AcquireAsync(name).AsTask();" },
        { Form.Right, "async Task<ILockHandle> Enter() => await locks.AcquireAsync(Exclusive);" },
        { Form.Right, "async Task<ILockHandle> Enter(LockOwner owner) => await locks.AcquireAsync(new(name) { Owner = owner });" },
        { Form.Right, "async Task<IDisposable> Read() { using var h = await locks.AcquireAsync(name); return null; }" },
        { Form.Right, "PendingLock<ILockHandle> Enter() { var pending = locks.AcquireAsync(name); return pending.ConfigureAwait(false); }" },
        { Form.Right, "await using var h = await hidden.AcquireAsync(name); await WorkAsync(h);" },
        { Form.Right, "_ = WorkAsync(await hidden.AcquireAsync(name).AsTask());" },
        { Form.Right, "_ = WorkAsync(await service.AcquireAsync(name));" },
        { Form.Right, "_ = WorkAsync(await service.AcquireAsync(name, TimeSpan.Zero));" },
        { Form.Right, "_ = WorkAsync(await service.Forward(Exclusive));" },
        { Form.Right, "_ = WorkAsync(await service.Alone(name));" },
        { Form.Right, "_ = WorkAsync(await service.Once(name));" },
        { Form.Right, "_ = WorkAsync(await service.FromField());" },
        { Form.Right, "var h = await locks.AcquireAsync(name); await Task.Run(() => { using (h) Step(); });" },
        { Form.Right, "var h = await locks.AcquireAsync(name); var task = WorkAsync(h); Step(); await task;" },
        { Form.Right, "var h = await locks.AcquireAsync(name); await Task.WhenAll(WorkAsync(h), WorkAsync(h));" },
        { Form.Right, "var h = await locks.AcquireAsync(name); WorkAsync(h).GetAwaiter().GetResult();" },
        { Form.Right, "var h = await locks.AcquireAsync(name); async Task Finish() { await using (h) await Work(); } await Finish();" },
        { Form.Right, "using var own = new Handle(await locks.AcquireAsync(name)); await Work();" },
        { Form.Right, "var h = await locks.AcquireAsync(name); using var own = new Releaser(() => h.Dispose()); await Work();" },
        { Form.Right, "IDisposable Enter() => locks.Acquire(name); using (Enter()) Step();" },
        { Form.Right, "await new Job(await locks.AcquireAsync(name)).Run();" },
        { Form.Right, "var h = await locks.AcquireAsync(name); await Task.Factory.StartNew(() => WorkAsync(h)).Unwrap();" },
        { Form.Right, "var task = WorkAsync(await locks.AcquireAsync(name)); if (await Task.WhenAny(task, Task.Delay(Wait)) != task) throw new TimeoutException();" },

        // Other code disposes the handle.
        { Form.Right, "var all = new List<ILockHandle>(); try { all.Add(await locks.AcquireAsync(name)); await Work(); } finally { foreach (var h in all) h.Dispose(); }" },
        { Form.Right, "var all = new Stack<ILockHandle>(); try { var h = await locks.AcquireAsync(name); all.Push(h); await Work(); } finally { Release(all); }" },
        { Form.Right, "var all = new ILockHandle[1]; try { all[0] = await locks.AcquireAsync(name); await Work(); } finally { all[0]?.Dispose(); }" },
        { Form.Right, "try { field = await locks.AcquireAsync(name); await Work(); } finally { await field.DisposeAsync(); }" },
        { Form.Right, "async Task Start() => field = await locks.AcquireAsync(name); async Task Stop() => await field.DisposeAsync();" },
        { Form.Right, "async Task<List<ILockHandle>> Enter() { var all = new List<ILockHandle>(); all.Add(await locks.AcquireAsync(name)); return all; }" },
        { Form.Right, "http.Response.RegisterForDisposeAsync(await locks.AcquireAsync(name)); await Work();" },
        { Form.Right, "var h = locks.Acquire(name); http.Response.RegisterForDispose(h); Step();" },
        { Form.Right, "var h = await locks.AcquireAsync(name); http.Response.OnCompleted(() => h.DisposeAsync().AsTask());" },
        { Form.Right, "var h = await locks.AcquireAsync(name); http.RequestAborted.Register(h.Dispose);" },
        { Form.Right, "http.Items[name] = await locks.AcquireAsync(name);" },
        { Form.Right, "async Task Start() => this.field = await locks.AcquireAsync(name); async Task Stop() { await using (this.field) { } }" },
        { Form.Right, "async Task Start() => held.Add(await locks.AcquireAsync(name)); void Stop() => held.ForEach(h => WorkAsync(h));" },
        { Form.Right, "var cleanup = new Queue<Action>(); var h = locks.Acquire(name); cleanup.Enqueue(h.Dispose); Step(); cleanup.Dequeue()();" },
        { Form.Right, "async Task<Stream> Read(ILockHandle h) { using (h) return Stream.Null; } async Task<Stream> Open() => await Read(await locks.AcquireAsync(name));" },

        // Work runs under the handle while the loop re-enters the lock.
        { Form.DisposedByTask, "var h = await locks.AcquireAsync(name); _ = Task.Run(async () => { await using (h) await Task.Yield(); });" },
        { Form.Escapes, "var h = await locks.AcquireAsync(Plain).ConfigureAwait(false); _ = WorkAsync(h);" },
        { Form.DisposedByTask, "var h = locks.Acquire(new(name)); _ = Task.Delay(1).ContinueWith(_ => h.Dispose());" },
        { Form.Escapes, "_ = WorkAsync(await locks.AcquireAsync(new LockRequest(name) { Reentrant = true }));" },
        { Form.Escapes, "if (await locks.TryAcquireAsync(name, TimeSpan.FromSeconds(1)) is { } h) _ = WorkAsync(h);" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); if (name is null) { h.Dispose(); continue; } _ = WorkAsync(h);" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); try { _ = WorkAsync(h); } catch { h.Dispose(); }" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); await channel.Writer.WriteAsync(h);" },
        { Form.Escapes, "var request = new LockRequest(name); ILockHandle h; h = locks.Acquire(request); var alias = h; field = alias;" },
        { Form.Escapes, "var pending = locks.AcquireAsync(name); var list = new List<(int, ILockHandle)>(); list.Add((1, await pending));" },
        { Form.DisposedByTask, "var h = await locks.AcquireAsync(name); _ = Task.Run(h.Dispose);" },
        { Form.Escapes, "Task Start() { var h = locks.Acquire(name); return WorkAsync(h); }" },
        { Form.DisposedByTask, "var h = await service.AcquireAsync(name, Wait); if (h != null) _ = Task.Run(() => h.Dispose());" },
        { Form.Escapes, "_ = WorkAsync(await service.AlwaysWait(name, TimeSpan.Zero));" },
        { Form.Escapes, "_ = WorkAsync(await service.Forward(name));" },
        { Form.Escapes, "_ = WorkAsync(await service.Converted(name));" },
        { Form.Escapes, "_ = WorkAsync(await hidden.AcquireAsync(name).ConfigureAwait(false));" },
        { Form.Escapes, "_ = WorkAsync(await service.Either(false));" },
        { Form.Escapes, "_ = WorkAsync(await service.Order(name));" },
        { Form.DisposedByTask, "async Task<IDisposable> Open() { var h = await locks.AcquireAsync(name); _ = Task.Run(() => h.Dispose()); return null; }" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); new Thread(() => h.Dispose()).Start();" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); ThreadPool.QueueUserWorkItem(_ => h.Dispose());" },
        { Form.DisposedByTask, "var h = await locks.AcquireAsync(name); async Task Finish() { await using (h) await Work(); } _ = Finish();" },
        { Form.DisposedByTask, "var h = await locks.AcquireAsync(name); tasks.Add(Task.Run(() => h.Dispose()));" },
        { Form.DisposedByTask, "var own = new Handle(await locks.AcquireAsync(name)); _ = Task.Run(own.Dispose);" },
        { Form.Escapes, "_ = WorkAsync(service.Enter(name));" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); await ((IJobs)hidden).QueueAsync(async () => { await using (h) await Work(); });" },
        { Form.DisposedByTask, "var h = await locks.AcquireAsync(name); await Task.Factory.StartNew(async () => { await using (h) await Work(); });" },
        { Form.Escapes, "await Task.WhenAny(WorkAsync(await locks.AcquireAsync(name)), Task.Delay(Wait));" },
        { Form.DisposedByTask, "static async Task Deposit(IAsyncDisposable held) { await using var _ = held; await Task.Yield(); } _ = Deposit(await locks.AcquireAsync(name));" },
        { Form.Escapes, "var h = await locks.AcquireAsync(name); _ = Task.Run(() => h.ThrowIfLost());" },
        { Form.Escapes, "var job = new Job(await locks.AcquireAsync(name)); _ = job.Run();" },

        // The caller gets the handle from an async function.
        { Form.LosesReentry, "async Task<ILockHandle> Enter() => await locks.AcquireAsync(name);" },
        { Form.LosesReentry, "async ValueTask<IAsyncDisposable> Enter() { var h = await hidden.AcquireAsync(name); return h; }" },
        { Form.LosesReentry, "async Task<Handle> Enter() => await locks.AcquireAsync(name) is { } h ? new Handle(h) { Owner = name } : null;" },
        { Form.LosesReentry, "async Task<Releaser> Enter() { var h = await locks.AcquireAsync(name); return new(() => h.Dispose()); }" },
        { Form.LosesReentry, "async Task<(bool, ILockHandle)> Enter() => (true, await locks.AcquireAsync(name));" },
        { Form.LosesReentry, "async Task<Handle> Enter() { var own = new Handle(await locks.AcquireAsync(name)); return own; }" },
        { Form.LosesReentry, "await using var h = await Retry(async _ => await locks.AcquireAsync(name)); await Work();" },
        { Form.LosesReentry, "await using var h = await Retry(async _ => { var inner = await locks.AcquireAsync(name); Step(); return inner; });" },
        { Form.LosesReentry, "await using var h = await Retry(async _ => await service.AcquireAsync(name, Wait)); if (h != null) await Work();" },
        { Form.LosesReentry, "await using var h = await Task.Run(async () => await locks.AcquireAsync(name));" },
        { Form.LosesReentry, "async Task<ILockHandle> Enter() => await Retry(async _ => await locks.TryAcquireAsync(name, Wait));" },
        { Form.LosesReentry, "Func<Task<ILockHandle>> enter = async () => await locks.AcquireAsync(name); await using var h = await enter();" },
        { Form.LosesReentry, "async Task<Handle> Enter() { var h = await locks.TryAcquireAsync(name, Wait); return h switch { null => null, _ => new Handle(h) }; }" },
        { Form.LosesReentry, "Handle Wrap(ILockHandle h) => new(h); async Task<IDisposable> Enter() => Wrap(await locks.AcquireAsync(name));" },
        { Form.LosesReentry, "await using var h = await RetryTask(() => hidden.AcquireAsync(name).AsTask()); await Work();" },
        { Form.LosesReentry, "await using var h = await Retry(_ => new ValueTask<ILockHandle>(locks.AcquireAsync(name).AsTask())); await Work();" },

        // The task becomes a PendingLock, or nothing needs re-entry.
        { Form.Right, "PendingLock<ILockHandle> Enter() => Retry(async _ => await locks.AcquireAsync(name));" },
        { Form.Right, "PendingLock<ILockHandle> pending = Retry(async _ => await locks.AcquireAsync(name)); await using var h = await pending;" },
        { Form.Right, "PendingLock<ILockHandle> Enter() { return Logged(); async Task<ILockHandle> Logged() => await locks.AcquireAsync(name); }" },
        { Form.Right, "await Retry(async _ => { await using var h = await locks.AcquireAsync(name); await Work(); return 1; });" },
        { Form.Right, "await using var h = await Retry(async _ => await locks.AcquireAsync(Exclusive));" },
        { Form.Right, "var all = await Task.WhenAll(name.Split().Select(async each => await locks.AcquireAsync(each)));" },
        { Form.Right, "Func<Task> attempt = async () => await locks.AcquireAsync(name);" },
        { Form.Right, "PendingLock<ILockHandle> Enter() => RetryTask(() => hidden.AcquireAsync(name).AsTask());" },
        { Form.Right, "var all = await Task.WhenAll(name.Split().Select(each => locks.AcquireAsync(each).AsTask()));" },
        { Form.Right, "var waiter = Task.Run(async () => await locks.AcquireAsync(name)); Step(); await using var h = await waiter;" },
        { Form.Right, "GC.KeepAlive(await Task.Run(async () => await locks.TryAcquireAsync(name, Wait)));" },

        // The work also runs when the lock is busy.
        { Form.Unchecked, "await using var h = await locks.TryAcquireAsync(name); await Work();" },
        { Form.Unchecked, "await using var _ = await locks.TryAcquireAsync(name, Wait).ConfigureAwait(false); await Work();" },
        { Form.Unchecked, "await using var h = await locks.TryAcquireAsync(name).AsTask(); await Work();" },
        { Form.Unchecked, "await using var h = (await locks.TryAcquireAsync(name))!; await Work();" },
        { Form.Unchecked, "await using (await locks.TryAcquireAsync(name, Wait)) await Work();" },
        { Form.Unchecked, "await using (var h = await locks.TryAcquireAsync(name)) { await Work(); }" },
        { Form.Unchecked, "var h = await locks.TryAcquireAsync(name); await using (h) await Work();" },
        { Form.Unchecked, "var pending = locks.TryAcquireAsync(name); await using var h = await pending; await Work();" },
        { Form.Unchecked, "ILockHandle h = null; try { h = await locks.TryAcquireAsync(name); } catch (LockStoreException) { } await Work(); h?.Dispose();" },
        { Form.Unchecked, "var h = await locks.TryAcquireAsync(name); try { await Work(); } finally { h?.Dispose(); }" },
        { Form.Unchecked, "var h = await locks.TryAcquireAsync(name); try { await Work(); } finally { if (h != null) await h.DisposeAsync(); }" },
        { Form.Unchecked, "var h = locks.TryAcquire(name); Step(); if (h is not null) { h.Dispose(); }" },
        { Form.Unchecked, "await using var h = await locks.TryAcquireAsync(name); await tasks[0];" },
        { Form.Unchecked, "await using var h = await locks.TryAcquireAsync(name); logger.LogInformation(name, h?.Name); await Work();" },
        { Form.Unchecked, "IResult Submit() { using var h = locks.TryAcquire(name); return Results.Ok(counter++); }" },
        { Form.Unchecked, "await using var h = await locks.TryAcquireAsync(name).AsTask().WaitAsync(Wait); await Work();" },
        { Form.Unchecked, "var request = new LockRequest(name) { MaxHold = Timeout.InfiniteTimeSpan }; using var h = locks.TryAcquire(request); Step();" },
        { Form.Unchecked, "await using var h = await locks.TryAcquireAsync(name); await Work(h?.LostToken ?? default);" },
        { Form.Unchecked, "await locks.TryAcquireAsync(name); await Work();" },
        { Form.Unchecked, "_ = await locks.TryAcquireAsync(name); await Work();" },
        { Form.Unchecked, "using var h = locks.TryAcquire(name); Step();" },
        { Form.Unchecked, "using (locks.TryAcquire(name, Wait)) counter++;" },
        { Form.Unchecked, "using var h = locks.TryAcquireAsync(name).GetAwaiter().GetResult(); Step();" },
        { Form.Unchecked, "await using var h = await Retry(async _ => await locks.TryAcquireAsync(name)); await Work();" },
        { Form.Unchecked, "await using var h = await service.AcquireAsync(name, Wait); await Work();" },
        { Form.Unchecked, "await using var h = await annotated.AcquireAsync(name); await Work();" },
        { Form.Unchecked, "using var h = await annotated.AcquireOwnAsync(name); await Work();" },
        { Form.Unchecked, "await using var h = await annotated.TryAcquireAsync(name); await Work();" },
        { Form.Unchecked, "async Task<IDisposable?> Enter() => await locks.TryAcquireAsync(name); using var h = await Enter(); await Work();" },
        { Form.Unchecked, "await using var h = await annotated.TryLockAsync(name); await Work();" },
        { Form.Unchecked, "await using var h = await ((ILockService)hidden).AcquireAsync(name); await Work();" },
        { Form.Unchecked, "IDisposable? Enter() => locks.TryAcquire(name ?? throw new ArgumentNullException()); using var h = Enter(); Step();" },
        { Form.Unchecked, "IDisposable? Enter() { var inner = locks.TryAcquire(name); if (inner is null) counter++; return inner; } using var h = Enter(); Step();" },
        { Form.Unchecked, "Handle Enter() { var inner = locks.TryAcquire(name); return inner is null ? null : new Handle(inner); } using var h = Enter(); Step();" },
        { Form.Unchecked, "IDisposable? Enter() { for (var i = 0; i < 3; i++) if (locks.TryAcquire(name) is { } inner) return inner; return null; } using var h = Enter(); Step();" },
        { Form.Unchecked, "IDisposable? Enter() { try { return locks.Acquire(name); } catch (LockBusyException) { return null; } } using var h = Enter(); Step();" },
        { Form.Unchecked, "PendingLock<ILockHandle?> Enter() => Retry(async _ => await service.AcquireAsync(name, Wait)); using var h = await Enter(); Step();" },
        { Form.Unchecked, "await using var h = await provider.TryAcquireLockAsync(name); await Work();" },
        { Form.Unchecked, "await using (await provider.CreateLock(name).TryAcquireAsync(Wait)) await Work();" },
        { Form.Unchecked, "using var h = provider.CreateLock(name).TryAcquire(); Step();" },
        { Form.Unchecked, "await using var h = await ((IDistributedSemaphore)provider).TryAcquireAsync(); await Work();" },
        { Form.Unchecked, "await using var h = await ((IDistributedReaderWriterLock)provider).TryAcquireWriteLockAsync(); await Work();" },

        // The handle is checked or may be, or no work depends on it.
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); if (h is null) continue; await Work();" },
        { Form.Right, "await using (var h = await locks.TryAcquireAsync(name)) { if (h != null) await Work(); }" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name) ?? throw new TimeoutException(); await Work();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name) ?? await locks.AcquireAsync(name); await Work();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); ArgumentNullException.ThrowIfNull(h); await Work();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); if (h?.IsHeld == true) await Work();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); await Work(h!.LostToken);" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); await WorkAsync(h);" },
        { Form.Right, "if (await locks.TryAcquireAsync(name) is not { } h) continue; await using (h) await Work();" },
        { Form.Right, "ILockHandle h; while ((h = await locks.TryAcquireAsync(name)) is null) Step(); await using (h) await Work();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name, Timeout.InfiniteTimeSpan); await Work();" },
        { Form.Right, "await using (await locks.TryAcquireAsync(name, Wait)) { } await Work();" },
        { Form.Right, "async Task<HealthCheckResult> Check() { await using var probe = await locks.TryAcquireAsync(name); return HealthCheckResult.Healthy(); }" },
        { Form.Right, "Func<Task> attempt = async () => await locks.TryAcquireAsync(name); Step();" },
        { Form.Right, "await using var h = await annotated.RequireAsync(name); await Work();" },
        { Form.Right, "async Task<IDisposable?> Enter() => await locks.TryAcquireAsync(name) ?? throw new TimeoutException(); using var h = await Enter(); await Work();" },
        { Form.Right, "ILockHandle? Enter() => name is null ? null : locks.Acquire(name); using var h = Enter(); Step();" },
        { Form.Right, "using var old = Interlocked.Exchange<ILockHandle?>(ref field, null); Step();" },
        { Form.Right, "await using var h = await provider.AcquireLockAsync(name); await Work();" },
        { Form.Right, "await using var h = await provider.TryAcquireLockAsync(name); if (h != null) await Work();" },
        { Form.Right, "await locks.TryRunAsync(name, Work); Step();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); if (h?.LostToken is not { } lost) continue; await Work(lost);" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); await Work(h?.LostToken ?? throw new TimeoutException());" },
        { Form.Right, "await using var h = await provider.TryAcquireLockAsync(name); var lost = h?.HandleLostToken; if (lost == null) continue; Step();" },
        { Form.Right, "var h = locks.TryAcquire(name); Step(); if (h != null) { Step(); h.Dispose(); }" },
        { Form.Right, "var h = locks.TryAcquire(name); if (h != null) h.Dispose(); else continue; Step();" },
        { Form.Right, "var h = await locks.TryAcquireAsync(name, Wait); h?.Dispose(); Step();" },
        { Form.Right, "var h = await locks.TryAcquireAsync(name, Wait); if (h != null) await h.DisposeAsync().ConfigureAwait(false); Step();" },
        { Form.Right, "var pending = locks.TryAcquireAsync(name, Wait); await using var h = await pending;" },
        { Form.Right, "await using var probe = await locks.TryAcquireAsync(name); logger.LogInformation(name.Trim());" },
        { Form.Right, "IResult Ping() { using var probe = locks.TryAcquire(name); return Results.Ok(); }" },
        { Form.Right, "try { await locks.TryAcquireAsync(name); Debug.Fail(name); } catch (ArgumentException) { }" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name); logger.LogInformation(name, h!.FencingToken); await Work();" },
        { Form.Right, "Task<object> Ping() { using var probe = locks.TryAcquire(name); return Task.FromResult<object>(new { Ready = true }); }" },
        { Form.Right, "Step(); using var probe = locks.TryAcquire(name, Wait); void Later() => counter++;" },
        { Form.Right, "IDisposable? Enter(out bool held) { var inner = locks.TryAcquire(name); held = inner != null; return inner; } using var h = Enter(out var held); if (held) Step();" },

        // The call never returns null for a busy lock, or may not.
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name, Forever); await Work();" },
        { Form.Right, "await using var h = await service.AcquireAsync(name, TimeSpan.MaxValue); await Work();" },
        { Form.Right, "await using var h = await annotated.AcquireIfNeededAsync(name); await Work();" },
        { Form.Right, "await using var h = await locks.TryAcquireAsync(name, TimeSpan.FromMilliseconds(-1)); await Work();" },
        { Form.Right, "ILockHandle Fail() => throw null; IDisposable? Enter() { if (name is null) return null; return locks.TryAcquire(name) ?? Fail(); } using var h = Enter(); Step();" },
        { Form.Right, "using var buffer = annotated.TryAcquireBuffer(); Step();" },
        { Form.Right, "IDisposable? Enter() => locks.TryAcquire(name, Forever); using var h = Enter(); Step();" },
        { Form.Right, "IDisposable? Enter() { var inner = locks.TryAcquire(name); if (inner is null) throw new TimeoutException(); return inner; } using var h = Enter(); Step();" },
        { Form.Right, "IDisposable? Enter() { var inner = locks.TryAcquire(name); ArgumentNullException.ThrowIfNull(inner); return inner; } using var h = Enter(); Step();" },
        { Form.Right, "IDisposable? Enter() => name is null ? null : locks.TryAcquire(name) ?? locks.Acquire(name); using var h = Enter(); Step();" },
        { Form.Right, "IDisposable? Enter() => provider.TryAcquireLock(name) ?? provider.AcquireLock(name); using var h = Enter(); Step();" },
        { Form.Right, "IDisposable? Enter() { if (name is null) return null; ILockHandle inner; while ((inner = locks.TryAcquire(name)) is null) Step(); return inner; } using var h = Enter(); Step();" },
        { Form.Right, "IDisposable? Enter() { try { return locks.Acquire(name); } catch (LockBusyException) { throw new TimeoutException(); } } using var h = Enter(); Step();" },
        { Form.Right, "PendingLock<ILockHandle?> Enter() => name is null ? new((ILockHandle)null) : hidden.AcquireAsync(name); using var h = await Enter(); Step();" },
        { Form.Right, "T Must<T>(Func<T> attempt) => attempt() ?? throw new TimeoutException(); using var h = Must(() => locks.TryAcquire(name)); Step();" },
        { Form.Right, "T Until<T>(Func<T> attempt) { while (true) if (attempt() is { } got) return got; } using var h = Until(() => locks.TryAcquire(name)); Step();" },
        { Form.Right, "await using var h = await ((IPipeline<ILockHandle>)hidden).ExecuteAsync(async () => await locks.TryAcquireAsync(name)); await Work();" },
    };

    [Theory, MemberData(nameof(Forms))]
    public async Task OnlyWrongFormsAreReported(Form form, string body)
    {
        var problems = await AnalyzeLoopAsync(body);
        if (form == Form.Right)
        {
            Assert.Empty(problems);
            return;
        }
        var (id, advice) = form switch
        {
            Form.Escapes or Form.DisposedByTask => ("PAWL003", "Reentrant = false"),
            Form.LosesReentry => ("PAWL003", "waits for its own lock.*return the PendingLock"),
            Form.BlocksAndAwaits => ("PAWL007", "times out. Await (Try)?AcquireAsync instead"),
            _ => ("PAWL006", "Check the handle for null"),
        };
        var problem = Assert.Single(problems);
        var severity = form is Form.Escapes or Form.LosesReentry ? DiagnosticSeverity.Warning : DiagnosticSeverity.Error;
        Assert.Equal((id, severity), (problem.Id, problem.Severity));
        Assert.Matches(advice, problem.GetMessage());
    }
}
