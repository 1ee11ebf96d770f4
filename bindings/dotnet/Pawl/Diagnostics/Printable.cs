using System.Buffers;
using System.Text;
using System.Text.Unicode;
using Microsoft.Extensions.Logging;

namespace Pawl.Diagnostics;

/// <summary>Escapes messages, so that a lock name from a web client cannot forge a log line or control a terminal.</summary>
internal static class Printable
{
    /// <summary>
    /// Writes each UTF-8 byte of an unprintable character as \xNN, as libpawl does. Backslashes stay as they are, so a
    /// text that is already escaped does not change.
    /// </summary>
    public static string Escape(string text) => string.IsNullOrEmpty(text) || !text.EnumerateRunes().Any(IsUnprintable)
        ? text
        : string.Concat(text.EnumerateRunes().Select(rune => IsUnprintable(rune) ? EscapeBytes(Encoding.UTF8.GetBytes($"{rune}")) : $"{rune}"));

    /// <summary>Escapes a lock name as <c>pawl ls</c> does. Unless backslashes are doubled, two names can look alike.</summary>
    public static string EscapeName(ReadOnlySpan<byte> name, bool doubleBackslashes = true)
    {
        var text = new StringBuilder(name.Length);
        for (int size; !name.IsEmpty; name = name[size..])
        {
            var isValid = Rune.DecodeFromUtf8(name, out var rune, out size) == OperationStatus.Done;
            text.Append(rune.Value switch
            {
                '\n' => @"\n",
                '\t' => @"\t",
                '\\' when doubleBackslashes => @"\\",
                _ => isValid && !IsUnprintable(rune) ? rune.ToString() : EscapeBytes(name[..size].ToArray()),
            });
        }
        return text.ToString();
    }

    /// <summary>Returns whether the bytes are UTF-8 without unprintable characters.</summary>
    public static bool IsPrintable(byte[] bytes) => Utf8.IsValid(bytes) && !Encoding.UTF8.GetString(bytes).EnumerateRunes().Any(IsUnprintable);

    /// <summary>Wraps a logger to escape the text of each entry. The structured fields keep their exact values.</summary>
    public static ILogger WithEscaping(this ILogger logger) => new EscapingLogger(logger);

    // The same characters as in libpawl's pawli_utf8_is_unprintable(). A test of the two dashboards compares them.
    private static bool IsUnprintable(Rune rune) => rune.Value is < 0x20 or (>= 0x7f and <= 0xa0) or 0xad or 0x34f or 0x61c
        or 0x115f or 0x1160 or 0x1680 or 0x17b4 or 0x17b5 or (>= 0x180b and <= 0x180f) or (>= 0x2000 and <= 0x200b) or 0x200e
        or 0x200f or (>= 0x2028 and <= 0x202f) or (>= 0x205f and <= 0x206f) or 0x3164 or 0xfeff or 0xffa0
        or (>= 0xfff0 and <= 0xfff8) or (>= 0x1bca0 and <= 0x1bca3) or (>= 0x1d173 and <= 0x1d17a) or (>= 0xe0000 and <= 0xe0fff);

    private static string EscapeBytes(byte[] bytes) => string.Concat(bytes.Select(each => $@"\x{each:x2}"));

    private sealed class EscapingLogger(ILogger inner) : ILogger
    {
        public IDisposable? BeginScope<T>(T state) where T : notnull => inner.BeginScope(state);

        public bool IsEnabled(LogLevel level) => inner.IsEnabled(level);

        public void Log<T>(LogLevel level, EventId id, T state, Exception? error, Func<T, Exception?, string> format) =>
            inner.Log(level, id, state, error, (fields, cause) => Escape(format(fields, cause)));
    }
}
