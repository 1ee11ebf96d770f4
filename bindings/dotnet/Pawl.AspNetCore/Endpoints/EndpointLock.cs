using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl.AspNetCore.Endpoints;

/// <summary>The lock of one controller action or minimal API handler: its settings, and how it is acquired.</summary>
internal sealed class EndpointLock
{
    private const int MaxLabelLength = 96;

    private readonly LockAttribute settings;
    private readonly string? displayName;
    private readonly NameTemplate[] templates;
    private readonly TimeSpan? timeout, minHold;

    /// <summary>Parses the name templates, and validates the settings.</summary>
    /// <exception cref="InvalidOperationException">
    /// A name template does not match the method's parameters, or a setting is out of range.
    /// </exception>
    public EndpointLock(LockAttribute settings, MethodInfo method, string? displayName)
    {
        (this.settings, this.displayName, Parameters) = (settings, displayName, method.GetParameters());
        TokenParameters = Array.FindAll(Parameters, parameter => parameter.ParameterType == typeof(CancellationToken));
        try
        {
            templates = [.. settings.Names.Select(name => new NameTemplate(name, Parameters))];
            minHold = settings.MinHoldSeconds == 0 ? null : TimeSpan.FromSeconds(settings.MinHoldSeconds);
            // With a minimum hold time, do not wait by default. A duplicate request that waited until that time had
            // passed would get the lock and run, instead of being rejected.
            timeout = DurationRange.Wait.Check(FromSeconds(settings.TimeoutSeconds), nameof(settings.TimeoutSeconds))
                ?? (minHold is null ? null : TimeSpan.Zero);
            CheckSettings(method);
        }
        catch (Exception error) when (error is FormatException or ArgumentException or OverflowException)
        {
            throw Invalid(error.Message);
        }
    }

    public LockAttribute Settings => settings;

    public ParameterInfo[] Parameters { get; }

    /// <summary>The parameters that receive the token which a loss of the lock cancels.</summary>
    public ParameterInfo[] TokenParameters { get; }

    /// <summary>The HTTP headers that the name templates refer to with <c>{@header:NAME}</c>.</summary>
    public IEnumerable<string> HeaderKeys => templates.SelectMany(template => template.HeaderKeys);

    /// <summary>The route values that the name templates refer to with <c>{@route:NAME}</c>.</summary>
    public IEnumerable<string> RouteKeys => templates.SelectMany(template => template.RouteKeys);

    public InvalidOperationException Invalid(string reason)
    {
        var names = settings.GetName is null ? $" \"{string.Join(", ", settings.Names)}\"" : "";
        return new(Printable.Escape($"The lock{names} of {displayName} is invalid. {reason}"));
    }

    /// <summary>Resolves the lock provider that the settings select.</summary>
    /// <exception cref="InvalidOperationException">The provider is not registered.</exception>
    public ILockProvider GetProvider(IServiceProvider services) => settings.Provider is { } key
        ? services.GetKeyedService<ILockProvider>(key)
            ?? throw Invalid($"Its Provider is '{key}', but AddKeyedPawl was not called with that key.")
        : services.GetService<ILockProvider>()
            ?? throw Invalid("Call AddPawl, or set Provider to a key of AddKeyedPawl.");

