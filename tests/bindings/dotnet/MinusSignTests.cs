using System.Globalization;
using Pawl.AspNetCore;
using Pawl.DistributedLock;

/// <summary>Negative numbers in lock names, under cultures that have a minus sign of their own.</summary>
public sealed class MinusSignTests
{
    private const long Chat = -1001;

    // The tests run without ICU, so they build the culture themselves.
    private static void UseMinusSign(string sign) =>
        CultureInfo.CurrentCulture = new CultureInfo("") { NumberFormat = { NegativeSign = sign } };

    [Theory]
    [InlineData("\u2212")] // Swedish
    [InlineData("\u200e-")] // Hebrew
    public void TheMinusSignOfACultureIsRefused(string sign)
    {
        using var locks = new LockProvider($"memory://{Guid.NewGuid()}");
        UseMinusSign(sign);
        Assert.Contains("FormattableString.Invariant", Assert.Throws<LockUsageException>(() => locks.TryAcquire($"chat:{Chat}")).Message);
        Assert.Throws<LockUsageException>(() => new LockRequest("k") with { Names = ["k", $"chat:{Chat}"] });
        Assert.Throws<LockUsageException>(() => new PawlDistributedSynchronizationProvider(locks).CreateLock($"chat:{Chat}"));
    }

    [Fact]
    public void OtherNamesAreTheSameInEveryCulture()
    {
        using var locks = new LockProvider($"memory://{Guid.NewGuid()}");
        using var held = locks.Acquire(new("chat:-1001", "茶:1001", "a\u2212b"));
        UseMinusSign("\u2212");
        foreach (var name in new[] { FormattableString.Invariant($"chat:{Chat}"), $"茶:{-Chat}", "a\u2212b" })
            Assert.Null(locks.TryAcquire(name));
    }

    [Theory, InlineData("/mvc"), InlineData("/minimal")]
    public async Task AnEndpointsNameIgnoresTheRequestsCulture(string root)
    {
        await using var app = await WebApp.StartAsync();
        var names = new List<string>();
        app.Work.Middleware = async (_, next) =>
        {
            UseMinusSign("\u2212");
            await next();
        };
        app.Work.Run = async (http, _) => names.Add(http.GetLock().Name);
        await app.PostAsync($"{root}/once/-1");
        await app.PostAsync($"{root}/order/\u22121"); // a client's text is not a formatted number
        Assert.Equal(["once:-1", "order:\u22121"], names);
    }
}
