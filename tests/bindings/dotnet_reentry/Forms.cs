using System.Collections.Concurrent;
using System.IO.Pipes;
using System.Runtime.CompilerServices;
using System.Threading.Channels;
using Pawl;

/// <summary>The ways in which a holder can reach a second acquire of its lock, and what must happen in each.</summary>
static class Forms
{
    /// <summary>The holder is calling or waiting, so each form must make two updates, one after the other.</summary>
    private static readonly Dictionary<string, Func<Stock, Task>> Nested = new()
    {
        ["awaited"] = Holding(Twice(stock => stock.UpdateAsync())),
        ["awaited under three holders"] = Holding(Holding(Holding(Twice(stock => stock.UpdateLaterAsync())))),
        ["awaited 2,000 calls deep"] = Holding(Twice(stock => DescendAsync(stock, 2000))),
        ["after Yield and ConfigureAwait"] = Holding(async stock =>
        {
            await Task.Yield();
            await stock.UpdateLaterAsync().ConfigureAwait(false);
            await stock.UpdateAsync();
        }),
        ["through a ValueTask"] = Holding(Twice(async stock => await UpdateAsValueTaskAsync(stock))),
        ["through a pooled ValueTask"] = Holding(Twice(async stock => await UpdateAsPooledValueTaskAsync(stock))),
        ["in an async iterator"] = Holding(async stock =>
        {
            await foreach (var _ in UpdateEachAsync(stock))
                await Task.Yield();
        }),
        ["in an awaited Task.Run"] = Holding(Twice(stock => Task.Run(stock.UpdateLaterAsync))),
        ["blocking in an awaited Task.Run"] = Holding(Twice(stock => Task.Run(stock.Update))),
        ["blocking in a task that an awaited task waits for"] = Holding(Twice(stock => Task.Run(() => Task.Run(stock.Update).Wait()))),
        ["blocking after an await"] = Holding(Twice(async stock =>
        {
            await Task.Delay(10);
            stock.Update();
        })),
        ["blocking after an await, through a ValueTask"] = Holding(Twice(async stock => await new ValueTask(UpdateOnceResumedAsync(stock)))),
        ["blocking after an await, through another awaiter"] = Holding(Twice(async stock => await new Wrapped(UpdateOnceResumedAsync(stock)))),
        ["blocking after an await, in WhenAll"] = Holding(stock => Task.WhenAll(UpdateOnceResumedAsync(stock), UpdateOnceResumedAsync(stock))),
        ["blocking after an await, in Task.Run"] = Holding(Twice(stock => Task.Run(() => UpdateOnceResumedAsync(stock)))),
        ["blocking after an await, under sync over async"] = Holding(Twice(stock => Done(UpdateOnceResumedAsync(stock).Wait))),
        ["blocking after an await, beside a busy task"] = Holding(async stock =>
        {
            var busy = Task.Run(() => Compute(until: () => stock.Updates == 2 || stock.HasEnded));
            await Twice(UpdateOnceResumedAsync)(stock);
            await busy;
        }),
        ["blocking before an await, in Task.Run"] = Holding(Twice(stock => Task.Run(async () =>
        {
            stock.Update();
            await Task.Yield();
        }))),
        ["sync over async beside a busy task"] = Holding(async stock =>
        {
            var busy = Task.Run(() => Compute(until: () => stock.Updates == 2 || stock.HasEnded));
            await Task.Delay(10);
            stock.UpdateAsync().Wait();
            stock.UpdateLaterAsync().Wait();
            await busy;
        }),
        ["sync over async"] = Holding(Twice(stock => Done(() => stock.UpdateLaterAsync().GetAwaiter().GetResult()))),
        ["sync over async in an awaited Task.Run"] = Holding(Twice(stock => Task.Run(() => stock.UpdateAsync().Wait()))),
        ["under RunAsync"] = stock => stock.Locks.RunAsync(stock.Name, _ => Twice(each => each.UpdateAsync())(stock)),
        ["on a task scheduler"] = stock => Task.Factory.StartNew(() => Holding(Twice(each => each.UpdateLaterAsync()))(stock),
            default, default, new ConcurrentExclusiveSchedulerPair().ExclusiveScheduler).Unwrap(),
        ["WhenAll"] = Holding(stock => Task.WhenAll(stock.UpdateAsync(), stock.UpdateLaterAsync())),
        ["WhenAll of blocking tasks"] = Holding(stock => Task.WhenAll(Task.Run(stock.Update), Task.Run(stock.Update))),
        ["WaitAll"] = Holding(stock => Done(() => Task.WaitAll(stock.UpdateAsync(), stock.UpdateLaterAsync()))),
        ["WaitAll of blocking tasks"] = Blocking(stock => Task.WaitAll(Task.Run(stock.Update), Task.Run(stock.Update))),
        ["WhenAll of one task twice"] = Holding(Twice(stock => Task.WhenAll(Enumerable.Repeat(stock.UpdateLaterAsync(), 2)))),
        ["WhenAll whose task awaits its sibling"] = Holding(stock =>
        {
            var first = stock.UpdateAsync();
            return Task.WhenAll(first, UpdateAfterAsync(stock, first));
        }),
        ["WhenAll whose tasks first acquire another lock"] = Holding(stock =>
            Task.WhenAll(Enumerable.Range(0, 2).Select(_ => stock.Locks.RunAsync($"{stock.Name}:2", _ => stock.UpdateAsync(), Stock.Long)))),
        ["ToBlockingEnumerable of an async iterator"] = Holding(stock => Done(() => _ = UpdateEachAsync(stock).ToBlockingEnumerable().Count())),
        ["blocking holder, sync over async in an inlined task"] = Blocking(stock =>
        {
            for (var i = 0; i < 2; i++)
                Task.Factory.StartNew(() => Task.Run(() => Task.Run(() => stock.UpdateAsync().Wait()).Wait()).Wait(), TaskCreationOptions.LongRunning).Wait(Stock.Long);
        }),
        ["WhenAll in WhenAll"] = Holding(stock => Task.WhenAll(Task.WhenAll(stock.UpdateAsync(), Task.Delay(20)), stock.UpdateAsync())),
        ["WhenAll with the holder's own work"] = Holding(stock => Task.WhenAll(stock.UpdateAsync(), stock.WorkAsync(100))),
        ["started now, awaited later"] = Holding(async stock =>
        {
            var started = stock.UpdateAsync();
            await stock.WorkAsync(100);
            await started;
        }),
        ["started together, awaited one by one"] = Holding(async stock =>
        {
            foreach (var started in new[] { stock.UpdateAsync(), stock.UpdateAsync() })
                await started;
        }),
        ["blocking holder, blocking call"] = Blocking(stock => Array.ForEach([stock, stock], each => each.Update())),
        ["blocking holder, sync over async"] = Blocking(stock =>
        {
            stock.UpdateAsync().GetAwaiter().GetResult();
            stock.UpdateLaterAsync().GetAwaiter().GetResult();
        }),
        ["blocking holder, Task.Wait"] = Blocking(stock =>
        {
            Task.Run(stock.Update).Wait();
            Task.Run(stock.UpdateAsync).Wait();
        }),
        ["blocking holder, blocking after an await"] = Blocking(stock =>
        {
            UpdateOnceResumedAsync(stock).Wait();
            UpdateOnceResumedAsync(stock).Wait();
        }),
        ["blocking holder, blocking in a message loop"] = Blocking(stock => MessageLoop.Run(() => Twice(UpdateOnceResumedAsync)(stock))),
        ["blocking holder, after callbacks of another flow"] = stock =>
        {
            var (cancel, complete) = (CallbacksOfThisFlow(() => { }), ContinuationOfThisFlow(() => { }));
            return Blocking(_ =>
            {
                cancel();
                stock.Update();
                complete();
                stock.UpdateAsync().Wait();
            })(stock);
        },
        ["lent by a blocking holder that awaits"] = async stock =>
        {
            using var handle = stock.Locks.Acquire(stock.Name);
            using var loan = handle.Lend();
            await stock.UpdateAsync();
            await stock.UpdateLaterAsync();
        },
        ["background task that outlasts the holder"] = async stock =>
        {
            var started = Task.CompletedTask;
            await Holding(_ => (started = stock.UpdateAsync()).IsCompleted ? started : stock.WorkAsync(100))(stock);
            await started;
        },
        ["lent to WaitAsync"] = Lending(Twice(stock => stock.UpdateAsync().WaitAsync(Stock.Long))),
        ["lent to WhenAny"] = Lending(Twice(stock => Task.WhenAny(stock.UpdateAsync(), Task.Delay(Stock.Long)).Unwrap())),
        ["lent to Parallel.ForEachAsync"] = Lending(stock => Parallel.ForEachAsync([stock, stock], (each, _) => new(each.UpdateAsync()))),
        ["lent to Parallel.Invoke"] = Lending(stock => Done(() => Parallel.Invoke(stock.Update, stock.Update))),
        ["lent to a thread"] = Lending(Twice(stock => Done(() => StartThread(stock.Update).Join()))),
    };

