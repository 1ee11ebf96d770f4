using System.Text.RegularExpressions;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.Diagnostics;

// Lock names that depend on the current culture.
public sealed partial class AnalyzerTests
{
    private static string NameSample(string statements) => $$"""
        interface IKeys { string For(DateOnly day); void Enter(string key); }
        record Keys(ILockProvider locks) : IKeys
        {
            public string For(DateOnly day) => $"day:{day}";
            public void Enter(string key) => locks.Acquire("app:" + key);
            public static string Of<T>(T value) => $"of:{value}";
            public static string Join(params object[] parts) => string.Join(":", parts);
            public static string Safe(object part) => part is IFormattable value ? value.ToString(null, CultureInfo.InvariantCulture) : $"{part}";
            public static string SafeJoin(params object[] parts) => string.Join(":", parts.Select(Safe));
            public static string Pair(long id, DateOnly day) => Of(id) + Of(day);
            public static string Prefixed(string key) => Wrap(key);
            static string Wrap(string key) => $"lock:{key}";
        }
        static class Extensions
        {
            extension(string key)
            {
                public string Prefixed() => "lock:" + key;
                public string InShop => "shop:" + key;
                public void Enter(ILockProvider locks) => locks.Acquire(key);
                public void Print() => Console.WriteLine(key);
            }
            extension<T>(T value) { public string AsKey() => $"of:{value}"; }
        }
        record Slot(int Room, DateOnly Day);
        record Money(decimal Amount) { public override string ToString() => $"{Amount} EUR"; }
        class Order { public string Number { get; set; } }
        record Worker(ILockProvider locks, IScopedLocks scoped, IDistributedLockProvider provider, ILockAdmin admin, IKeys keys,
            HttpContext http, DateOnly day, DateTime time, DateTimeOffset? due, decimal price, double? rate, long id, int? count,
            string text, Guid guid, DayOfWeek kind, TimeSpan span, List<DateOnly> days, Order order)
        {
            static readonly string Today = $"day:{DateTime.Today}";
            string Key => "day:" + day;
            async Task Run() { {{statements}} }
        }
        """;

    /// <summary>Checks that the code gets one error, and that the replacement in its message compiles without one.</summary>
    private static async Task AssertRefusedWithAFixAsync(string statements)
    {
        var code = NameSample(statements);
        var problem = Assert.Single(await AnalyzeAsync(code));
        Assert.Equal(("PAWL009", DiagnosticSeverity.Error), (problem.Id, problem.Severity));
        var (fix, span) = (Regex.Match(problem.GetMessage(), "Write (.*Invariant.*) instead").Groups[1].Value, problem.Location.SourceSpan);
        Assert.Empty(await AnalyzeAsync(code.Remove(span.Start - Usings.Length, span.Length).Insert(span.Start - Usings.Length, fix)));
    }

