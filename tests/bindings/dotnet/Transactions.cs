using System.Transactions;
using Microsoft.AspNetCore.Http;
using Microsoft.EntityFrameworkCore;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>
/// Locked endpoints whose work another layer commits, with EF Core on PostgreSQL. test_dotnet.py supplies the servers.
/// SQLite would not do: it serializes transactions by itself.
/// </summary>
public sealed class Transactions
{
    public static MatrixTheoryData<string, string> Layers =>
        new(["/mvc", "/minimal"], ["filter", "middleware", "ABP", "OnStarting", "TransactionScope"]);

    [Theory(Explicit = true), MemberData(nameof(Layers))]
    public async Task TwentyRequestsSellExactlyFiveOfFive(string style, string layer)
    {
        await using var app = await StartAsync(layer, balance: 5);
        var sold = 0;
        app.Work.Run = async (http, ct) =>
        {
            var stock = await Bank.Of(http).Accounts.SingleAsync(account => account.Id == 1, ct);
            if (stock.Balance > 0)
                (stock.Balance, sold) = (stock.Balance - 1, sold + 1);
        };
        var replies = await Task.WhenAll(Enumerable.Range(0, 20).Select(_ => app.PostAsync($"{style}/empty")));
        Assert.All(replies, reply => Assert.Equal((200, ""), reply));
        Assert.Equal((5, 0), (sold, (await BalancesAsync(app))[0]));
    }

    [Theory(Explicit = true), MemberData(nameof(Layers))]
    public async Task AFailedTransferIsRolledBack(string style, string layer)
    {
        await using var app = await StartAsync(layer, balance: 100);
        await using var busy = await app.Locks.AcquireAsync("busy");
        (string Path, Func<HttpContext, CancellationToken, Task> Interlude, (int, string?) Reply, int Moved)[] cases =
        [
            ("empty", (_, ct) => app.Locks.AcquireAsync("busy", Short, ct).AsTask(), (409, LockProblemTypes.Busy), 0),
            ("empty", (http, ct) => Task.WhenAll(app.LoseAsync(http), Task.Delay(Long, ct)), (503, LockProblemTypes.Lost), 0),
            ("empty", (http, _) => app.LoseAsync(http), (503, LockProblemTypes.Lost), 0), // ignores its token
            ("brief", (_, ct) => Task.Delay(Long, ct), (503, LockProblemTypes.Lost), 0),
            ("empty", (_, _) => Task.CompletedTask, (200, ""), 10),
        ];
        foreach (var (path, interlude, reply, moved) in cases)
        {
            app.Work.Run = async (http, ct) =>
            {
                await Bank.Of(http).Database.ExecuteSqlAsync($"""UPDATE "Accounts" SET "Balance" = "Balance" - 10 WHERE "Id" = 1""");
                await interlude(http, ct);
                (await Bank.Of(http).Accounts.FindAsync(2))!.Balance += 10;
            };
            Assert.Equal(reply, await app.PostAsync($"{style}/{path}"));
            Assert.Equal([100 - moved, moved], await BalancesAsync(app));
        }
    }

    private static async Task<WebApp> StartAsync(string layer, int balance)
    {
        var app = await WebApp.StartAsync(services => services
            .AddPawl(Environment.GetEnvironmentVariable("PAWL_URL"), options =>
                (options.WaitTimeout, options.Lease, options.Prefix) = (Long, Seconds(3), $"{Guid.NewGuid()}:"))
            .AddDbContext<Bank>(options => options.UseNpgsql(Environment.GetEnvironmentVariable("DATABASE"))));
        AddUnitOfWork(app.Work, layer);
        await using var scope = app.Host.Services.CreateAsyncScope();
        var bank = scope.ServiceProvider.GetRequiredService<Bank>();
        await bank.Database.EnsureCreatedAsync();
        await bank.Accounts.ExecuteDeleteAsync();
        bank.AddRange(new Account { Id = 1, Balance = balance }, new Account { Id = 2 });
        await bank.SaveChangesAsync();
        return app;
    }

    private static async Task<List<int>> BalancesAsync(WebApp app)
    {
        await using var scope = app.Host.Services.CreateAsyncScope();
        return await scope.ServiceProvider.GetRequiredService<Bank>().Accounts
            .OrderBy(account => account.Id).Select(account => account.Balance).ToListAsync();
    }

    private static void AddUnitOfWork(Work work, string layer)
    {
        switch (layer)
        {
            case "filter": // also ABP's filter without its middleware
                work.Filter = async (http, next) =>
                {
                    await using var transaction = await Bank.Of(http).Database.BeginTransactionAsync();
                    if (await next() is null)
                        await Bank.Of(http).CommitAsync();
                };
                break;
            case "middleware":
                work.Middleware = async (http, next) =>
                {
                    await using var transaction = await Bank.Of(http).Database.BeginTransactionAsync();
                    await next();
                    await Bank.Of(http).CommitAsync();
                };
                break;
            case "ABP": // the filter saves or rolls back, an exception filter replies, and the middleware commits the rest
                work.Filter = async (http, next) =>
                {
                    var transaction = await Bank.Of(http).Database.BeginTransactionAsync();
                    await (await next() is null ? Bank.Of(http).SaveChangesAsync() : transaction.DisposeAsync().AsTask());
                };
                work.ExceptionFilter = LockProblem.From;
                work.Middleware = async (http, next) =>
                {
                    await next();
                    await Bank.Of(http).CommitAsync();
                };
                break;
            case "OnStarting":
                work.Middleware = async (http, next) =>
                {
                    var transaction = await Bank.Of(http).Database.BeginTransactionAsync();
                    http.Response.OnStarting(Bank.Of(http).CommitAsync);
                    if (await Record.ExceptionAsync(next) is not { } error)
                        return;
                    await transaction.DisposeAsync();
                    throw error;
                };
                break;
            case "TransactionScope":
                work.Middleware = async (http, next) =>
                {
                    using var scope = new TransactionScope(TransactionScopeOption.Required,
                        new TransactionOptions { IsolationLevel = IsolationLevel.ReadCommitted }, TransactionScopeAsyncFlowOption.Enabled);
                    await next();
                    await Bank.Of(http).SaveSlowlyAsync();
                    scope.Complete();
                };
                break;
        }
    }

    private sealed class Account
    {
        public int Id { get; set; }
        public int Balance { get; set; }
    }

    private sealed class Bank(DbContextOptions<Bank> options) : DbContext(options)
    {
        public DbSet<Account> Accounts => Set<Account>();

        public static Bank Of(HttpContext http) => http.RequestServices.GetRequiredService<Bank>();

        /// <summary>Leaves the next request time to read, if the lock has been released too early.</summary>
        public async Task SaveSlowlyAsync()
        {
            await Task.Delay(10);
            await SaveChangesAsync();
        }

        /// <summary>Does nothing after a rollback.</summary>
        public async Task CommitAsync()
        {
            if (Database.CurrentTransaction is not { } transaction)
                return;
            await SaveSlowlyAsync();
            await transaction.CommitAsync();
        }
    }
}