    /// <summary>The holder works until the attempt has ended, and pawl sees no wait. The attempt must time out.</summary>
    private static readonly Dictionary<string, Func<Stock, Task>> Beside = new()
    {
        ["async call without await"] = Starting(stock => stock.AttemptAsync()),
        ["Task.Run without await"] = Starting(stock => Task.Run(stock.AttemptAsync)),
        ["blocking in Task.Run without await"] = Starting(stock => Task.Run(stock.Attempt)),
        ["thread"] = Starting(stock => StartThread(stock.Attempt)),
        ["work item"] = Starting(stock => ThreadPool.QueueUserWorkItem(_ => stock.Attempt())),
        ["timer"] = Holding(async stock =>
        {
            using var timer = new Timer(_ => stock.Attempt(), null, 1, Timeout.Infinite);
            await stock.Attempted;
        }),
        ["WhenAll without await"] = Starting(stock => Task.WhenAll(stock.AttemptAsync(), Task.Delay(1))),
        ["WhenAll with a running sibling"] = Holding(stock => Task.WhenAll(stock.AttemptAsync(), stock.Attempted)),
        ["WhenAll with a running sibling of an outer WhenAll"] = Holding(stock =>
            Task.WhenAll(Task.WhenAll(stock.AttemptAsync(), Task.Delay(1)), stock.Attempted)),
        ["WaitAll with a running sibling"] = Blocking(stock => Task.WaitAll(stock.AttemptAsync(), stock.Attempted)),
        ["behind WaitAsync"] = Holding(stock => stock.AttemptAsync().WaitAsync(Stock.Long)),
        ["behind WhenAny"] = Holding(stock => Task.WhenAny(stock.AttemptAsync(), Task.Delay(Stock.Long))),
        ["started by a nested holder"] = Holding(Starting(stock => stock.AttemptAsync())),
        ["awaited by the holder's caller"] = async stock =>
        {
            var started = new TaskCompletionSource<Task>();
            await Task.WhenAll(started.Task.Unwrap(), Starting(_ => Done(() => started.SetResult(stock.AttemptAsync())))(stock));
        },
        ["after the end of a loan"] = async stock =>
        {
            await using var handle = await stock.Locks.AcquireAsync(stock.Name);
            handle.Lend().Dispose();
            await stock.AttemptAsync().WaitAsync(Stock.Long);
        },
        ["blocking holder, async call"] = Blocking(stock => WorkBeside(stock, stock.AttemptAsync())),
        ["blocking holder that has run a callback of another flow"] = stock =>
        {
            var cancel = CallbacksOfThisFlow(() => { });
            return Blocking(_ =>
            {
                cancel();
                WorkBeside(stock, Task.Run(stock.AttemptAsync));
            })(stock);
        },
        ["blocking holder in Cancel"] = InCallback(CallbacksOfThisFlow),
        ["blocking holder in SetResult"] = InCallback(ContinuationOfThisFlow),
        ["blocking holder that awaits, async call"] = BlockingAcrossAwait(stock => stock.AttemptAsync()),
        ["blocking holder that awaits, Task.Run"] = BlockingAcrossAwait(stock => Task.Run(stock.Attempt)),
        ["blocking holder that awaits, blocking after an await"] = BlockingAcrossAwait(stock => OnceSuspendedAsync(stock, stock.Attempt)),
        ["blocking holder that awaits, blocking on its thread"] = OnHoldersThread((stock, _) => stock.Attempt()),
        ["blocking holder that awaits, sync over async on its thread"] = OnHoldersThread((stock, _) => stock.AttemptOverAsync()),
        ["blocking holder that awaits, blocking on its thread after a callback"] = OnHoldersThread((stock, cancel) =>
        {
            cancel();
            stock.Attempt();
        }),
        ["blocking holder that computes, blocking after an await"] = Blocking(stock =>
        {
            _ = OnceResumedAsync(stock.Attempt);
            Compute(until: () => stock.Attempted.IsCompleted);
        }),
        ["blocking holder, sync over async in a timer"] = Blocking(stock =>
        {
            using var timer = new Timer(_ => stock.AttemptOverAsync(), null, 1, Timeout.Infinite);
            WorkBeside(stock, Task.CompletedTask);
        }),
        ["blocking before an await, in Task.Run without await"] = Holding(stock => Done(() => WorkBeside(stock, Task.Run(async () =>
        {
            stock.Attempt();
            await Task.Yield();
        })))),
        ["blocking holder, Task.Run"] = Blocking(stock => WorkBeside(stock, Task.Run(stock.Attempt))),
        ["blocking holder, sync over async in Task.Run"] = Blocking(stock => WorkBeside(stock, Task.Run(stock.AttemptOverAsync))),
    };

