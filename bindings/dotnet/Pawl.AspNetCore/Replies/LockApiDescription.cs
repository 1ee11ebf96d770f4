using Microsoft.AspNetCore.Http.Metadata;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.ApiExplorer;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Mvc.ModelBinding;

namespace Pawl.AspNetCore.Replies;

/// <summary>Lists 409 and 503 for each locked endpoint in OpenAPI, unless the endpoint describes them itself.</summary>
/// <remarks>
/// ASP.NET Core infers the 200 response only for an endpoint that declares no response. Simply declaring 409 and 503
/// would therefore remove the 200 from the document.
/// </remarks>
internal sealed class LockApiDescription(IServiceProvider services) : IApiDescriptionProvider
{
    private const string ContentType = "application/problem+json";
    private static readonly int[] Statuses = [StatusCodes.Status409Conflict, StatusCodes.Status503ServiceUnavailable];

    public int Order => 0;

    /// <summary>
    /// Adds the 409 and 503 responses to the metadata of a minimal API endpoint. Call it after all conventions have
    /// run, so that the endpoint's own declarations are known.
    /// </summary>
    public static void AddReplies(IList<object> metadata)
    {
        // The API explorer drops a response without a type, and infers the 200 only if no other response is declared.
        var declared = metadata.OfType<IProducesResponseTypeMetadata>().Where(reply => reply.Type is not null).Select(reply => reply.StatusCode)
            .Concat(metadata.OfType<IApiResponseMetadataProvider>().Select(reply => reply.StatusCode)).ToList();
        if (declared.Count == 0)
            metadata.Add(new ProducesResponseTypeMetadata(StatusCodes.Status200OK, typeof(void)));
        foreach (var status in Statuses.Except(declared))
            metadata.Add(new ProducesResponseTypeMetadata(status, typeof(ProblemDetails), [ContentType]));
    }

    public void OnProvidersExecuting(ApiDescriptionProviderContext context) { }

    /// <summary>
    /// Adds the 409 and 503 responses to each controller action with a lock, after MVC has inferred its other
    /// responses.
    /// </summary>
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
