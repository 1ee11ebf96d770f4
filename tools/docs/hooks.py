"""The MkDocs hooks that select the site's pages and adapt their links.

A page has the same path in the site as in the repository. The site is built once for each
language. The Chinese one is in zh/, and has NAME.zh-CN.md in place of NAME.md if that exists.
"""

import logging
import os
import re
from pathlib import Path

from mkdocs.structure.files import File, InclusionLevel
from pygments.lexers import find_lexer_class_for_filename

import references

CHINESE = ".zh-CN.md"
IMAGES = (".png", ".svg")
# On GitHub, these links lead to the sources of a reference.
GENERATED_FROM = {
    "include/pawl.h": "api/c.md",
    "include/pawl_admin.h": "api/c.md#pawl_adminh",
}
CODE_OR_LINK = re.compile(r"(?s:(`+).+?\1)|\]\((?!\w+:)(?P<path>[^)#\s]+)(?P<anchor>#[^)\s]*)?\)")
LANGUAGE_LINK = r"\[(?:English|中文)\]\([^)]+\)"
log = logging.getLogger("mkdocs.hooks")


def is_chinese(config):
    return config.theme["language"] == "zh"


def expand_navigation(entries, translate):
    """Translate the titles, and replace each pattern with the generated pages that it matches."""
    for entry in entries:
        if isinstance(entry, dict):
            [(title, content)] = entry.items()
            if isinstance(content, list):
                content = list(expand_navigation(content, translate))
            yield {translate(title): content}
        elif "*" in entry:
            matches = [path for path in references.pages() if path.match(entry)]
            yield from map(str, sorted(matches, key=references.order))
        else:
            yield entry


def on_config(config):
    def translate(title):
        english, _, chinese = title.partition(" | ")
        return chinese if chinese and is_chinese(config) else english

    config.nav = list(expand_navigation(config.nav, translate))
    config.theme.static_templates.clear()  # the sitemap and 404.html need the address of the site


def source_page(path):
    """Show a file or folder of the repository, so that a link to it works without GitHub."""
    if path.is_dir():
        text = references.pipe("", "ls", "-p", "--hide=__pycache__", path)
    else:
        text = path.read_text("utf-8")
    lexer = find_lexer_class_for_filename(path.name)
    language = lexer.aliases[0] if lexer else "text"
    return f"---\nsearch:\n  exclude: true\n---\n# `{path}`\n\n`````{language}\n{text}\n`````\n"


def on_files(files, config):
    """Add the references, the pages of docs/, and everything that those link to."""

    def add(path, **options):
        files.append(File.generated(config, str(path), **options))

    def include(path):
        """Add a file of the repository unless the site has it. Return its path in the site."""
        if str(path) in GENERATED_FROM:
            return GENERATED_FROM[str(path)]
        if path.suffix == ".scd":
            return path.with_suffix(".md")
        if (path / "README.md").exists():
            path /= "README.md"
        path = Path(str(path).replace(CHINESE, ".md"))
        # Web hosts hide folders that start with a dot.
        name = path if path.suffix in (".md", *IMAGES) else f"source/{str(path).lstrip('.')}.md"
        if name not in included:
            included.add(name)
            if path.suffix == ".md":
                add(name, content=read_page(path))
            elif path.suffix in IMAGES:
                add(name, content=path.read_bytes())
            else:
                add(name, content=source_page(path), inclusion=InclusionLevel.NOT_IN_NAV)
        return name

    def read_page(page):
        def adapt_link(match):
            if not match["path"]:
                return match[0]
            target = Path(os.path.normpath(page.parent / match["path"]))
            if not target.exists() or not target.resolve().is_relative_to(Path.cwd()):
                log.warning("%s: the target of the link %s does not exist", page, match["path"])
                return match[0]
            anchor = translate_anchor(target, match["anchor"], config) if match["anchor"] else ""
            return f"]({os.path.relpath(include(target), page.parent)}{anchor})"

        text = localized(page, config).read_text("utf-8")
        # The switch in the header replaces the links between translations.
        text = re.sub(rf" ?[(（]{LANGUAGE_LINK}[)）]|^{LANGUAGE_LINK}( · |$)", "", text, flags=re.M)
        return references.convert(CODE_OR_LINK.sub(adapt_link, text))

    included = set()
    for path, text in references.pages().items():
        add(path, content=text)
    for path in [*Path().glob("*.md"), *Path("docs").rglob("*.md")]:
        include(path)


def localized(page, config):
    """Return the version of a page that this language's site shows."""
    english = Path(str(page).replace(CHINESE, ".md"))
    chinese = english.with_suffix(CHINESE)
    return chinese if is_chinese(config) and chinese.exists() else english


def translate_anchor(page, anchor, config):
    """Return the same heading's anchor in the localized page. Translations keep the headings."""

    def anchors(path):
        html = references.pipe(path.read_text("utf-8"), "pandoc", "-f", "gfm")
        return [f"#{name}" for name in re.findall(r'<h\d\s+id="([^"]+)"', html)]

    shown = localized(page, config)
    if shown == page:
        return anchor
    return dict(zip(anchors(page), anchors(shown))).get(anchor, anchor)


def on_page_content(html, page, config, files):
    """Link the pages that comments name, and mark a page that has no translation."""
    if Path(page.file.src_uri) in references.pages():
        for name in set(re.findall(r"docs/[\w/-]+\.md", html)):
            if target := files.get_file_from_path(name):
                link = f'<a href="{target.url_relative_to(page.file)}">{name}</a>'
                html = html.replace(name, link)
            else:
                log.warning("%s: a comment names %s, which does not exist", page.url, name)
    if is_chinese(config) and not Path(page.file.src_uri).with_suffix(CHINESE).exists():
        return html.replace("</h1>", "</h1><p data-search-exclude>本页只有英文版。</p>", 1)
    return html


def on_post_page(output, page, config):
    """Make the language switch lead to the same page."""
    root = "../" * (page.url.count("/") + is_chinese(config))
    # The theme would take these links for roots of sites, and request a sitemap below each.
    output = re.sub(r'<link rel="alternate"[^>]*>', "", output)
    return re.sub(r'href="#same-page-in/([^"]*)"', rf'href="{root}\g<1>{page.url}"', output)