    /// <summary>Like <see cref="Beside"/>, but pawl must read the holder's state machine to refuse the attempt.</summary>
    private static readonly Dictionary<string, Func<Stock, Task>> BlockedBeside = new()
    {
        ["blocking in an async call without await"] = Starting(stock => OnceSuspendedAsync(stock, stock.Attempt)),
        ["sync over async in an async call without await"] = Starting(stock => OnceSuspendedAsync(stock, stock.AttemptOverAsync)),
        ["blocking while the holder awaits a semaphore"] = Awaiting(async attempted =>
        {
            using var semaphore = new SemaphoreSlim(0);
            _ = attempted.ContinueWith(_ => semaphore.Release());
            await semaphore.WaitAsync(Stock.Long);
        }),
        ["blocking while the holder awaits a stream"] = Awaiting(async attempted =>
        {
            var writer = new AnonymousPipeServerStream(PipeDirection.Out);
            using var reader = new StreamReader(new AnonymousPipeClientStream(PipeDirection.In, writer.ClientSafePipeHandle));
            _ = attempted.ContinueWith(_ => writer.SafePipeHandle.Dispose());
            await reader.ReadToEndAsync();
        }),
        ["blocking while the holder awaits a channel"] = Awaiting(async attempted =>
        {
            var channel = Channel.CreateUnbounded<int>();
            _ = attempted.ContinueWith(_ => channel.Writer.Complete());
            await foreach (var _ in channel.Reader.ReadAllAsync()) { }
        }),
        ["blocking while the holder yields"] = Awaiting(async attempted =>
        {
            while (!attempted.IsCompleted)
                await Task.Yield();
        }),
        ["blocking while the holder computes"] = Awaiting(attempted => Done(() => Compute(until: () => attempted.IsCompleted))),
        ["blocking while the holder awaits a task that computes"] = Awaiting(attempted => Task.Run(() => Compute(until: () => attempted.IsCompleted))),
        ["sync over async in a timer while the holder computes"] = Holding(stock =>
        {
            using var timer = new Timer(_ => stock.AttemptOverAsync(), null, 1, Timeout.Infinite);
            return Done(() => Compute(until: () => stock.Attempted.IsCompleted));
        }),
    };

