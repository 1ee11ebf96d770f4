namespace Pawl;

/// <summary>An acquire or the begin of a transaction, whose result an async method can return to its caller.</summary>
internal interface ITrailOrigin
{
    bool HasEnded { get; }

    /// <summary>Whether a task, such as that of <c>Task.Run</c>, gets its own step instead of the step that it inherits.</summary>
    bool SeparatesTasks { get; }

    /// <summary>Returns whether a flow that already has many steps must get one of this origin too.</summary>
    bool EntersCrowdedFlow(Trail[] steps);
}

/// <summary>
/// One step of a trail from an <see cref="ITrailOrigin"/> to the callers of its async method. A plain <c>AsyncLocal</c>
/// cannot reach those callers, because its value ends with the method that sets it.
/// </summary>
/// <remarks>
/// A thread goes from an async method directly to its caller: at the method's first await, and usually at its end. So
/// whenever a thread leaves a flow that has a step, the flow that it enters gets a new step. Most steps land in unrelated
/// code, such as a loop that starts other requests. <b>Having a step therefore proves nothing.</b> Only having the same
/// step as other code does: both then run in or under one method.
/// </remarks>
internal sealed class Trail
{
    // The number of async methods through which a trail can return. It keeps the trail from spreading without end.
    private const int MaxLength = 12;

    // A loop that starts many jobs gets a step from each, and passes all of them on to the next job. So a flow with this
    // many steps accepts only those that it may need.
    private const int CrowdedCount = 24;

    // At most one step for each origin.
    private static readonly AsyncLocal<Trail[]?> Steps = new(OnChanged);

    private readonly int? taskId = Task.CurrentId;

    // Null once this thread has begun other work that has the step.
    private Thread? thread = Thread.CurrentThread;

    private Trail(ITrailOrigin origin, Trail? previous, Trail? inherited = null) =>
        (Origin, Previous, Inherited, Length) = (origin, previous, inherited ?? this, previous?.Length + 1 ?? 0);

    public ITrailOrigin Origin { get; }

    /// <summary>The number of steps before this one.</summary>
    public int Length { get; }

    /// <summary>The step from which the thread came. Null in the flow of the origin.</summary>
    public Trail? Previous { get; }

    /// <summary>For the step of a task, that of the code which has started the task. Otherwise this step.</summary>
    public Trail Inherited { get; }

    /// <summary>True if the calling code has got this step itself, or is called by such code without an await between.</summary>
    public bool IsOnStack => thread == Thread.CurrentThread;

    /// <summary>The steps of the caller's flow. Their origins may have ended.</summary>
    public static Trail[] OfCaller => Steps.Value ?? [];

    /// <summary>Begins a trail in the caller's flow.</summary>
    public static void Begin(ITrailOrigin origin) => Steps.Value = [.. OfCaller.Where(step => !step.Origin.HasEnded), new(origin, null)];

    public static Trail? Find(ITrailOrigin? origin) => Array.Find(OfCaller, step => step.Origin == origin);

    /// <summary>Returns whether code that runs in the context has this step, or is a task of such code.</summary>
    public bool Covers(ExecutionContext? context)
    {
        var isCovered = false;
        if (context is not null)
            ExecutionContext.Run(context, _ => isCovered = Find(Origin)?.Inherited == Inherited, null);
        return isCovered;
    }

    // .NET calls this after it has changed the thread's context, so a new value goes to the flow that the thread enters.
    private static void OnChanged(AsyncLocalValueChangedArgs<Trail[]?> change)
    {
        if (!change.ThreadContextChanged)
            return;
        var (left, entered) = (change.PreviousValue ?? [], change.CurrentValue ?? []);
        foreach (var step in left is [] ? entered : [])
        {
            if (step.IsOnStack)
                step.thread = null;
        }
        HashSet<ITrailOrigin>? present = null;
        List<Trail>? added = null;
        foreach (var step in left)
        {
            if (step.Length >= MaxLength || step.Origin.HasEnded)
                continue;
            if (entered.Length < CrowdedCount ? HasStepOf(entered, step.Origin) : (present ??= OriginsOf(entered)).Contains(step.Origin))
                continue;
            if (present is not { Count: >= CrowdedCount } || step.Origin.EntersCrowdedFlow(entered))
                (added ??= []).Add(new(step.Origin, step));
        }
        if (added is null && !Array.Exists(entered, IsInheritedByTask))
            return;
        added ??= [];
        foreach (var step in entered)
        {
            if (!step.Origin.HasEnded)
                added.Add(IsInheritedByTask(step) ? new(step.Origin, step.Previous, step.Inherited) : step);
        }
        Steps.Value = [.. added];
    }

    private static bool HasStepOf(Trail[] steps, ITrailOrigin origin)
    {
        foreach (var step in steps)
        {
            if (step.Origin == origin)
                return true;
        }
        return false;
    }

    private static HashSet<ITrailOrigin> OriginsOf(Trail[] steps) => [.. steps.Select(step => step.Origin).Where(origin => !origin.HasEnded)];

    // After an await, a method can continue on any thread, but never as the delegate of another task.
    private static bool IsInheritedByTask(Trail step) => step.Origin.SeparatesTasks && (Task.CurrentId ?? step.taskId) != step.taskId;
}