    /// <summary>Acquires the lock, and runs the application's filters and the endpoint.</summary>
    /// <param name="call">The request, and the bound arguments in the order of the parameters.</param>
    /// <param name="next">Runs the application's filters and the endpoint.</param>
    /// <returns>The result of <paramref name="next"/>, or the error reply if the lock was not acquired.</returns>
    public async ValueTask<object?> RunAsync(EndpointFilterInvocationContext call, EndpointFilterDelegate next)
    {
        var http = call.HttpContext;
        var locks = RequestLockSet.Of(http);
        // An outer filter may be retrying the endpoint, so forget the error reply of the previous attempt.
        locks.Refusal = null;
        var outer = locks.Enclosing;
        EnclosingLocks? enclosing = null;
        try
        {
            var provider = GetProvider(http.RequestServices);
            var names = FormatNames(call);
            locks.Enclosing = enclosing = new(outer, this, names, call, next);
            if (names.Length == 0)
            {
                if (enclosing is { IsComplete: true, HasName: false })
                    return Refuse(call, new InvalidLockNameException($"{string.Join(" or ", templates.Select(each => each.Collection))} is required."));
                return await enclosing.RunAsync(http.RequestAborted);
            }
            var request = CreateRequest(names, TraceId(http), minHold);
            if (locks.FindPermit(provider, request) is { } permit)
                return await locks.RunAsync(permit, LockScope.Request, enclosing, isNew: false);

            // If the endpoint has more locks to acquire, add the minimum hold time only once it has them all. Otherwise,
            // if a later lock were busy, the endpoint would not run, but this lock would stay taken and reject the
            // client's retry.
            var defersMinHold = minHold is not null && !enclosing.IsComplete;
            var initial = defersMinHold ? CreateRequest(request.NameArray, request.Label, minHold: null) : request;
            // A canceled request must not begin a minimum hold time, which would reject the client's retry.
            if (minHold is not null)
                locks.IgnoreDisconnect(untilResponseStarts: settings.Scope == LockScope.Action);
            // TryAcquireAsync avoids the cost of throwing for each busy request, but needs an explicit timeout. The
            // default timeout of a decorator or mock is unknown, so those get AcquireAsync.
            var handle = provider is LockProvider own
                ? await own.TryAcquireAsHolderAsync(initial, GetTimeout(request) ?? own.WaitTimeout, http.RequestAborted)
                : await provider.AcquireAsync(initial, GetTimeout(request), http.RequestAborted);
            if (handle is null)
                return Refuse(call, LockBusyException.For(request));
            if (defersMinHold)
                enclosing.OnComplete = MinHoldAdder(provider, request, handle);
            return await locks.RunAsync(new(provider, request, handle), settings.Scope, enclosing, isNew: true);
        }
        catch (PawlException error) when (enclosing is not { HasStarted: true } && error is not LockLostException && LockProblem.From(error) is not null)
        {
            return Refuse(call, error);
        }
        finally
        {
            locks.Enclosing = outer;
        }
    }

    /// <summary>
    /// Computes the lock names again, to detect that a filter has changed an argument since the acquire.
    /// </summary>
    /// <exception cref="LockUsageException">
    /// The arguments now need a lock that is not among <paramref name="held"/>.
    /// </exception>
    public void CheckNames(EndpointFilterInvocationContext call, string[] held)
    {
        if (Array.Find(FormatNames(call), name => !held.Contains(name)) is not { } needed)
            return;
        var locked = string.Join(", ", held);
        throw new LockUsageException($"{displayName} did not run: the name of its lock changed from '{locked}' to '{needed}'"
            + " after it was acquired. Normalize the value before any filter runs, in the property's setter or a model"
            + " binder, or name the lock with a delegate that normalizes it in the same way.")
        {
            LockName = locked,
        };
    }

    private LockProblem Refuse(EndpointFilterInvocationContext call, PawlException reason)
    {
        (reason as LockBusyException)?.MinHold = minHold;
        var problem = RequestLockSet.Of(call.HttpContext).Refusal = LockProblem.Refusal(reason);
        (call as ActionCall)?.Context.Result = problem;
        return problem;
    }

    /// <summary>
    /// Returns a function that adds the minimum hold time to a held lock, by re-entering it with that option and
    /// releasing the re-entry. The time applies to the whole lock, and counts from its original grant.
    /// </summary>
    private static Func<Task> MinHoldAdder(ILockProvider provider, LockRequest request, ILockHandle handle) => async () =>
    {
        handle.ThrowIfLost();
        var reentry = await provider.AcquireAsync(request with { Owner = handle.Owner }, TimeSpan.Zero);
        await reentry.DisposeAsync();
    };

    private void CheckSettings(MethodInfo method)
    {
        if (settings.Shared && settings.Limit != 0)
            throw new ArgumentException("A lock cannot be Shared and have a Limit.");
        if (minHold is not null && (templates.Length > 1 || templates.Any(template => template.HasCollection)))
            throw new ArgumentException("A lock with several names or a collection cannot have MinHoldSeconds. Add a second lock for that.");
        if (!Enum.IsDefined(settings.Scope))
            throw new ArgumentException($"Scope is {settings.Scope}, but must be Request or Action.");
        if (settings.Scope == LockScope.Action && IsIterator(method))
        {
            throw new ArgumentException("The method is an iterator, so its whole body would run after LockScope.Action has"
                + " released the lock. Remove Scope to use LockScope.Request, which holds the lock until the stream ends."
                + " Or do the work in a method without yield, which then returns a stream that needs no lock.");
        }
        if (Parameters.FirstOrDefault(HidesCancellationToken) is { } hiding)
            throw new ArgumentException($"A loss cannot cancel the token in '{hiding.Name}'. Make it a parameter.");
        // Build a request only for its validation: LockRequest throws if one of the remaining settings is out of range.
        CreateRequest(settings.GetName is null ? [.. settings.Names] : ["name"], label: null, minHold);
    }

