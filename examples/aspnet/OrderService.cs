using System.ComponentModel.DataAnnotations;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;
using Pawl;

namespace OrderApi;

public sealed record OrderRequest(
    [Required, StringLength(128)] string OrderId, [Required, StringLength(128)] string UserId);

public sealed record Order(string OrderId, string UserId, long FencingToken);

public sealed record Receipt(Order Order, bool Duplicate, DateTime EnteredAt, DateTime LeftAt);

/// <summary>
/// Stores one file per order, so that the example needs no database driver. Files cannot reject a
/// stale fencing token. A real service checks it in its transaction, as examples/orders does.
/// </summary>
public sealed class OrderService(ILockProvider locks, IConfiguration configuration)
{
    private readonly DirectoryInfo folder = Directory.CreateDirectory(configuration["Folder"] ?? "orders");
    private readonly int workMs = configuration.GetValue("WorkMs", 200);

    public async Task<Receipt> SubmitAsync(OrderRequest request, long fencingToken, CancellationToken lost)
    {
        // The service does not rely on its caller's lock. Within one request, this re-enters.
        await using var handle = await locks.AcquireAsync($"order:{request.OrderId}", null, lost);
        var enteredAt = DateTime.UtcNow;
        var hash = SHA256.HashData(Encoding.UTF8.GetBytes(request.OrderId));
        var path = Path.Combine(folder.FullName, Convert.ToHexString(hash));
        if (File.Exists(path))
        {
            var existing = JsonSerializer.Deserialize<Order>(await File.ReadAllTextAsync(path, lost))!;
            return new Receipt(existing, Duplicate: true, enteredAt, DateTime.UtcNow);
        }

        await Task.Delay(workMs, lost); // the work that must not run twice, such as a payment

        handle.ThrowIfLost();
        var order = new Order(request.OrderId, request.UserId, fencingToken);
        var draft = $"{path}.{fencingToken}";
        await File.WriteAllTextAsync(draft, JsonSerializer.Serialize(order), lost);
        File.Move(draft, path, overwrite: false);
        return new Receipt(order, Duplicate: false, enteredAt, DateTime.UtcNow);
    }
}
