using System.Collections.Concurrent;
using System.ComponentModel;
using System.Runtime.InteropServices;
using Microsoft.Win32.SafeHandles;

namespace Pawl;

/// <summary>Passes actions to a thread that also waits for a file descriptor.</summary>
internal sealed partial class Mailbox
{
    private const int EFD_CLOEXEC = 0x80000;
    private const short POLLIN = 1;

    private readonly ConcurrentQueue<Action> actions = new();
    // Only the finalizer closes it, so that Post is safe at any time.
    private readonly SafeFileHandle wakeup;

    public Mailbox()
    {
        var fd = eventfd(0, EFD_CLOEXEC);
        wakeup = fd >= 0 ? new SafeFileHandle(fd, ownsHandle: true) : throw new Win32Exception();
    }

    public void Post(Action action)
    {
        actions.Enqueue(action);
        Wake();
    }

    public void Wake() => eventfd_write(wakeup, 1);

    /// <summary>Returns when the descriptor is readable, after Wake, or after a signal.</summary>
    public void Wait(int fd)
    {
        Span<PollFd> fds = [new(fd, POLLIN, 0), new((int)wakeup.DangerousGetHandle(), POLLIN, 0)];
        if (poll(fds, fds.Length, -1) > 0 && fds[1].ReturnedEvents != 0)
            eventfd_read(wakeup, out _);
    }

    public void RunPosted()
    {
        while (actions.TryDequeue(out var action))
            action();
    }

    private record struct PollFd(int Fd, short Events, short ReturnedEvents);

    [LibraryImport("libc", SetLastError = true)]
    private static partial int eventfd(uint value, int flags);
    [LibraryImport("libc")]
    private static partial int eventfd_read(SafeFileHandle fd, out ulong value);
    [LibraryImport("libc")]
    private static partial int eventfd_write(SafeFileHandle fd, ulong value);
    [LibraryImport("libc")]
    private static partial int poll(Span<PollFd> fds, nint count, int timeoutMs);
}
