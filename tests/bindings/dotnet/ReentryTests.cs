public sealed class ReentryTests : IDisposable
{
    private readonly LockProvider locks = Connect(NewMemoryUrl());
    private readonly Section section = new();

    public void Dispose() => locks.Dispose();

    private static Task Twenty(Func<Task> work) => Task.WhenAll(Enumerable.Range(0, 20).Select(_ => work()));

    private async Task PassUnder(LockRequest request, Task? until = null)
    {
        await using var handle = await locks.AcquireAsync(request);
        await section.PassAsync(until);
    }

    [Fact]
    public async Task NestedCallsReenter()
    {
        await using var outer = await locks.AcquireAsync("k");
        await Task.Yield();
        await using var middle = await locks.AcquireAsync("k").ConfigureAwait(true);
        await Task.Run(() =>
        {
            using var inner = locks.Acquire("k");
            Assert.Equal((outer.FencingToken, outer.Owner, 3), (inner.FencingToken, inner.Owner, inner.HoldCount));
        });
    }

    [Fact]
    public async Task SiblingsExcludeEachOther()
    {
        await Twenty(async () =>
        {
            await using var outer = await locks.AcquireAsync("k");
            await PassUnder("k");
        });
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task AcquiresThatOneMethodStartsExcludeEachOther()
    {
        var first = locks.AcquireAsync("k");
        await Eventually(async () => await locks.InspectAsync("k") is not null);
        var task = first.AsTask();
        Assert.Null(await locks.TryAcquireAsync("k", Short));
        await (await task).DisposeAsync();
    }

    [Fact]
    public async Task ChildrenOfAHolderEnterOneAtATime()
    {
        await using var outer = await locks.AcquireAsync("k");
        await Twenty(() => Task.Run(() => PassUnder("k")));
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task ChildrenOfAReaderReadTogetherButCannotWrite()
    {
        LockRequest reader = new("k") { Shared = true };
        await using var outer = await locks.AcquireAsync(reader);
        await Twenty(() => PassUnder(reader, Eventually(() => section.Peak == 20)));
        await Fails<LockUsageException>(() => locks.AcquireAsync("k"));
    }

    [Fact]
    public async Task EachSemaphoreAcquireTakesAPermit()
    {
        LockRequest permit = new("k") { Limit = 3 };
        await using var outer = await locks.AcquireAsync(permit);
        await Twenty(() => PassUnder(permit, Eventually(() => section.Peak >= 2)));
        Assert.Equal(2, section.Peak);
    }

    [Fact]
    public async Task ATryThatDoesNotWaitNeverReenters()
    {
        await using var job = await locks.TryAcquireAsync("job");
        Assert.Null(await locks.TryAcquireAsync("job"));
        Assert.Null(locks.TryAcquire("job"));
        Assert.True(await locks.CanEnter("job", Long));
    }

    [Fact]
    public async Task HoldingOneNameHasNoEffectOnAnother()
    {
        await using var leader = await locks.AcquireAsync("leader");
        await Twenty(() => PassUnder("job"));
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task AnotherProviderDoesNotReenter()
    {
        var url = NewMemoryUrl();
        using LockProvider first = Connect(url), second = Connect(url);
        await using var held = await first.AcquireAsync("k");
        Assert.False(await second.CanEnter("k", Short));
    }

    [Fact]
    public async Task ANonReentrantRequestNeitherEntersNorAdmits()
    {
        LockRequest plain = new("k") { Reentrant = false };
        await using (await locks.AcquireAsync("k"))
            Assert.False(await locks.CanEnter(plain, Short));
        await using (await locks.AcquireAsync(plain))
            Assert.False(await locks.CanEnter("k", Short));
    }

    [Fact]
    public async Task ATaskThatOutlivesTheHolderGetsItsOwnOwner()
    {
        var outer = await locks.AcquireAsync("k");
        var leave = new TaskCompletionSource();
        var first = PassUnder("k", leave.Task);
        using (outer.Lend())
            await Eventually(() => section.Peak == 1);
        var others = Twenty(() => PassUnder("k"));
        await outer.DisposeAsync();
        leave.SetResult();
        await Task.WhenAll(first, others);
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task AGrandchildThatOutlivesItsParentStillExcludesTheOtherChildren()
    {
        await using var outer = await locks.AcquireAsync("k");
        var leave = new TaskCompletionSource();
        var grandchild = Task.CompletedTask;
        await locks.RunAsync("k", async (parent, _) =>
        {
            grandchild = PassUnder("k", leave.Task);
            using (parent.Lend())
                await Eventually(() => section.Peak == 1);
        });
        Assert.False(await locks.CanEnter("k", Short));
        leave.SetResult();
        await grandchild;
        Assert.True(await locks.CanEnter("k", Long));
    }

    [Fact]
    public async Task EachNameOfAMultiKeyLockCanBeReentered()
    {
        await using var both = await locks.AcquireAsync(new("a", "b"));
        await using (await locks.AcquireAsync("a"))
            Assert.True(await locks.CanEnter("b", Long));
        await Task.WhenAll(Twenty(() => PassUnder(new("a", "c"))), Twenty(() => PassUnder(new("b", "c"))));
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task NamesOfSeparateHoldsCanBeReenteredTogetherOnlyWithOneOwner()
    {
        await using (await locks.AcquireAsync("a"))
        await using (await locks.AcquireAsync("b"))
        {
            Assert.Contains("same Owner", (await Fails<LockUsageException>(() => locks.AcquireAsync(new("a", "b")))).Message);
            Assert.True(await locks.CanEnter(new("b", "c"), Long));
        }
        var owner = LockOwner.Create("job-42");
        await using (await locks.AcquireAsync(new("a") { Owner = owner }))
        await using (await locks.AcquireAsync(new("b") { Owner = owner }))
            Assert.True(await locks.CanEnter(new("a", "b"), Long));
    }

    [Fact]
    public async Task AnAsyncIteratorNeedsAnExplicitOwnerAfterItsFirstItem()
    {
        async IAsyncEnumerable<bool> Stream()
        {
            await using var held = await locks.AcquireAsync("k");
            yield return await locks.CanEnter("k", Long);
            Assert.Contains("yield return", (await Fails<LockBusyException>(() => locks.AcquireAsync("k", Short))).Message);
            yield return await locks.CanEnter(new("k") { Owner = held.Owner });
        }

        using var request = new System.Diagnostics.Activity("request").Start();
        Assert.Equal([true, true], await Stream().ToListAsync());
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task ADispatcherLoopIsLoggedOnceUnlessReentryIsOff(bool reentrant)
    {
        var log = new RecordingLogger();
        using var logged = Connect(NewMemoryUrl(), log);
        async Task WorkAsync(ILockHandle handle, Task until)
        {
            await using (handle)
                await section.PassAsync(until);
        }

        await logged.RunAsync("nested", (_, _) => logged.CanEnter("nested", Long));
        var (leave, last) = (new TaskCompletionSource(), Task.CompletedTask);
        for (var job = 0; job < 10; job++)
        {
            var handle = await logged.AcquireAsync(new("k") { Reentrant = reentrant });
            last = WorkAsync(handle, reentrant && job == 0 ? leave.Task : last);
        }
        leave.SetResult();
        await last;

        // Entries are written in order, so this one comes last.
        await using var marker = await logged.AcquireAsync("marker");
        await logged.ForceReleaseAsync("marker");
        await Eventually(() => log.Named("LockLost").Any());
        Assert.Equal(reentrant ? 10 : 1, section.Peak);
        Assert.Equal(reentrant ? ["k"] : [], log.Named("ReentryOutlivesHolder").Select(entry => entry.LockName));
    }

    [Fact]
    public async Task ANestedCallFailsAfterTheHolderHasLostTheLock()
    {
        await using (await locks.AcquireAsync("k"))
        {
            await locks.ForceReleaseAsync("k", new() { Immediately = true });
            await Fails<LockLostException>(() => locks.AcquireAsync("k"));
        }
        Assert.True(await locks.CanEnter("k", Long));
    }

    [Fact]
    public async Task AFailedReentryLetsTheNextOneIn()
    {
        await using var outer = await locks.AcquireAsync("k");
        await Fails<LockUsageException>(() => locks.AcquireAsync(new("k", "pawl:reserved")));
        using var cancel = new CancellationTokenSource();
        var leave = new TaskCompletionSource();
        using var loan = outer.Lend();
        var inside = PassUnder("k", leave.Task);
        var waiting = locks.AcquireAsync("k", null, cancel.Token);
        cancel.Cancel();
        await Fails<OperationCanceledException>(() => waiting);
        leave.SetResult();
        await inside;
        Assert.True(await locks.CanEnter("k", Long));
    }

    [Fact]
    public async Task AHandleFromAnAsyncHelperNeedsAnExplicitOwner()
    {
        async Task<ILockHandle> Helper() => await locks.AcquireAsync("k");

        await using (await Helper()) // without an activity, nothing tells this from another consumer
            Assert.StartsWith("Lock 'k' is busy: this process holds it.", (await Fails<LockBusyException>(() => locks.AcquireAsync("k", Short))).Message);

        using var request = new System.Diagnostics.Activity("request").Start();
        await using (var held = await Helper())
        {
            var busy = await Fails<LockBusyException>(() => locks.AcquireAsync("k", Short));
            Assert.Contains("async helper", busy.Message);
            Assert.DoesNotContain("Owner", busy.Message);
            using (new System.Diagnostics.Activity("a consumer in the same trace").Start())
                Assert.StartsWith("Lock 'k' is busy: this process holds it.", (await Fails<LockBusyException>(() => locks.AcquireAsync("k", Short))).Message);
            Assert.True(await locks.CanEnter(new("k") { Owner = LockOwner.Parse(held.Owner.ToString()) }));
        }
    }

    [Fact]
    public async Task GarbageCollectionFreesOnlyReleasedHandles()
    {
        using var longLived = new CancellationTokenSource();
        WeakReference Use(string name, bool release)
        {
            var handle = locks.Acquire(name, null, longLived.Token);
            if (release)
                handle.Dispose();
            return new(handle);
        }

        var held = await Task.Run(() => Use("a", release: false));
        var released = Use("b", release: true);
        await Eventually(() =>
        {
            GC.Collect();
            return !released.IsAlive;
        });
        Assert.True(held.Target is ILockHandle { IsHeld: true });
    }
}
