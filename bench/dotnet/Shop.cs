using System.Collections.Concurrent;
using System.Diagnostics;
using Pawl;

/// <summary>One process of a shop. See ../shop.py.</summary>
sealed class Shop(AcquireAll acquire, int[] onSale, int workMs)
{
    const int Products = 200, LargestCart = 5, WaitSeconds = 5, WarmUpSeconds = 8, RunSeconds = 20;

    // The ordinary products, the most popular first. The factor spreads them over the alphabet.
    readonly int[] byPopularity = [.. Enumerable.Range(1, Products).Select(rank => rank * 77 % Products).Except(onSale)];
    readonly Stopwatch clock = Stopwatch.StartNew();
    readonly ConcurrentQueue<long> waitsMs = new();
    int sales, refused, errors;

    /// <summary>Returns sales per second, store errors, refused ordinary carts, and the wait of each served one in ms.</summary>
    public string Run(double saleRate, double ordinaryRate)
    {
        Libraries.Timeout = TimeSpan.FromSeconds(WaitSeconds);
        var rate = saleRate + ordinaryRate;
        for (var next = 0.0; next < RunSeconds; next -= Math.Log(1 - Random.Shared.NextDouble()) / rate)
        {
            Thread.Sleep(TimeSpan.FromSeconds(Math.Max(next - clock.Elapsed.TotalSeconds, 0)));
            _ = Task.Run(() => BuyAsync(isSale: Random.Shared.NextDouble() * rate < saleRate));
        }
        return $"{sales / (clock.Elapsed.TotalSeconds - WarmUpSeconds)} {errors} {refused} {string.Join(' ', waitsMs)}";
    }

    /// <summary>Zipf's law: a product is chosen with a probability of one over its rank.</summary>
    string[] FillCart(bool isSale)
    {
        HashSet<int> cart = isSale ? [onSale[Random.Shared.Next(onSale.Length)]] : [];
        for (var size = Random.Shared.Next(LargestCart) + 1; cart.Count < size;)
        {
            var index = Random.Shared.Next(byPopularity.Length);
            if (Random.Shared.Next(index + 1) == 0)
                cart.Add(byPopularity[index]);
        }
        return [.. cart.Order().Select(product => $"stock:{product:D3}")];
    }

    bool IsMeasuring => clock.Elapsed.TotalSeconds >= WarmUpSeconds;

    async Task BuyAsync(bool isSale)
    {
        var waited = Stopwatch.StartNew();
        try
        {
            await using var handle = await acquire(FillCart(isSale));
            if (IsMeasuring && isSale)
                Interlocked.Increment(ref sales);
            else if (IsMeasuring)
                waitsMs.Enqueue(waited.ElapsedMilliseconds);
            await Task.Delay(workMs);
        }
        catch (Exception error)
        {
            if (IsMeasuring && !isSale)
                Interlocked.Increment(ref refused);
            if (error is not LockBusyException && error.GetType() != typeof(TimeoutException))
                Interlocked.Increment(ref errors);
        }
    }
}