    private static readonly ExecutionContext EmptyContext = CaptureEmptyContext();

    public static IEnumerable<string> Names => [.. Nested.Keys, .. Beside.Keys, .. BlockedBeside.Keys];

    /// <summary>Runs a form. Returns what went wrong, or null.</summary>
    public static async Task<string?> CheckAsync(ILockProvider locks, string name)
    {
        var stock = new Stock(locks);
        try
        {
            await Task.Run(() => (Nested.GetValueOrDefault(name) ?? Beside.GetValueOrDefault(name) ?? BlockedBeside[name])(stock));
        }
        catch (Exception error)
        {
            return error.GetBaseException().Message;
        }
        finally
        {
            stock.HasEnded = true;
        }
        if (Nested.ContainsKey(name))
            return stock is { Updates: 2, HasOverlapped: false } ? null : $"{stock.Updates} updates, overlap: {stock.HasOverlapped}";
        return stock.Refusal is null ? "re-entered" : stock.Refusal.Message.Contains("handle.Lend()") ? null : stock.Refusal.Message;
    }

    private static Func<Stock, Task> Holding(Func<Stock, Task> body) => async stock =>
    {
        await using var handle = await stock.Locks.AcquireAsync(stock.Name, Stock.Long);
        await body(stock);
    };

    private static Func<Stock, Task> Blocking(Action<Stock> body) => stock =>
    {
        using var handle = stock.Locks.Acquire(stock.Name);
        return Done(() => body(stock));
    };

