using System.Text.Json.Nodes;
using System.Text.RegularExpressions;
using Microsoft.AspNetCore.StaticFiles;

namespace Pawl.AspNetCore.Dashboard;

/// <summary>
/// Serves the dashboard's static files and translations. They are embedded in this assembly, from the same sources as
/// the standalone pawl-dashboard.
/// </summary>
internal static partial class DashboardFiles
{
    private static readonly FileExtensionContentTypeProvider ContentTypes = new();
    private static readonly Lazy<string> Catalog = new(ReadCatalog);

    public static IEnumerable<string> Names =>
        typeof(DashboardFiles).Assembly.GetManifestResourceNames().Where(name => Path.GetExtension(name) != ".po");

    /// <summary>
    /// Sends index.html. If the URL lacks the final slash that the page's relative links need, redirects to add it. The
    /// redirect is relative, because a reverse proxy may have removed a prefix from the path.
    /// </summary>
    public static Task SendPageAsync(HttpContext http)
    {
        var lastSegment = (http.Request.PathBase + http.Request.Path).ToUriComponent().Split('/')[^1];
        if (lastSegment == "")
            return SendAsync(http, "index.html");
        http.Response.Redirect($"./{lastSegment}/{http.Request.QueryString}");
        return Task.CompletedTask;
    }

    public static Task SendAsync(HttpContext http, string name) =>
        Results.Stream(Open(name), ContentTypes.Mappings[Path.GetExtension(name)]).ExecuteAsync(http);

    public static Task SendCatalogAsync(HttpContext http) => Results.Text(Catalog.Value, "application/json").ExecuteAsync(http);

    private static Stream Open(string name) => typeof(DashboardFiles).Assembly.GetManifestResourceStream(name)!;

    private static string ReadCatalog()
    {
        using var reader = new StreamReader(Open("zh_CN.po"));
        var catalog = new JsonObject();
        foreach (Match entry in CatalogEntry().Matches(reader.ReadToEnd()))
        {
            if (Join(entry.Groups["english"]) is { Length: > 0 } english)
                catalog[english] = Join(entry.Groups["chinese"]);
        }
        return catalog.ToJsonString();

        static string Join(Group lines) => Regex.Unescape(string.Concat(lines.Captures.Select(line => line.Value)));
    }

    [GeneratedRegex("""^msgid ("(?<english>.*)"\r?\n)+msgstr ("(?<chinese>.*)"\r?\n)+""", RegexOptions.Multiline)]
    private static partial Regex CatalogEntry();
}
