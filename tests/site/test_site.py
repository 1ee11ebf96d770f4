"""Checks the site that ./dev docs has built."""

import ast
import functools
import http.server
import re
import threading
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest

from browser import chromium
from cases import SOURCE

pytestmark = pytest.mark.timeout(900)  # .ci/run runs these beside the other tests

SITE = Path(SOURCE, "build-docs/site")
PHONE = (375, 800)


class Page(HTMLParser):
    def __init__(self, path):
        super().__init__()
        self.anchors, self.links, self.texts = {""}, set(), []
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag, attributes):
        for name, value in attributes:
            if name == "id":
                self.anchors.add(value)
            elif name in ("href", "src", "srcset", "data", "poster"):
                self.links.add((tag, value))

    def handle_data(self, data):
        self.texts.append(data)


read_page = functools.cache(Page)


def letters(text):
    """Reduce a text to what formatting does not change."""
    return re.sub(r"[\W_]", "", text).lower()


def missing_from(pattern, texts):
    assert texts
    shown = letters("".join(text for path in SITE.glob(pattern) for text in read_page(path).texts))
    return [text for text in texts if letters(text) not in shown]


def find_in_sources(files, pattern):
    texts = (path.read_text("utf-8") for path in Path(SOURCE).glob(files))
    return [match for text in texts for match in re.findall(pattern, text)]


def test_links_resolve_and_no_page_embeds_another_host():
    """MkDocs checks only the links that are written in Markdown."""
    pages = list(SITE.rglob("*.html"))
    assert pages
    resolve = functools.cache(lambda folder, path: (folder / unquote(path)).resolve())
    for page in pages:
        for tag, link in read_page(page).links:
            url = urlsplit(link)
            if url.scheme or url.netloc:
                assert tag == "a", f"{page} loads {link}"
                continue
            target = resolve(page.parent, url.path) if url.path else page
            assert target.exists(), f"{page}: {link}"
            if url.fragment:
                assert unquote(url.fragment) in read_page(target).anchors, f"{page}: {link}"


def test_c_reference_has_every_name_and_comment():
    names = find_in_sources("include/*.h", r"\b(?:pawl|PAWL)_\w*[^\W_]\b")
    messages = find_in_sources("include/*.h", r'X\(.*"(.+)"\)')
    comments = "\n".join(find_in_sources("include/*.h", r"(?s)/\*(.*?)\*/"))
    lines = re.split(r"\n|@(?:param\S*|retval|return|note)", comments)
    names = [name for name in names if name != "PAWL_RESULT_ENUM"]  # undefined after its use
    assert not missing_from("api/c.html", names + messages + lines)


def test_dotnet_reference_has_every_public_member():
    members = find_in_sources(
        "bindings/dotnet/*/PublicAPI.*.txt", r"(?m)^(?:\w+ )*([\w.]+?)\.(\w+)(?:\.get| =|[(<]\w)"
    )
    assert members
    for owner, member in members:
        if member not in ("Deconstruct", "Equals", "PrintMembers", "EqualityContract"):  # records
            assert not missing_from(f"api/dotnet/{owner}.html", [member]), owner


def test_python_reference_has_every_public_name():
    [names] = find_in_sources("bindings/python/pawl/__init__.py", r"__all__ = (\[[^]]+\])")
    names = [*ast.literal_eval(names), "Handle.token", "django.ErrorMiddleware"]
    assert {f"pawl.{name}" for name in names} <= read_page(SITE / "api/python.html").anchors


def test_manual_has_every_line():
    lines = find_in_sources("docs/man/*.scd", r"\n(.+)")
    assert not missing_from("docs/man/*.html", lines)


@pytest.fixture(scope="module")
def url():
    """Serve the site below a path, as GitHub Pages does."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=SITE.parent)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/{SITE.name}/"
        server.shutdown()


@pytest.fixture(scope="module")
def shared_browser():
    with chromium(size=PHONE) as driver:
        driver.implicitly_wait(120)
        yield driver


@pytest.fixture
def browser(shared_browser):
    """Other hosts do not resolve here, so a request to one leaves an error in its log."""
    yield shared_browser
    assert not [line for line in shared_browser.get_log("browser") if line["level"] == "SEVERE"]


@pytest.mark.parametrize(
    "page", ["index", "zh/docs/faults", "api/c", "api/python", "api/dotnet/Pawl.ILockProvider"]
)
def test_page_fits_a_phone(browser, url, page):
    browser.get(f"{url}{page}.html")
    assert browser.execute_script("return document.body.scrollWidth") == PHONE[0]


@pytest.mark.parametrize(
    "folder, query, page",
    [("", "pawl_client_open", "api/c.html"), ("zh/", "主从切换", "zh/docs/")],
)
def test_search_finds_the_page(browser, url, folder, query, page):
    browser.get(f"{url}{folder}?q={query}")
    assert browser.find_element("css selector", f'.md-search-result a[href^="{url}{page}"]')


@pytest.mark.parametrize("term", ["看门狗", "可重入"])
def test_search_matches_a_whole_chinese_term(browser, url, term):
    browser.get(f"{url}zh/?q={term}")
    match = browser.find_element("css selector", ".md-search-result mark")
    assert match.get_attribute("textContent").strip("\u200b") == term


def test_language_switch_keeps_the_page(browser, url):
    browser.get(f"{url}docs/bindings/dotnet.html")
    for language, folder in (("zh", "zh/"), ("en", "")):
        link = browser.find_element("css selector", f"a[hreflang={language}]")
        browser.get(link.get_attribute("href"))
        assert browser.current_url == f"{url}{folder}docs/bindings/dotnet.html"
        assert browser.title.isascii() == (language == "en")
