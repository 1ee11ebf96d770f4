using System.Runtime.InteropServices;

namespace Pawl.Interop;

/// <summary>Keeps native objects alive until it is disposed. It leaves out those that are freed already.</summary>
internal readonly struct PointerList : IDisposable
{
    private readonly SafeHandle[] handles;

    public PointerList(IEnumerable<SafeHandle?> all)
    {
        handles = [.. all.OfType<SafeHandle>().Where(TryAddReference)];
        Pointers = handles is [] ? [] : Array.ConvertAll(handles, handle => handle.DangerousGetHandle());
    }

    public nint[] Pointers { get; }

    public void Dispose() => Array.ForEach(handles, handle => handle.DangerousRelease());

    private static bool TryAddReference(SafeHandle handle)
    {
        var isAdded = false;
        try
        {
            handle.DangerousAddRef(ref isAdded);
        }
        catch (ObjectDisposedException)
        {
            // A released lock has nothing to re-enter, and an ended transaction keeps nothing.
        }
        return isAdded;
    }
}