    private static Func<Stock, Task> Lending(Func<Stock, Task> body) => async stock =>
    {
        await using var handle = await stock.Locks.AcquireAsync(stock.Name);
        using (handle.Lend())
            await body(stock);
    };

    private static Func<Stock, Task> Starting(Func<Stock, object> start) => Holding(stock =>
    {
        start(stock);
        return stock.AwaitAttemptAsync();
    });

    /// <summary>The holder starts a task whose blocking acquire follows an await, and then does something else.</summary>
    private static Func<Stock, Task> Awaiting(Func<Task, Task> work) => Holding(stock =>
    {
        _ = OnceResumedAsync(stock.Attempt);
        return work(stock.Attempted);
    });

    private static Func<Stock, Task> BlockingAcrossAwait(Func<Stock, Task> start) => async stock =>
    {
        using var handle = stock.Locks.Acquire(stock.Name);
        _ = start(stock);
        await stock.AwaitAttemptAsync();
    };

    /// <summary>The holder's thread runs a callback of another flow for as long as a task attempts the acquire.</summary>
    private static Func<Stock, Task> InCallback(Func<Action, Action> register) => stock =>
    {
        var runCallback = register(() => WorkBeside(stock, Task.CompletedTask));
        return Blocking(_ =>
        {
            Task.Run(stock.AttemptAsync);
            runCallback();
        })(stock);
    };

    /// <summary>The holder leaves its thread at an await, and the same thread then resumes one of the holder's tasks.</summary>
    private static Func<Stock, Task> OnHoldersThread(Action<Stock, Action> attempt) => stock =>
    {
        var (cancel, resume) = (CallbacksOfThisFlow(() => { }), new TaskCompletionSource());
        async Task AttemptLaterAsync()
        {
            await resume.Task;
            attempt(stock, cancel);
        }

        var holder = BlockingAcrossAwait(_ => AttemptLaterAsync())(stock);
        resume.SetResult();
        return holder;
    };

