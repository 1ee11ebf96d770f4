using System.Reflection;
using System.Runtime.InteropServices;
using System.Text.RegularExpressions;
using Microsoft.Win32.SafeHandles;

namespace Pawl.Interop;

#pragma warning disable CS0649 // libpawl assigns these fields

/// <summary>
/// The P/Invoke declarations for pawl.h and pawl_admin.h. A test compares the constants and struct layouts with those
/// headers.
/// </summary>
internal static unsafe partial class Native
{
    // The name needs its "lib": Windows ignores case, so "pawl" would load this assembly, Pawl.dll.
    private const string Library = "libpawl";

    public const int OK = 0, EXPIRING = 2, ENAME = -4, ECLOSED = -7, ENOTREADY = -22;
    public const int ENOSPACE = -24, EVERSION = -54, ENOPERM = -72;
    internal const string BusyDetail = "it was not released in time; retry later, or allow a longer wait";
    public const int EBUSY = -100, ECANCELED = -101, ENOTHELD = -102, ENOTLOCKED = -103;
    public const int ELOST_TAKEN = -110, ELOST_EXPIRED = -111, ELOST_UNREACHABLE = -112;
    public const int ELOST_MAX_HOLD = -113, ELOST_REVOKED = -114, ELOST_FENCED = -115;
    public const int CLASS_USAGE = 1, CLASS_DENIED = 4;
    public const int EVENT_LOST = 3, EVENT_LONG_HOLD = 4;
    public const int MODE_EXCLUSIVE = 0, MODE_SHARED = 1, MODE_SEMAPHORE = 2;
    public const int KIND_PAWL = 0;
    public const int SQL_SQLITE = 0, SQL_POSTGRESQL = 1, SQL_MYSQL = 2, SQL_SQLSERVER = 3;
    public const int SQL_TABLE = 0, SQL_CLAIM = 1, SQL_CHECK = 2;
    public const int LOG_ERROR = 1, LOG_WARN = 2, LOG_INFO = 3, LOG_DEBUG = 4;
    public const int LABEL_MAX = 96, NAMES_MAX = 256, LIMIT_MAX = 10000;
    public const uint EAGER = 2, NO_RENEW = 1, SHORT_HOLD = 2, FORCE_NOW = 1, LIST_TRACES = 2, REDACT_REMOVE = 1, DIAGNOSE_READ_ONLY = 1, DIAGNOSE_PRODUCTION = 2, CAP_MIN_HOLD = 8;
    public const uint DIAGNOSE_HISTORY = 4, DIAGNOSE_REFUSALS = 8;
    public const long FOREVER = -1, NO_WAIT = -2, NO_GRACE = -2;
    public const long LEASE_MIN_MS = 100, LEASE_MAX_MS = 3600000, WAIT_MAX_MS = 604800000, MAX_HOLD_MAX_MS = 2592000000;

    public struct Size
    {
        public int client_options, lock_options;
    }

    public static Size Sizes => new() { client_options = sizeof(ClientOptions), lock_options = sizeof(LockOptions) };

    public struct ClientOptions
    {
        public Size size;
        public nint name, prefix, username, password, password_env, password_file;
        public delegate* unmanaged<nint, nint, void> credentials;
        public nint credentials_arg;
        public nint ca_file, cert_file, key_file, server_name;
        public uint flags;
        public int log_level;
        public delegate* unmanaged<nint, int, LogKind, nint, void> log;
        public nint log_arg;
        public long connect_timeout_ms, command_timeout_ms, release_timeout_ms;
        public long lease_ms, wait_ms, max_hold_ms, grace_ms;
    }

    public struct LockOptions
    {
        public Size size;
        public nint owner;
        public long lease_ms, wait_ms, max_hold_ms, grace_ms;
        public uint flags;
        public delegate* unmanaged<nint, nint, int, int, void> on_event;
        public nint on_event_arg;
        public int mode, limit;
        public long min_hold_ms;
        public nint* transactions;
        public nint n_transactions;
        public nint* outer;
        public nint n_outer;
    }

    public struct OwnerInfo
    {
        public nint owner;
        public int mode;
        public nint host;
        public long pid, process_start;
        public nint boot_id;
        public long waiting_ms, count, token, remaining_ms, lease_ms, since_ms, held_ms, hard_deadline_ms;
        public int revoked, in_transaction, fixed_lease, long_hold;
    }

    public struct LockInfo
    {
        public nint name, name_len;
        public int kind;
        public nint layout;
        public int mode, limit;
        public nint n_holders, n_waiters, holders_len, waiters_len;
        public OwnerInfo** holders, waiters;
        public int unconfirmed, evicted;
    }

    public struct LockList
    {
        public nint n_locks;
        public LockInfo** locks;
        public int truncated;
        public nint n_unreadable;
        public int may_miss_shards, traces;
    }

