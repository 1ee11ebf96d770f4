namespace OrderApi;

/// <summary>Where the locks are: in Redis if it is configured, and otherwise in the PostgreSQL database of the orders.</summary>
public sealed record LockStore(string? Address, bool IsTheDatabase)
{
    public static LockStore From(IConfiguration configuration)
    {
        var database = configuration.GetConnectionString("PostgreSQL");
        var address = configuration.GetConnectionString("Redis") is { Length: > 0 } redis ? redis : database;
        return new(address, IsTheDatabase: address == database);
    }
}