    [Theory]
    [InlineData("""$"k:{day}" """)]
    [InlineData("""$"k:{day:yyyyMMdd}:{price}" """)]
    [InlineData("""$"k:{time:HH:mm}" """)]
    [InlineData("""$"k:{due}" """)]
    [InlineData("""$"k:{(rate * 2)}" """)]
    [InlineData("""$"k:{(float)id}" """)]
    [InlineData("""$"k:{Math.Round(price, 2)}" """)]
    [InlineData("""$"k:{id:N0}" """)]
    [InlineData("""$"k:{span:g}" """)]
    [InlineData("""$"k:{(id > 0 ? price : null)}" """)]
    [InlineData(""" "k:" + price + ":" + id""")]
    [InlineData("""string.Format("k:{0:O}:{1}", day, price)""")]
    [InlineData("""string.Format("k:{0}{1}{2}{3}", id, id, id, day)""")]
    [InlineData("""string.Format(CultureInfo.CurrentCulture, "k:{0}", day)""")]
    [InlineData("""string.Format(CultureInfo.InvariantCulture, $"k:{day}")""")]
    [InlineData("""string.Concat("k:", day)""")]
    [InlineData("""string.Join(":", "k", id, day)""")]
    [InlineData("""string.Join(":", days)""")]
    [InlineData("""new StringBuilder("k:").Append(price).ToString()""")]
    [InlineData("""FormattableString.Invariant($"k:{day.ToString()}")""")]
    [InlineData("day.ToString()")]
    [InlineData("rate.ToString()")]
    [InlineData("""due?.ToString("yyyy-MM-dd") ?? "none" """)]
    [InlineData("time.ToShortDateString().Replace('/', '-')")]
    [InlineData("price.ToString(CultureInfo.CurrentCulture)")]
    [InlineData("Convert.ToString(price)")]
    [InlineData("""$"k:{text.ToLower()}" """)]
    [InlineData("""$"k:{new Money(price)}" """)]
    [InlineData("""id switch { 0 => "k", _ => id > 1 ? "k" : $"k:{day}" }""")]
    [InlineData("keys.For(day)")]
    [InlineData("Keys.Of(day)")]
    [InlineData("""Keys.Prefixed($"{day}")""")]
    [InlineData("Keys.Pair(id, day)")]
    [InlineData("""Convert.ToHexString(System.Security.Cryptography.SHA256.HashData(Encoding.UTF8.GetBytes($"{day}")))""")]
    [InlineData("""$"{day}".Prefixed()""")]
    [InlineData("""$"{day}".InShop""")]
    [InlineData("day.AsKey()")]
    [InlineData("""string.Join(":", ["k", day])""")]
    [InlineData("Today")]
    [InlineData("Key")]
    public Task ANameThatDependsOnTheCultureIsAnError(string name) => AssertRefusedWithAFixAsync($"locks.Acquire({name});");

    [Theory]
    [InlineData("""await locks.TryRunAsync($"k:{day}", ct => Task.CompletedTask);""")]
    [InlineData("""scoped.RunAndHold(new($"k:{day}") { Shared = true }, ct => { });""")]
    [InlineData("""new LockRequest("k", $"k:{day}");""")]
    [InlineData("""new LockRequest(days.Select(each => $"k:{each}").Distinct().ToArray());""")]
    [InlineData("""_ = new LockRequest("k") with { Names = new List<string> { $"k:{day}" } };""")]
    [InlineData("""var all = new List<string>(); foreach (var each in days) all.Add($"k:{each}"); new LockRequest(all.ToArray());""")]
    [InlineData("""provider.CreateLock($"k:{day}");""")]
    [InlineData("""await provider.AcquireLockAsync($"k:{day}");""")]
    [InlineData("""await admin.ForceReleaseAsync($"k:{day}");""")]
    [InlineData("""http.GetLock($"k:{day}");""")]
    [InlineData("""new Fence(null, $"k:{day}");""")]
    [InlineData("""keys.Enter($"k:{day}");""")]
    [InlineData("""$"k:{day}".Enter(locks);""")]
    [InlineData("""var name = $"k:{day}"; var alias = name; locks.Acquire(alias);""")]
    [InlineData("""var name = "k:"; if (id > 0) name += price; locks.Acquire(name);""")]
    [InlineData("""var name = new StringBuilder(); name.Append("k:").AppendFormat("{0}", day); locks.Acquire(name.ToString());""")]
    [InlineData("""var (note, name) = ($"{price}", $"k:{day}"); locks.Acquire(name);""")]
    [InlineData("""string Name() => $"k:{day}"; locks.Acquire(Name());""")]
    [InlineData("""Func<string> name = () => $"k:{day}"; locks.Acquire(name());""")]
    public Task EveryWayToALockNameIsChecked(string statements) => AssertRefusedWithAFixAsync(statements);

    [Theory, InlineData("true", 0), InlineData("True", 0), InlineData("false", 1), InlineData("", 1)]
    public async Task InvariantGlobalizationFixesTheCulture(string setting, int errors)
    {
        var options = new AnalyzerOptions([], new Project(new("build_property.InvariantGlobalization", setting)));
        Assert.Equal(errors, (await AnalyzeAsync(NameSample("""locks.Acquire($"k:{day}");"""), options)).Count);
    }

