using System.Globalization;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Options;

namespace Pawl.Configuration;

/// <summary>
/// Reads <see cref="PawlOptions"/> from a configuration section. The standard configuration binder is not used, because
/// it would ignore a misspelled key, and read the duration "5" as five days.
/// </summary>
internal static class PawlSection
{
    public const string UrlKey = "Url";

    private static readonly Dictionary<string, Action<PawlOptions, string>> Setters = new(StringComparer.OrdinalIgnoreCase)
    {
        [UrlKey] = (_, _) => { },
        [nameof(PawlOptions.Prefix)] = (options, text) => options.Prefix = text,
        [nameof(PawlOptions.Lease)] = (options, text) => options.Lease = ParseDuration(text),
        [nameof(PawlOptions.WaitTimeout)] = (options, text) => options.WaitTimeout = ParseDuration(text),
        [nameof(PawlOptions.MaxHold)] = (options, text) => options.MaxHold = ParseDuration(text),
        [nameof(PawlOptions.Grace)] = (options, text) => options.Grace = ParseDuration(text),
    };

    /// <summary>Copies the settings of the section into the options.</summary>
    /// <exception cref="OptionsValidationException">
    /// Some settings are invalid. The exception lists all of them.
    /// </exception>
    public static void Bind(IConfigurationSection section, PawlOptions options, string optionsName)
    {
        var failures = new List<string>();
        foreach (var setting in section.GetChildren())
        {
            try
            {
                if (!Setters.TryGetValue(setting.Key, out var set))
                    throw new FormatException($"unknown setting. The settings are {string.Join(", ", Setters.Keys)}.");
                if (setting.GetChildren().Any())
                    throw new FormatException("must be a string.");
                if (!string.IsNullOrEmpty(setting.Value))
                    set(options, setting.Value);
            }
            catch (Exception error) when (error is FormatException or ArgumentOutOfRangeException)
            {
                failures.Add($"{setting.Path}: {error.Message}");
            }
        }
        if (failures.Count > 0)
            throw new OptionsValidationException(optionsName, typeof(PawlOptions), failures);
    }

    private static TimeSpan ParseDuration(string text)
    {
        if (text.Equals("Infinite", StringComparison.OrdinalIgnoreCase))
            return Timeout.InfiniteTimeSpan;
        return text.AsSpan().Count(':') == 2
            && TimeSpan.TryParseExact(text, "c", CultureInfo.InvariantCulture, out var value)
            ? value
            : throw new FormatException(
                $"'{text}' is not a duration. Write \"00:00:05\", \"1.00:00:00\" for a day, or \"Infinite\".");
    }
}