    /// <summary>
    /// Returns the endpoint's wait timeout, but 1 ms instead of zero if this HTTP request already holds the lock.
    /// </summary>
    /// <remarks>
    /// The request may have the lock from middleware, or from an earlier run of the pipeline. A timeout of zero never
    /// re-enters, so the request would be rejected as a duplicate of itself.
    /// </remarks>
    private TimeSpan? GetTimeout(LockRequest request) =>
        timeout == TimeSpan.Zero && CallerHolds(request) ? ReentryFrame.ShortestReentrantTimeout : timeout;

    private static bool CallerHolds(LockRequest request) => ReentryFrame.OfCaller().Any(frame => frame.HasNameOf(request));

    /// <summary>Computes the lock names for one request.</summary>
    /// <exception cref="InvalidLockNameException">
    /// A value in a name is null or empty. If that were allowed, all such requests would share one lock.
    /// </exception>
    private string[] FormatNames(EndpointFilterInvocationContext call)
    {
        // Switch to the invariant culture, so that requests in different languages get the same lock name. The culture
        // cannot be passed as an argument, because the ToString of an application's type takes none.
        var culture = CultureInfo.CurrentCulture;
        if (culture == CultureInfo.InvariantCulture)
            return FormatInCurrentCulture(call);
        CultureInfo.CurrentCulture = CultureInfo.InvariantCulture;
        try
        {
            return FormatInCurrentCulture(call);
        }
        finally
        {
            CultureInfo.CurrentCulture = culture;
        }
    }

    private string[] FormatInCurrentCulture(EndpointFilterInvocationContext call)
    {
        if (settings.GetName is not null)
        {
            return settings.GetName(call) is { Length: > 0 } computed
                ? [computed]
                : throw new InvalidLockNameException("A value that identifies the resource is required.");
        }
        if (templates is [{ HasCollection: false } only])
            return [only.Join(call, element: null)];
        var names = new HashSet<string>();
        foreach (var template in templates)
        {
            foreach (var name in template.Format(call))
            {
                if (names.Add(name) && names.Count > Native.NAMES_MAX)
                    throw new InvalidLockNameException($"A request can name at most {Native.NAMES_MAX} different resources.");
            }
        }
        return [.. names];
    }

    private LockRequest CreateRequest(string[] names, string? label, TimeSpan? minHold) => new(names, CultureInfo.InvariantCulture)
    {
        Shared = settings.Shared,
        Limit = settings.Limit == 0 ? null : settings.Limit,
        MaxHold = FromSeconds(settings.MaxHoldSeconds),
        MinHold = minHold,
        Label = label,
        OutlastTransaction = settings.OutlastTransaction,
    };

    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "ASP.NET Core keeps the properties that it binds.")]
    private static bool HidesCancellationToken(ParameterInfo parameter) =>
        parameter.IsDefined(typeof(AsParametersAttribute))
        && parameter.ParameterType.GetProperties().Any(property => property.PropertyType == typeof(CancellationToken));

    private static bool IsIterator(MethodInfo method) =>
        method.IsDefined(typeof(IteratorStateMachineAttribute)) || method.IsDefined(typeof(AsyncIteratorStateMachineAttribute));

    private static TimeSpan? FromSeconds(double seconds) => seconds switch
    {
        double.NaN => null,
        Timeout.Infinite or double.PositiveInfinity => Timeout.InfiniteTimeSpan,
        _ => TimeSpan.FromSeconds(seconds),
    };

    private static string TraceId(HttpContext http)
    {
        if (Activity.Current is { IdFormat: ActivityIdFormat.W3C } activity)
            return activity.TraceId.ToHexString();
        // The id becomes the lock owner's label, which has a length limit and allows no control characters.
        // Applications often copy TraceIdentifier from a client's header, so shorten it and keep only printable ASCII.
        var id = http.TraceIdentifier;
        return id.Length <= MaxLabelLength && !id.AsSpan().ContainsAnyExceptInRange(' ', '~')
            ? id
            : string.Concat(id.Where(c => c is >= ' ' and <= '~').Take(MaxLabelLength));
    }
}
