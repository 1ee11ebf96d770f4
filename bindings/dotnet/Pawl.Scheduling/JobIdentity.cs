using System.Text;

namespace Pawl.Scheduling;

/// <summary>Tells two jobs with the same name apart, through the label of their start records.</summary>
/// <remarks>
/// A job is identified by its class and that class's assembly, because two applications may both have a class Cleanup.
/// The application's name does not count, because a web application and a worker may share one job. Neither do the
/// schedule and the assembly's version, which can change in a rolling deployment.
/// </remarks>
internal sealed class JobIdentity
{
    private const string Marker = "job";

    private readonly string hash;

    public JobIdentity(Type job)
    {
        Name = $"{job.Assembly.GetName().Name}/{job}";
        hash = Schedule.Hash(Name);
        var prefix = $"{Marker}:{hash}:";
        var text = string.Concat(Name.Select(c => char.IsLetterOrDigit(c) || c is '.' or '/' or '+' ? c : '_'));
        while (prefix.Length + Encoding.UTF8.GetByteCount(text) > Native.LABEL_MAX)
            text = text[1..];
        Label = prefix + text;
    }

    public string Name { get; }

    /// <summary>"job:", a hash of <see cref="Name"/>, a colon, and as much of the end of that name as fits.</summary>
    public string Label { get; }

    /// <summary>
    /// Returns the name of the job that has written a start record, if that is not this job. A record without a job's
    /// label, as after a decorator has replaced the label, counts as this job's.
    /// </summary>
    public string? OtherJobOf(LockHolder? record) =>
        record?.Owner.Split(':', 4) is [_, Marker, var otherHash, var name] && otherHash != hash ? name : null;
}
