using System.Reflection;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.Diagnostics;

/// <summary>Runs the analyzers on the oldest compiler that they support. test_dotnet.py runs them from the package.</summary>
public sealed class AnalyzerTests
{
    private const string Usings = """
        using System; using System.Collections.Generic; using System.Threading.Channels; using System.Threading.Tasks;
        using Microsoft.AspNetCore.Mvc; using Pawl; using Pawl.AspNetCore;
        """;

    private static readonly MetadataReference[] References =
    [
        .. ((string)AppContext.GetData("TRUSTED_PLATFORM_ASSEMBLIES")!).Split(Path.PathSeparator)
            .Select(path => MetadataReference.CreateFromFile(path)),
    ];

    private static readonly DiagnosticAnalyzer[] Analyzers =
    [
        .. Assembly.Load("Pawl.Analyzers").GetTypes().Where(type => type.IsSubclassOf(typeof(DiagnosticAnalyzer)))
            .Select(type => (DiagnosticAnalyzer)Activator.CreateInstance(type)!),
    ];

    private static async Task<IReadOnlyList<Diagnostic>> AnalyzeAsync(string code)
    {
        var compilation = CSharpCompilation.Create("Sample", [CSharpSyntaxTree.ParseText(Usings + code)], References,
            new(OutputKind.DynamicallyLinkedLibrary));
        Assert.DoesNotContain(compilation.GetDiagnostics(), problem => problem.Severity == DiagnosticSeverity.Error);
        return await compilation.WithAnalyzers([.. Analyzers]).GetAnalyzerDiagnosticsAsync();
    }