    private sealed class Project(Property property) : AnalyzerConfigOptionsProvider
    {
        public override AnalyzerConfigOptions GlobalOptions => property;

        public override AnalyzerConfigOptions GetOptions(SyntaxTree tree) => property;

        public override AnalyzerConfigOptions GetOptions(AdditionalText textFile) => property;
    }

    private sealed class Property(string name, string setting) : AnalyzerConfigOptions
    {
        public override bool TryGetValue(string key, out string value)
        {
            value = setting;
            return key == name;
        }
    }

    [Theory]
    [InlineData("""$"k:{(id, day)}" """)]
    [InlineData("""FormattableString.Invariant($"k:{new Slot(1, day)}")""")]
    [InlineData("""Keys.Join("k", id, price)""")]
    public async Task AValueInsideAnotherIsChecked(string name) =>
        Assert.Equal("PAWL009", Assert.Single(await AnalyzeAsync(NameSample($"locks.Acquire({name});"))).Id);

    [Theory]
    [InlineData("""locks.Acquire($"k:{id}:{count}:{text}:{guid:N}:{kind}:{span}:{day.Year}:{id:D8}:{id:x}:{price:F0}");""")]
    [InlineData("""locks.Acquire($"k:{day:O}:{time:s}:{due:u}:{time:HHmm}:{time:HH'h'mm}");""")]
    [InlineData("""locks.Acquire($"k:{Math.Floor(span.TotalMinutes)}:{Math.Round(price)}:{id.ToString("x").ToUpper()}");""")]
    [InlineData("""locks.Acquire("k:" + id + guid.ToString().ToUpper() + text.ToLowerInvariant() + time.Ticks + day.ToString("O"));""")]
    [InlineData("""locks.Acquire(FormattableString.Invariant($"k:{day}:{price}:{rate}"));""")]
    [InlineData("""locks.Acquire(string.Create(CultureInfo.InvariantCulture, $"k:{day}:{price}"));""")]
    [InlineData("""locks.Acquire(string.Format(CultureInfo.InvariantCulture, "k:{0}", day) + string.Format("{1:O}", price, day));""")]
    [InlineData("""locks.Acquire(price.ToString(new CultureInfo("de-DE")) + Convert.ToString(price, CultureInfo.InvariantCulture));""")]
    [InlineData("""locks.Acquire(string.Join(":", days.Where(each => $"{each}" != text).Select(each => each.DayNumber)));""")]
    [InlineData("""locks.Acquire($"{price}" == text ? "a" : "b");""")]
    [InlineData("""locks.Acquire(new("k") { Label = $"report of {day}" });""")]
    [InlineData("""Console.WriteLine(Keys.Prefixed($"{day}") + Keys.Of(day)); locks.Acquire(Keys.Prefixed(text) + Keys.Of(id));""")]
    [InlineData("""($"{day}".Prefixed() + day.AsKey() + $"{day}".InShop).Print(); (text.Prefixed() + id.AsKey() + text.InShop).Enter(locks);""")]
    [InlineData("""var name = $"{day}"; name = text; locks.Acquire(name); name += price;""")]
    [InlineData("""order.Number = $"{time}"; locks.Acquire(order.Number);""")]
    [InlineData("""locks.Acquire(Keys.Safe(day) + Keys.SafeJoin("k", price));""")]
    [InlineData("""var name = new StringBuilder(text); for (;;) locks.Acquire(name.Append(name).ToString());""")]
    [InlineData("""new LockAttribute(call => $"k:{day}");""")]
    [InlineData("""string Name(int depth) => depth == 0 ? text : Name(depth - 1) + id; locks.Acquire(Name(3));""")]
    public async Task ANameThatIsTheSameInEveryCultureIsAccepted(string statements) => Assert.Empty(await AnalyzeAsync(NameSample(statements)));
}
