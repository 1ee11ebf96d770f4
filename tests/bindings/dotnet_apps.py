"""Finds the examples of the documentation, and runs and calls ASP.NET Core applications."""

import contextlib
import re
import subprocess
from pathlib import Path

import dotnet_sdk
from cases import SOURCE
from stores.base import Member, free_port, is_listening

GUIDE = "docs/bindings/dotnet.md"
PACKAGE_README = "bindings/dotnet/README.md"
PAGES = (GUIDE, "docs/bindings/dotnet-reference.md", "docs/jobs.md", PACKAGE_README)


def code_blocks(language, *patterns):
    """The code blocks of the English pages that match the glob patterns."""
    return [
        code
        for pattern in patterns
        for page in Path(SOURCE).glob(pattern)
        if ".zh-CN" not in page.suffixes
        for code in re.findall(rf"```{language}\n(.*?)```", page.read_text("utf-8"), re.S)
    ]


def documented(text, *patterns):
    """The one C# example that contains the text."""
    [code] = (code for code in code_blocks("csharp", *(patterns or PAGES)) if text in code)
    return code


def replace_once(text, old, new):
    assert text.count(old) == 1, old
    return text.replace(old, new)


def application_files(examples: list[str]) -> dict[str, str]:
    """Put the examples together as the guide tells its reader to. The first one is Program.cs."""
    program, *others = examples
    services, endpoints, files = "", "", {}
    for code in others:
        if code.startswith("builder."):
            services += code
        elif code.startswith("app."):
            endpoints += code
        else:
            services += "".join(re.findall(r"// In Program.cs: (.*\n)", code))
            files[re.findall(r"class (\w+)", code)[0] + ".cs"] = code
    program = replace_once(program, "// Register the later services here.\n", services)
    return {"Program.cs": replace_once(program, "app.Run();", endpoints + "app.Run();"), **files}


def curl(port, path, *options):
    return subprocess.Popen(
        [
            "curl",
            "-s",
            "--noproxy",
            "*",
            "-w",
            "%{http_code}",
            *options,
            f"http://127.0.0.1:{port}{path}",
        ],
        stdout=subprocess.PIPE,
    )


def reply(request):
    output = request.communicate()[0].decode()
    return int(output[-3:]), output[:-3]


def statuses(requests):
    return sorted(reply(request)[0] for request in requests)


@contextlib.contextmanager
def running_app(command, store, log, **options):
    port = free_port()
    service = Member(
        [*command, "--ConnectionStrings:Redis", store.url, "--urls", f"http://127.0.0.1:{port}"],
        log,
        lambda: is_listening(port) and reply(curl(port, "/"))[0] == 404,
        dotnet_sdk.ENVIRONMENT,
        **options,
    )
    service.port = port
    try:
        yield service.start()
    finally:
        service.kill()


def n_logged(text, *services):
    return sum(service.log.read_text().count(text) for service in services)