    public struct Finding
    {
        public int severity;
        public nint id, server, message, fix, format, n_args, args;
    }

    public struct Report
    {
        public int worst;
        public nint n_findings;
        public Finding** findings;
    }

    public struct Stats
    {
        public nuint size;
        public long acquires, reentries, waits, busy, canceled, failed, releases, renewals, late_renewals, failed_renewals;
        public long lost_taken, lost_expired, lost_unreachable, lost_max_hold, lost_revoked, connects, commands, held, waiting;
        public fixed long wait_ms[21], hold_ms[21]; // each is a struct pawl_hist
        public long long_holds;
    }

    static Native() => NativeLibrary.SetDllImportResolver(typeof(Native).Assembly, Load);

    private static nint Load(string name, Assembly assembly, DllImportSearchPath? searchPath)
    {
        if (name != Library)
            return 0;
        var path = Environment.GetEnvironmentVariable("PAWL_LIBRARY");
        try
        {
            return string.IsNullOrEmpty(path) ? NativeLibrary.Load(name, assembly, searchPath) : NativeLibrary.Load(path);
        }
        catch (DllNotFoundException error)
        {
            // Fall back to a system-wide libpawl, which Linux packages install under its versioned name.
            if (string.IsNullOrEmpty(path) && NativeLibrary.TryLoad("libpawl.so.0", assembly, searchPath, out var other))
                return other;
            throw new DllNotFoundException(
                $"Cannot load libpawl for {RuntimeInformation.RuntimeIdentifier}. {AdviceFor(error.Message)}", error);
        }
    }

    /// <summary>Finds the cause among the errors that the system's loader has reported, one for each path tried.</summary>
    private static string AdviceFor(string loaderErrors)
    {
        const string Portable = "packages of ./dev dist or of the Docker build, which contain their dependencies";
        if (MissingDependency().Match(loaderErrors) is { Success: true, Groups: [_, var library] })
        {
            return $"It needs {library}, which is not installed. Install the system package that has this file, or use the "
                + $"{Portable}. For Redis, the packages of ./dev pack without arguments need only OpenSSL.";
        }
        if (MissingVersion().Match(loaderErrors) is { Success: true, Groups: [_, var version] })
        {
            return $"It needs {version}, and this system has an older version. Build the packages on a system that is not "
                + $"newer than this one, or use the {Portable}.";
        }
        return "Install libpawl, use a package that was built for this platform, or set PAWL_LIBRARY to the library's "
            + "path. The inner exception names the file.";
    }

    [GeneratedRegex(@"(?<!\S)(?!libpawl)(lib[\w+-]+\.so[.\d]+): cannot open shared object file")]
    private static partial Regex MissingDependency();

    [GeneratedRegex(@"version `(\w+_[.\d]+)' not found")]
    private static partial Regex MissingVersion();

    public static string Text(nint utf8) => Marshal.PtrToStringUTF8(utf8) ?? "";

    /// <summary>
    /// Converts a duration to the milliseconds of a libpawl option. Null becomes 0, which selects libpawl's default. A
    /// real duration of zero therefore needs a special value, such as <c>NO_WAIT</c>, which the caller passes as
    /// <c>zero</c>.
    /// </summary>
    public static long ToMs(TimeSpan? duration, long zero = 0) =>
        duration is not { } value ? 0
        : value == Timeout.InfiniteTimeSpan ? FOREVER
        : value == TimeSpan.Zero ? zero
        : (long)Math.Ceiling(value.TotalMilliseconds);

