using System.Text;
using Microsoft.Extensions.Logging;

namespace Pawl;

/// <summary>Escapes messages, so that a lock name from a web client cannot forge a log line or control a terminal.</summary>
internal static class Printable
{
    /// <summary>
    /// Writes each UTF-8 byte of a control character as \xNN, as libpawl does. Backslashes stay as they are, so a text
    /// that is already escaped does not change.
    /// </summary>
    public static string Escape(string text) => string.IsNullOrEmpty(text) || !text.Any(IsControl)
        ? text
        : string.Concat(text.Select(c => IsControl(c) ? EscapeBytes(c) : c.ToString()));

    /// <summary>Wraps a logger to escape the text of each entry. The structured fields keep their exact values.</summary>
    public static ILogger WithEscaping(this ILogger logger) => new EscapingLogger(logger);

    // The same characters as in libpawl's pawli_utf8_is_control(), which includes line separators and direction marks.
    private static bool IsControl(char c) => char.IsControl(c)
        || c is '\u200e' or '\u200f' or (>= '\u2028' and <= '\u202e') or (>= '\u2066' and <= '\u2069') or '\ufeff';

    private static string EscapeBytes(char c) => string.Concat(Encoding.UTF8.GetBytes([c]).Select(each => $@"\x{each:x2}"));

    private sealed class EscapingLogger(ILogger inner) : ILogger
    {
        public IDisposable? BeginScope<T>(T state) where T : notnull => inner.BeginScope(state);

        public bool IsEnabled(LogLevel level) => inner.IsEnabled(level);

        public void Log<T>(LogLevel level, EventId id, T state, Exception? error, Func<T, Exception?, string> format) =>
            inner.Log(level, id, state, error, (fields, cause) => Escape(format(fields, cause)));
    }
}
