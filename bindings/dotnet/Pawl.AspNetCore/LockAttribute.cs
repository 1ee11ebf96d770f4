using System.Reflection;
using Microsoft.AspNetCore.Mvc.ApplicationModels;

namespace Pawl.AspNetCore;

/// <summary>Runs the requests of a controller action under a lock. For a minimal API, call <c>WithLock</c>.</summary>
/// <remarks>
/// <para>
/// The lock is acquired after model validation and before the application's action filters. It is released when the
/// request's pipeline has ended, so it covers a commit in a filter or in middleware. The action's
/// <see cref="CancellationToken"/> is canceled if the lock is lost or reaches its maximum hold time, 180 s by default.
/// <c>HttpContext.GetLock()</c> returns the handle. <see cref="LockProblemTypes"/> lists the error replies.
/// </para>
/// <para>
/// An action can have several locks, and <c>GetLock(name)</c> selects one. Locks that reject duplicate requests,
/// through <see cref="MinHoldSeconds"/> or a timeout of 0, are acquired first. The others follow, sorted by their name
/// templates.
/// </para>
/// </remarks>
[AttributeUsage(AttributeTargets.Method, AllowMultiple = true)]
public class LockAttribute : Attribute, IActionModelConvention
{
    /// <summary>Names the lock with a template.</summary>
    /// <param name="names">
    /// One name, or several that are acquired together. <c>{id}</c> or <c>{request.OrderId}</c> inserts an argument or
    /// its property, and <c>{day:yyyy-MM-dd}</c> formats it. <c>{@user}</c>, <c>{@claim:TYPE}</c>,
    /// <c>{@header:NAME}</c> and <c>{@route:NAME}</c> insert values of the request. <c>{{</c> and <c>}}</c> insert a
    /// brace. A collection, as in <c>{ids}</c> or <c>{cart.Lines.Sku}</c>, gives one lock for each of its values: 1 to
    /// 256 in all. If equal values of an inserted type can print differently, as with a record, the host fails at
    /// start-up. If a filter changes an inserted value after the acquire, the request fails.
    /// </param>
    public LockAttribute(params string[] names) => Names = names ?? throw new ArgumentNullException(nameof(names));

    /// <summary>Names the lock with a delegate. For a controller, call this from a derived attribute.</summary>
    /// <param name="name">
    /// Computes the name from the request and the bound arguments, in the invariant culture. If it returns null or an
    /// empty string, the request gets status 400. It is called again after the application's filters, and must return
    /// the same name.
    /// </param>
    public LockAttribute(Func<EndpointFilterInvocationContext, string?> name) =>
        GetName = name ?? throw new ArgumentNullException(nameof(name));

    /// <summary>The templates of the lock names. Empty if a delegate computes the name.</summary>
    public IReadOnlyList<string> Names { get; } = [];

    /// <summary>
    /// How long to wait for the lock. 0 tries once, and more than 7 days waits forever. Default:
    /// <see cref="PawlOptions.WaitTimeout"/>, or 0 if <see cref="MinHoldSeconds"/> is set.
    /// </summary>
    public double TimeoutSeconds { get; set; } = double.NaN;

    /// <summary>
    /// Keeps the lock taken for this long after it was acquired, even if the request has ended or failed, so that
    /// duplicate requests are rejected. Up to 30 days.
    /// </summary>
    /// <remarks>
    /// With this option, a client's disconnect does not cancel even a GET request. A retry would be rejected as a
    /// duplicate, so the first request must finish the work.
    /// </remarks>
    public double MinHoldSeconds { get; set; }

    /// <summary>Overrides <see cref="PawlOptions.MaxHold"/>. <see cref="Timeout.Infinite"/> means no limit.</summary>
    public double MaxHoldSeconds { get; set; } = double.NaN;

    /// <summary>When the lock is released. Default: at the end of the request.</summary>
    public LockScope Scope { get; set; }

    /// <inheritdoc cref="LockRequest.OutlastTransaction"/>
    public bool OutlastTransaction { get; set; } = true;

    /// <summary>Acquires as a reader: other readers may hold the lock, but no writer.</summary>
    public bool Shared { get; set; }

    /// <summary>If above 0, the lock is a semaphore that admits this many requests at a time: up to 10,000.</summary>
    public int Limit { get; set; }

    /// <summary>The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</summary>
    public string? Provider { get; set; }

    internal Func<EndpointFilterInvocationContext, string?>? GetName { get; }

    private bool RejectsRepeats => MinHoldSeconds > 0 || TimeoutSeconds == 0;

    private string? SortKey => Names.Min(StringComparer.Ordinal) ?? GetType().FullName;

    void IActionModelConvention.Apply(ActionModel action)
    {
        var method = action.ActionMethod;
        var endpointLock = new EndpointLock(this, method, $"{action.Controller.ControllerType.Name}.{method.Name}");
        var others = action.Filters.OfType<LockActionFilter>().ToList();
        if (others.Exists(other => HasSameNames(other.Lock.Settings)))
        {
            if (method.GetCustomAttributes<LockAttribute>(inherit: false).Count(HasSameNames) > 1)
                throw endpointLock.Invalid("The action has it twice.");
            // This attribute is inherited. The overriding method has its own for the same names, which MVC has already
            // applied and which takes precedence.
            return;
        }
        var next = others.Find(other => IsAcquiredBefore(other.Lock.Settings));
        action.Filters.Insert(next is null ? action.Filters.Count : action.Filters.IndexOf(next), new LockActionFilter(endpointLock));
    }

    private bool HasSameNames(LockAttribute other) =>
        Provider == other.Provider && GetName == other.GetName && Names.SequenceEqual(other.Names);

    /// <summary>Defines the order in which an action acquires its locks.</summary>
    /// <remarks>
    /// Locks that reject duplicate requests come first. If a duplicate first waited for another lock, the lock that
    /// should reject it could become free in the meantime. The rest are sorted by name template, so that two actions
    /// with the same attributes acquire their locks in the same order. With different orders, they could deadlock.
    /// </remarks>
    private bool IsAcquiredBefore(LockAttribute other) =>
        RejectsRepeats != other.RejectsRepeats ? RejectsRepeats : string.CompareOrdinal(SortKey, other.SortKey) < 0;
}