    [LibraryImport(Library)]
    public static partial nint pawl_strerror(int result);
    [LibraryImport(Library)]
    public static partial nint pawl_result_name(int result);
    [LibraryImport(Library)]
    public static partial int pawl_result_class(int result);
    [LibraryImport(Library)]
    public static partial nint pawl_error_detail();
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_client_open(string url, in ClientOptions options, out ClientPointer client);
    [LibraryImport(Library)]
    public static partial void pawl_client_detach(nint client);
    [LibraryImport(Library)]
    public static partial int pawl_client_dispatch(ClientPointer client, long waitMs);
    [LibraryImport(Library)]
    public static partial uint pawl_client_capabilities(ClientPointer client);
    [LibraryImport(Library)]
    public static partial int pawl_client_stats(ClientPointer client, Stats* stats);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_url_redact(string url, uint flags, byte* buffer, nuint size);
    [LibraryImport(Library)]
    public static partial int pawl_client_cork(ClientPointer client, int corked);
    [LibraryImport(Library)]
    public static partial int pawl_client_wake(ClientPointer client);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_owner_new(string? label, out nint owner);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_owner_parse(string text, out nint owner);
    [LibraryImport(Library)]
    public static partial nint pawl_owner_text(nint owner);
    [LibraryImport(Library)]
    public static partial void pawl_owner_free(nint owner);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_lock_acquire_many_async(
        ClientPointer client, string[] names, nint count, in LockOptions options,
        delegate* unmanaged<nint, int, nint, void> callback, nint arg, out ulong id);
    [LibraryImport(Library)]
    public static partial int pawl_cancel(ClientPointer client, ulong id);
    [LibraryImport(Library)]
    public static partial int pawl_lock_release_async(
        LockPointer handle, delegate* unmanaged<nint, int, void> callback, nint arg);
    [LibraryImport(Library)]
    public static partial int pawl_lock_extend_async(
        LockPointer handle, long leaseMs, delegate* unmanaged<nint, int, void> callback, nint arg);
    [LibraryImport(Library)]
    public static partial void pawl_lock_free(nint handle);
    [LibraryImport(Library)]
    public static partial int pawl_lock_check(LockPointer handle);
    [LibraryImport(Library)]
    public static partial int pawl_transaction_new(ClientPointer client, out TransactionPointer transaction);
    [LibraryImport(Library)]
    public static partial int pawl_transaction_keep(TransactionPointer transaction, LockPointer handle, uint flags);
    [LibraryImport(Library)]
    public static partial int pawl_transaction_confirm(nint transaction);
    [LibraryImport(Library)]
    public static partial int pawl_transaction_end(TransactionPointer transaction);
    [LibraryImport(Library)]
    public static partial void pawl_transaction_free(nint transaction);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial nint pawl_lock_name_owner(LockPointer handle, string name);
    [LibraryImport(Library)]
    public static partial int pawl_lock_confirm_async(LockPointer handle, delegate* unmanaged<nint, int, void> callback, nint arg);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_reject(ClientPointer client, string name, long token);
    [LibraryImport(Library)]
    public static partial int pawl_lock_renewal_error(LockPointer handle);
    [LibraryImport(Library)]
    public static partial long pawl_lock_token(LockPointer handle);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial long pawl_lock_name_token(LockPointer handle, string name);
    [LibraryImport(Library)]
    public static partial int pawl_lock_hold_count(LockPointer handle);
    [LibraryImport(Library)]
    public static partial nint pawl_lock_owner(LockPointer handle);
    [LibraryImport(Library)]
    public static partial nint pawl_lock_name(LockPointer handle);
    [LibraryImport(Library)]
    public static partial long pawl_lock_lease_ms(LockPointer handle);
    [LibraryImport(Library)]
    public static partial long pawl_lock_max_hold_ms(LockPointer handle);
    [LibraryImport(Library)]
    public static partial int pawl_lock_set_short_hold(LockPointer handle, int is_short);
    [LibraryImport(Library)]
    public static partial long pawl_lock_remaining_ms(LockPointer handle);
    [LibraryImport(Library)]
    public static partial nint pawl_fence_sql(int dialect, int statement);
    [LibraryImport(Library)]
    public static partial int pawl_lock_assert_sql(LockPointer handle, Span<byte> buffer, nuint size);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_credentials_set(nint credentials, string? username, string password, long validMs);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_inspect_async(
        ClientPointer client, string name, delegate* unmanaged<nint, int, nint, void> callback, nint arg);
    [LibraryImport(Library)]
    public static partial void pawl_lock_info_free(nint info);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_list(ClientPointer client, string pattern, uint flags, nint maxKeys, out LockList* list);
    [LibraryImport(Library)]
    public static partial void pawl_lock_list_free(LockList* list);
    [LibraryImport(Library)]
    public static partial LockHolderState pawl_holder_state(LockInfo* info, OwnerInfo* holder);
    [LibraryImport(Library)]
    public static partial int pawl_diagnose(ClientPointer client, uint flags, out Report* report);
    [LibraryImport(Library)]
    public static partial void pawl_report_free(Report* report);
    [LibraryImport(Library, StringMarshalling = StringMarshalling.Utf8)]
    public static partial int pawl_force_release(ClientPointer client, string name, long token, uint flags);
}

internal sealed class ClientPointer() : SafeHandleZeroOrMinusOneIsInvalid(true)
{
    /// <summary>
    /// Set once the native client is really closed. If another thread is inside a native call, <c>Dispose</c> returns
    /// at once, and the client is closed only when that call ends.
    /// </summary>
    public ManualResetEventSlim Closed { get; } = new();

    protected override bool ReleaseHandle()
    {
        Native.pawl_client_detach(handle);
        NativeCall.ResumeAwaiters(client: null);
        Closed.Set();
        return true;
    }
}

internal sealed class LockPointer() : SafeHandleZeroOrMinusOneIsInvalid(true)
{
    protected override bool ReleaseHandle()
    {
        Native.pawl_lock_free(handle);
        return true;
    }
}

internal sealed class TransactionPointer() : SafeHandleZeroOrMinusOneIsInvalid(true)
{
    protected override bool ReleaseHandle()
    {
        Native.pawl_transaction_free(handle);
        return true;
    }
}
