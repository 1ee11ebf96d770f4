using Microsoft.AspNetCore.Mvc;

namespace Shop;

/// <summary>pawl checks MVC's non-public members only in an application that has a controller.</summary>
public class StatusController : ControllerBase
{
    [HttpGet("status")]
    public IActionResult Get() => Ok();
}
