namespace OrderApi;

/// <summary>
/// Where the locks are: in Redis if it is configured, and otherwise in the PostgreSQL database of the orders.
/// With neither, only the Development environment has a default: a folder on this machine.
/// </summary>
public sealed record LockStore(string? Address, bool IsTheDatabase)
{
    public static LockStore From(IConfiguration configuration, IHostEnvironment environment)
    {
        var database = configuration.GetConnectionString("PostgreSQL");
        var address = configuration.GetConnectionString("Redis") is { Length: > 0 } redis ? redis : database;
        if (address is null && environment.IsDevelopment())
            return new(LocalFolderUrl(), IsTheDatabase: false);
        return new(address, IsTheDatabase: address == database);
    }

    // Instances on other hosts do not see these locks.
    private static string LocalFolderUrl()
    {
        var data = Environment.GetFolderPath(Environment.SpecialFolder.LocalApplicationData, Environment.SpecialFolderOption.DoNotVerify);
        return new Uri(Path.Combine(data, "OrderApi", "locks")).AbsoluteUri;
    }
}
