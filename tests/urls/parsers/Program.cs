// Reads one connection string per line, and prints as JSON what the named client library makes of it.
using System.Net;
using System.Reflection;
using System.Text.Json;
using Npgsql;
using StackExchange.Redis;

const BindingFlags Hidden = BindingFlags.Instance | BindingFlags.NonPublic | BindingFlags.Public;

while (Console.ReadLine() is { } line)
{
    Console.WriteLine(JsonSerializer.Serialize(args[0] switch
    {
        "StackExchange.Redis" => ParseStackExchange(line),
        "StackExchange.Redis.Keywords" => ListStackExchangeKeywords(),
        "CSRedis" => ParseCSRedis(line),
        "Npgsql" => ParseNpgsql(line),
        "Npgsql.Keywords" => ListNpgsqlKeywords(),
        _ => ParseFreeRedis(line),
    }));
}

static object Describe(IEnumerable<string> hosts, string? user, string? password, int db, bool tls,
    string? service = null, string? prefix = null) =>
    new { hosts, user = user ?? "", password = password ?? "", db, tls, service = service ?? "", prefix = prefix ?? "" };

static object ParseStackExchange(string text)
{
    var options = ConfigurationOptions.Parse(text);
    var type = string.IsNullOrEmpty(options.ServiceName) ? ServerType.Standalone : ServerType.Sentinel;
    typeof(EndPointCollection).GetMethod("SetDefaultPorts", Hidden)!.Invoke(options.EndPoints, [type, options.Ssl]);
    var hosts = options.EndPoints.Select(endpoint => endpoint switch
    {
        DnsEndPoint name => $"{name.Host}:{name.Port}",
        IPEndPoint ip => $"{ip.Address}:{ip.Port}",
        _ => endpoint.ToString()!,
    });
    return Describe(hosts, options.User, options.Password, options.DefaultDatabase ?? 0, options.Ssl, options.ServiceName);
}

static object ListStackExchangeKeywords() => typeof(ConfigurationOptions).GetNestedType("OptionKeys", Hidden)!
    .GetFields(BindingFlags.Static | Hidden).Where(field => field.IsLiteral).Select(field => field.GetRawConstantValue());

// The pool would connect. Its policy only parses, and then fails to preheat a pool that it lacks.
static object ParseCSRedis(string text)
{
    var policy = new CSRedis.RedisClientPoolPolicy();
    try
    {
        policy.ConnectionString = text;
    }
    catch (NullReferenceException)
    {
    }
    T Field<T>(string name) => (T)policy.GetType().GetField(name, Hidden)!.GetValue(policy)!;
    return Describe([$"{Field<string>("_ip")}:{Field<int>("_port")}"], Field<string>("_user"), Field<string>("_password"),
        Field<int>("_database"), Field<bool>("_ssl"), prefix: Field<string?>("<Prefix>k__BackingField"));
}

static object ParseFreeRedis(string text)
{
    var options = FreeRedis.ConnectionStringBuilder.Parse(text);
    return Describe([options.Host], options.User, options.Password, options.Database, options.Ssl, prefix: options.Prefix);
}

// The names are libpq's. A setting that the string leaves out is null.
static object ParseNpgsql(string text)
{
    var options = new NpgsqlConnectionStringBuilder(text);
    var split = typeof(NpgsqlConnectionStringBuilder).GetMethod("TrySplitHostPort", BindingFlags.Static | BindingFlags.NonPublic)!
        .CreateDelegate<TrySplitHostPort>();
    string? IfGiven(string key, object value) => options.Keys.Contains(key) ? value.ToString() : null;
    return new
    {
        hosts = options.Host!.Split(',', StringSplitOptions.TrimEntries)
            .Select(item => !item.StartsWith('/') && split(item, out var host, out var port)
                ? $"{host.Trim('[', ']')}:{port}"
                : $"{item.Trim('[', ']')}:{options.Port}"),
        user = options.Username,
        password = options.Password,
        dbname = string.IsNullOrEmpty(options.Database) ? options.Username : options.Database,
        sslmode = IfGiven("SSL Mode", options.SslMode),
        sslrootcert = options.RootCertificate,
        channel_binding = IfGiven("Channel Binding", options.ChannelBinding),
        application_name = options.ApplicationName,
        options = options.Options,
        passfile = options.Passfile,
    };
}

// Every spelling of every keyword, with its default value.
static object ListNpgsqlKeywords() => (
    from property in typeof(NpgsqlConnectionStringBuilder).GetProperties()
    let attribute = property.GetCustomAttributes().FirstOrDefault(found => found.GetType().Name == "NpgsqlConnectionStringPropertyAttribute")
    where attribute is not null
    let synonyms = (string[])attribute.GetType().GetProperty("Synonyms")!.GetValue(attribute)!
    let displayName = property.GetCustomAttribute<System.ComponentModel.DisplayNameAttribute>()?.DisplayName ?? property.Name
    from name in synonyms.Append(property.Name).Append(displayName).Distinct()
    select (name, value: property.GetValue(new NpgsqlConnectionStringBuilder())?.ToString() ?? "")).ToDictionary();

delegate bool TrySplitHostPort(ReadOnlySpan<char> text, out string host, out int port);
