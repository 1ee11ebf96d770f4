using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Metadata;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.ApiExplorer;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Mvc.ModelBinding;
using Microsoft.Extensions.DependencyInjection;

namespace Pawl.AspNetCore;

/// <summary>Lists 409 and 503 for each locked endpoint in OpenAPI, unless the endpoint describes them itself.</summary>
/// <remarks>ASP.NET Core infers the 200 only if no reply is declared, so a declaration must not simply be added.</remarks>
internal sealed class LockApiDescription(IServiceProvider services) : IApiDescriptionProvider
{
    private const string ContentType = "application/problem+json";
    private static readonly int[] Statuses = [StatusCodes.Status409Conflict, StatusCodes.Status503ServiceUnavailable];

    public int Order => 0;

    /// <summary>For a minimal API endpoint, after all of its conventions.</summary>
    public static void AddReplies(IList<object> metadata)
    {
        // For a handler that returns a string, .NET 8 adds a reply without a type, which its API explorer then drops.
        var replies = metadata.OfType<IProducesResponseTypeMetadata>().ToList();
        var declared = replies.Where(reply => reply.Type is not null).Select(reply => reply.StatusCode)
            .Concat(metadata.OfType<IApiResponseMetadataProvider>().Select(reply => reply.StatusCode)).ToList();
        if (declared.Count == 0)
        {
            metadata.Add(replies.Count == 0
                ? new ProducesResponseTypeMetadata(StatusCodes.Status200OK, typeof(void))
                : new ProducesResponseTypeMetadata(StatusCodes.Status200OK, typeof(string), ["text/plain"]));
        }
        foreach (var status in Statuses.Except(declared))
            metadata.Add(new ProducesResponseTypeMetadata(status, typeof(ProblemDetails), [ContentType]));
    }

    public void OnProvidersExecuting(ApiDescriptionProviderContext context) { }

    /// <summary>For controller actions, after their other replies have been inferred.</summary>
    public void OnProvidersExecuted(ApiDescriptionProviderContext context)
    {
        foreach (var api in context.Results)
        {
            if (api.ActionDescriptor is not ControllerActionDescriptor action
                || !action.FilterDescriptors.Any(descriptor => descriptor.Filter is LockActionFilter))
            {
                continue;
            }
            var replies = api.SupportedResponseTypes;
            if (replies.Count == 0)
                replies.Add(new() { StatusCode = StatusCodes.Status200OK });
            foreach (var status in Statuses.Except(replies.Select(reply => reply.StatusCode)).ToList())
            {
                replies.Add(new()
                {
                    StatusCode = status,
                    Type = typeof(ProblemDetails),
                    ModelMetadata = services.GetRequiredService<IModelMetadataProvider>().GetMetadataForType(typeof(ProblemDetails)),
                    ApiResponseFormats = [new() { MediaType = ContentType }],
                });
            }
        }
    }
}