    private static Task<IReadOnlyList<Diagnostic>> AnalyzeLoopAsync(string body) => AnalyzeAsync($$"""
        interface IService { PendingLock<ILockHandle> AcquireAsync(string key); }
        record Handle(ILockHandle Inner) { public string Owner { get; init; } }
        record Releaser(Action release) : IDisposable { public void Dispose() => release(); }

        record Service(ILockProvider locks)
        {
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

        record Worker(Service service, IService hidden)
        {
            static readonly LockRequest Plain = new("k"), Exclusive = new("k") { Reentrant = false };
            ILockHandle field;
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
    [InlineData("""class Orders : ControllerBase { public void Submit() { [Lock("k")] void Local() { } } }""")]
    [InlineData("""[NonController] class OrderController { [Lock("k")] public void Submit() { } }""")]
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

    [Theory]
    [InlineData("orders.Submit();", true)]
    [InlineData("((IOrders)orders).Submit();", true)]
    [InlineData("new Derived().Submit();", true)]
    [InlineData("Task.Run(orders.Submit);", true)]
    [InlineData("((IOrders)orders).List();", false)]
    [InlineData("_ = nameof(orders.Submit);", false)]
    public async Task ADirectCallToALockedActionIsAWarning(string statement, bool warns)
    {
        var problems = await AnalyzeAsync($$"""
            interface IOrders { void Submit(); void List(); }
            class Orders : ControllerBase, IOrders { [Lock("k")] public virtual void Submit() { } public void List() { } }
            class Derived : Orders { public override void Submit() => base.Submit(); }
            class Caller { void Run(Orders orders) { {{statement}} } }
            """);
        Assert.Equal(warns ? ["PAWL005"] : [], problems.Select(problem => problem.Id));
    }

    [Theory]
    [InlineData("var h = await locks.AcquireAsync(name); _ = Task.Run(async () => { await using (h) await Task.Yield(); });")]
    [InlineData("var h = await locks.AcquireAsync(Plain).ConfigureAwait(false); _ = WorkAsync(h);")]
    [InlineData("var h = locks.Acquire(new(name)); _ = Task.Delay(1).ContinueWith(_ => h.Dispose());")]
    [InlineData("_ = WorkAsync(await locks.AcquireAsync(new LockRequest(name) { Reentrant = true }));")]
    [InlineData("if (await locks.TryAcquireAsync(name, TimeSpan.FromSeconds(1)) is { } h) _ = WorkAsync(h);")]
    [InlineData("var h = await locks.AcquireAsync(name); if (name is null) { h.Dispose(); continue; } _ = WorkAsync(h);")]
    [InlineData("var h = await locks.AcquireAsync(name); try { _ = WorkAsync(h); } catch { h.Dispose(); }")]
    [InlineData("var h = await locks.AcquireAsync(name); await channel.Writer.WriteAsync(h);")]
    [InlineData("var request = new LockRequest(name); ILockHandle h; h = locks.Acquire(request); var alias = h; field = alias;")]
    [InlineData("var pending = locks.AcquireAsync(name); new List<(int, ILockHandle)>().Add((1, await pending));")]
    [InlineData("var h = await locks.AcquireAsync(name); _ = Task.Run(h.Dispose);")]
    [InlineData("Task Start() { var h = locks.Acquire(name); return WorkAsync(h); }")]
    [InlineData("IDisposable Enter() => locks.Acquire(name);")]
    [InlineData("var h = await service.AcquireAsync(name, TimeSpan.FromSeconds(1)); _ = Task.Run(() => h.Dispose());")]
    [InlineData("_ = WorkAsync(await service.AlwaysWait(name, TimeSpan.Zero));")]
    [InlineData("_ = WorkAsync(await service.Forward(name));")]
    [InlineData("_ = WorkAsync(await service.Converted(name));")]
    [InlineData("_ = WorkAsync(await hidden.AcquireAsync(name).ConfigureAwait(false));")]
    [InlineData("_ = WorkAsync(await service.Either(false));")]
    [InlineData("_ = WorkAsync(await service.Order(name));")]
    [InlineData("async Task<IDisposable> Open() { var h = await locks.AcquireAsync(name); _ = Task.Run(() => h.Dispose()); return null; }")]
    public async Task AHandleThatLeavesItsMethodIsAWarning(string body)
    {
        var problem = Assert.Single(await AnalyzeLoopAsync(body));
        Assert.Equal(("PAWL003", DiagnosticSeverity.Warning), (problem.Id, problem.Severity));
        Assert.Contains("Reentrant = false", problem.GetMessage());
    }

    [Theory]
    [InlineData("await using var h = await locks.AcquireAsync(name); await Task.Run(() => WorkAsync(h));")]
    [InlineData("using (var h = locks.Acquire(name)) WorkAsync(h).Wait();")]
    [InlineData("await using (await locks.AcquireAsync(name)) await Task.Yield();")]
    [InlineData("var h = await locks.AcquireAsync(name); await using (h.ConfigureAwait(false)) new Fence(h);")]
    [InlineData("var h = await locks.AcquireAsync(name); await using var _ = h.ConfigureAwait(false); new Fence(h);")]
    [InlineData("ILockHandle h = null; try { h = locks.Acquire(name); new Fence(h); } finally { h?.Dispose(); }")]
    [InlineData("var h = locks.TryAcquire(name, TimeSpan.FromSeconds(1)); if (h != null) using (h) new Fence(h);")]
    [InlineData("var h = await locks.AcquireAsync(name); new Fence(h); await h.DisposeAsync();")]
    [InlineData("await WorkAsync(await locks.AcquireAsync(name));")]
    [InlineData("_ = WorkAsync(await locks.AcquireAsync(new(name) { Reentrant = false }));")]
    [InlineData("_ = WorkAsync(await locks.AcquireAsync(Exclusive));")]
    [InlineData("_ = WorkAsync(await locks.AcquireAsync(new(name) { Limit = 3 }));")]
    [InlineData("_ = WorkAsync(await locks.AcquireAsync(unknown));")]
    [InlineData("if (await locks.TryAcquireAsync(name) is { } h) _ = WorkAsync(h);")]
    [InlineData("field = await locks.AcquireAsync(name).AsTask();")]
    [InlineData("async Task<ILockHandle> Enter() => await locks.AcquireAsync(Exclusive);")]
    [InlineData("async Task<ILockHandle> Enter(LockOwner owner) => await locks.AcquireAsync(new(name) { Owner = owner });")]
    [InlineData("async Task<IDisposable> Read() { using var h = await locks.AcquireAsync(name); return null; }")]
    [InlineData("PendingLock<ILockHandle> Enter() { var pending = locks.AcquireAsync(name); return pending.ConfigureAwait(false); }")]
    [InlineData("await using var h = await hidden.AcquireAsync(name); await WorkAsync(h);")]
    [InlineData("_ = WorkAsync(await hidden.AcquireAsync(name).AsTask());")]
    [InlineData("_ = WorkAsync(await service.AcquireAsync(name));")]
    [InlineData("_ = WorkAsync(await service.AcquireAsync(name, TimeSpan.Zero));")]
    [InlineData("_ = WorkAsync(await service.Forward(Exclusive));")]
    [InlineData("_ = WorkAsync(await service.Alone(name));")]
    [InlineData("_ = WorkAsync(await service.Once(name));")]
    [InlineData("_ = WorkAsync(await service.FromField());")]
    public async Task AHandleThatStaysOrDoesNotLendIsAccepted(string body) => Assert.Empty(await AnalyzeLoopAsync(body));

    [Theory]
    [InlineData("async Task<ILockHandle> Enter() => await locks.AcquireAsync(name);")]
    [InlineData("async ValueTask<IAsyncDisposable> Enter() { var h = await hidden.AcquireAsync(name); return h; }")]
    [InlineData("async Task<Handle> Enter() => await locks.AcquireAsync(name) is { } h ? new Handle(h) { Owner = name } : null;")]
    [InlineData("async Task<Releaser> Enter() { var h = await locks.AcquireAsync(name); return new(() => h.Dispose()); }")]
    [InlineData("async Task<(bool, ILockHandle)> Enter() => (true, await locks.AcquireAsync(name));")]
    [InlineData("async Task<Handle> Enter() { var own = new Handle(await locks.AcquireAsync(name)); return own; }")]
    public async Task AnAsyncWrapperIsAdvisedToReturnThePendingLock(string body)
    {
        var problem = Assert.Single(await AnalyzeLoopAsync(body));
        Assert.Equal(("PAWL003", DiagnosticSeverity.Warning), (problem.Id, problem.Severity));
        Assert.Matches("waits for its own lock.*return the PendingLock", problem.GetMessage());
    }
}