    /// <summary>Returns an action that runs the callback twice, in the flow of this method's caller.</summary>
    private static Action CallbacksOfThisFlow(Action callback)
    {
        var source = new CancellationTokenSource();
        source.Token.Register(callback);
        source.Token.Register(callback);
        return source.Cancel;
    }

    private static Action ContinuationOfThisFlow(Action callback)
    {
        var source = new TaskCompletionSource();
        source.Task.ContinueWith(_ => callback(), TaskContinuationOptions.ExecuteSynchronously);
        return source.SetResult;
    }

    private static ExecutionContext CaptureEmptyContext()
    {
        var captured = new TaskCompletionSource<ExecutionContext>();
        new Thread(() => captured.SetResult(ExecutionContext.Capture()!)).UnsafeStart();
        return captured.Task.Result;
    }

    private static void Compute(Func<bool> until)
    {
        while (!until())
            Thread.Yield();
    }

    private static Func<Stock, Task> Twice(Func<Stock, Task> step) => async stock =>
    {
        await step(stock);
        await step(stock);
    };

    private static void WorkBeside(Stock stock, Task started) => SpinWait.SpinUntil(() => stock.Attempted.IsCompleted && started.IsCompleted);

    private static Task Done(Action action)
    {
        action();
        return Task.CompletedTask;
    }

    private static Thread StartThread(Action action)
    {
        var thread = new Thread(() => action());
        thread.Start();
        return thread;
    }

    private static async Task OnceSuspendedAsync(Stock stock, Action action)
    {
        await stock.Suspended;
        action();
    }

    private static async Task OnceResumedAsync(Action action)
    {
        await Task.Yield();
        action();
    }

    private static Task UpdateOnceResumedAsync(Stock stock) => OnceResumedAsync(stock.Update);

    private static async Task UpdateAfterAsync(Stock stock, Task first)
    {
        await first;
        await stock.UpdateAsync();
    }

    private static async Task DescendAsync(Stock stock, int depth)
    {
        await Task.Yield();
        await (depth == 0 ? stock.UpdateAsync() : DescendAsync(stock, depth - 1));
    }

    private static async ValueTask UpdateAsValueTaskAsync(Stock stock) => await stock.UpdateLaterAsync();

    [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder))]
    private static async ValueTask UpdateAsPooledValueTaskAsync(Stock stock) => await stock.UpdateLaterAsync();

    private static async IAsyncEnumerable<int> UpdateEachAsync(Stock stock)
    {
        for (var i = 0; i < 2; i++)
        {
            await stock.UpdateAsync();
            yield return i;
        }
    }

    /// <summary>An awaiter that a library has written.</summary>
    private readonly struct Wrapped(Task task) : INotifyCompletion
    {
        public bool IsCompleted => task.IsCompleted;

        public Wrapped GetAwaiter() => this;
        public void GetResult() => task.GetAwaiter().GetResult();
        public void OnCompleted(Action continuation) => task.GetAwaiter().OnCompleted(continuation);
    }

    /// <summary>Runs async code on the calling thread, as Hangfire and Nito.AsyncEx do.</summary>
    private sealed class MessageLoop : SynchronizationContext
    {
        private readonly BlockingCollection<Action> queue = [];

        public static void Run(Func<Task> work)
        {
            var (loop, outer) = (new MessageLoop(), Current);
            SetSynchronizationContext(loop);
            var task = work();
            task.ContinueWith(_ => loop.queue.CompleteAdding(), TaskScheduler.Default);
            foreach (var message in loop.queue.GetConsumingEnumerable())
                ExecutionContext.Run(EmptyContext, _ => message(), null);
            SetSynchronizationContext(outer);
            task.GetAwaiter().GetResult();
        }

        public override void Post(SendOrPostCallback callback, object? state) => queue.Add(() => callback(state));
    }
}
