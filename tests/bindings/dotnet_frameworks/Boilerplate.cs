using Abp.Application.Services;
using Abp.AspNetCore;
using Abp.AspNetCore.Configuration;
using Abp.Dependency;
using Abp.Domain.Uow;
using Abp.Modules;

namespace Shop;

[DependsOn(typeof(AbpAspNetCoreModule))]
public class ShopModule : AbpModule
{
    public override void PreInitialize()
    {
        Configuration.Auditing.IsEnabled = false;
        Configuration.BackgroundJobs.IsJobExecutionEnabled = false;
        Configuration.Modules.AbpAspNetCore().CreateControllersForAppServices(typeof(ShopModule).Assembly);
    }

    public override void Initialize() => IocManager.RegisterAssemblyByConvention(typeof(ShopModule).Assembly);
}

public class CartAppService(CartService carts, ShopDb db) : ApplicationService
{
    public virtual Task<bool> Sell(Cart cart)
    {
        ((ShopUnitOfWork)CurrentUnitOfWork).Db = db;
        return carts.SellAsync(cart, CancellationToken.None);
    }
}

/// <summary>Saves the context when the framework completes its unit of work.</summary>
public class ShopUnitOfWork(IConnectionStringResolver strings, IUnitOfWorkDefaultOptions options, IUnitOfWorkFilterExecuter filters)
    : UnitOfWorkBase(strings, options, filters), ITransientDependency
{
    internal ShopDb Db { get; set; }

    public override void SaveChanges() => Db?.SaveChanges();

    public override Task SaveChangesAsync() => Db?.SaveChangesAsync() ?? Task.CompletedTask;

    protected override void CompleteUow() => SaveChanges();

    protected override Task CompleteUowAsync() => SaveChangesAsync();

    protected override void DisposeUow() { }
}
