"""Runs the tools that generate the references, and fits their output into pages of the site."""

import functools
import os
import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import unquote

from bs4 import BeautifulSoup

BUILD = Path("build-docs")
TOOLS = Path("tools/docs")


def pipe(text, *command):
    return subprocess.check_output(command, input=text, encoding="utf-8")


@functools.cache
def convert(text, source_format="gfm+east_asian_line_breaks-tex_math_dollars-emoji"):
    """Convert to the Markdown of MkDocs, whose rules for lists and fences differ from GitHub's."""
    target_format = "markdown_strict+pipe_tables+backtick_code_blocks+intraword_underscores"
    return pipe(text, "pandoc", "--wrap=none", "-f", source_format, "-t", target_format)


def manual():
    """Yield the path and text of each man page of the command."""
    for source in Path("docs/man").glob("*.scd"):
        roff = pipe(source.read_text("utf-8"), "scdoc")
        text = convert(roff.replace("\n.SH ", "\n.SS "), "man")
        text = text.replace("> ·\n>\n> ", "- ")  # the lists of older versions of scdoc
        text = re.sub(r"\*\*(pawl[\w-]*)\*\*\(1\)", r"[\1(1)](\1.1.md)", text)
        title = source.name.removesuffix(".1.scd").replace("-", " ")
        yield source.with_suffix(".md"), f"# {title}\n\n{text}"


def c():
    """Join Doxygen's pages, one for each section of the headers."""
    subprocess.run(["doxygen", TOOLS / "Doxyfile"], check=True)
    folder = BUILD / "doxygen/html"
    parts = ["# C API"]
    for name in re.findall(r'href="(group__\w+\.html)"', (folder / "topics.html").read_text()):
        page = BeautifulSoup((folder / name).read_text("utf-8"), "html.parser")
        for link in page.select("a.el"):
            if anchor := link["href"].partition("#")[2]:
                link["href"] = f"#{anchor}"
            else:
                link.unwrap()
        parts.append(f"## {page.select_one('.title').text}")
        parts += map(str, page.select(".contents > .textblock"))
        for title in page.select(".memtitle"):
            anchor = title.a.extract()["href"].removeprefix("#")
            member = title.find_next(class_="memitem")
            if not title.text.endswith("_()"):  # private by convention
                parts += [f'### <a id="{anchor}"></a>{title.text}', str(member)]
    yield Path("api/c.md"), "\n\n".join(parts)


def run_docfx():
    environment = os.environ | {
        "ArtifactsPath": str(BUILD.resolve() / "dotnet"),
        "DOTNET_CLI_TELEMETRY_OPTOUT": "1",
        "DOTNET_NOLOGO": "1",
        "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1",
        # docfx ends too soon to gain from optimizing any but its hottest methods.
        "DOTNET_TieredPGO": "0",
        "DOTNET_TC_CallCountThreshold": "2000",
        "MSBUILDDISABLENODEREUSE": "1",
        "NuGetAudit": "false",
    }
    for arguments in (
        ["tool", "restore"],
        ["restore", "--verbosity", "quiet", "../../bindings/dotnet"],
        ["docfx", "metadata", "--logLevel", "warning"],
    ):
        subprocess.run(["dotnet", *arguments], cwd=TOOLS, env=environment, check=True)


def dotnet():
    """Yield the path and text of docfx's pages, one for each namespace and type."""
    folder = BUILD / "docfx"
    stamp = folder / "toc.yml"
    inputs = [*Path("bindings/dotnet").rglob("*"), *TOOLS.glob("*.json")]
    if not stamp.exists() or any(path.stat().st_mtime > stamp.stat().st_mtime for path in inputs):
        shutil.rmtree(folder, ignore_errors=True)
        run_docfx()
    pages = {path.name: path.read_text("utf-8") for path in folder.glob("*.md")}
    page_of = {
        anchor: name for name in pages for anchor in re.findall(r'<a id="(\w+)"', pages[name])
    }

    def resolve_cref(match):
        """docfx leaves <see cref> unresolved when it writes Markdown."""
        member = unquote(match[1])
        anchor = re.sub(r"\W", "_", member)
        label = match[2] or re.split(r"[(`]", member)[0].removeprefix("Pawl.")
        if anchor not in page_of:
            return f"`{label}`"
        return f"[`{'.'.join(label.split('.')[-2:])}`]({page_of[anchor]}#{anchor})"

    for name, text in pages.items():
        text = re.sub(r'<xref href="([^"]+)"[^>]*>(.*?)</xref>', resolve_cref, text)
        text = re.sub(r"#### Inherited Members\n\n(.+\n)+", "", text)
        text = re.sub(r"(?m)^#### (.+)", r"**\1**", text)  # shortens the table of contents
        yield Path("api/dotnet", name), convert(text)


def python():
    """Yield the page that mkdocstrings fills in while MkDocs runs."""
    modules = sorted(f"pawl.{path.stem}" for path in Path("bindings/python/pawl").glob("[!_]*.py"))
    yield Path("api/python.md"), "\n\n::: ".join(["# Python API", "pawl", *modules])


@functools.cache
def pages():
    """Return the text of every generated page by its path in the site."""
    return dict([*manual(), *c(), *dotnet(), *python()])


def order(path):
    """Sort pawl's own namespaces first, and each namespace before its types."""
    is_namespace = "</a> Namespace " in pages()[path]
    namespace = path.stem if is_namespace else path.stem.rpartition(".")[0]
    return namespace.startswith("Microsoft"), namespace, path.stem
