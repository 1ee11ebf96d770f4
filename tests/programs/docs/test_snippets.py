"""Checks the Markdown files: examples work, links resolve, and translations match the original.

The words after a code fence select the check. Every C block needs one.
  c program       compile and link
  c program run   also run it, with a Redis URL as the argument
  c unit          compile only
  sh redis        run each redis-cli command, on one server per page
  sh pawl         run with PAWL_URL set; a comment "# => TEXT" names a line of the output
"""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest

import stores
from cases import BUILD, SOURCE, WERROR, await_true
from stores.base import find_program

FLAGS = ["-std=c11", "-Wall", "-Wextra", "-Wpedantic", "-Wshadow", "-Wconversion", WERROR]
BLOCK = re.compile(r"^```([^\n]*)\n(.*?)^```$", re.M | re.S)
HEADING = re.compile(r"^(#+) +(.+)$", re.M)
LINK = re.compile(r"\]\(([^)\s]+)\)")
COMMENTS = {
    **dict.fromkeys(["c", "csharp", "java", "json", "jsonc"], r"//.*|/\*[\s\S]*?\*/"),
    **dict.fromkeys(["lua", "sql"], r"--.*"),
    "xml": r"<!--[\s\S]*?-->",
}


def find_pages():
    for folder, subfolders, names in os.walk(SOURCE):
        subfolders[:] = [
            name
            for name in subfolders
            if name not in ("node_modules", "subprojects") and not name.startswith((".", "build"))
        ]
        yield from (
            os.path.relpath(os.path.join(folder, name), SOURCE)
            for name in names
            if name.endswith(".md")
        )


PAGES = sorted(find_pages())
TRANSLATIONS = [page for page in PAGES if page.endswith(".zh-CN.md")]
ORIGINALS = [page for page in PAGES if page not in TRANSLATIONS]


def read(page):
    return Path(SOURCE, page).read_text("utf-8")


def blocks(page, *tags):
    """(tags, code) for each code block whose fence starts with the given tags."""
    return [
        (fence.split(), code)
        for fence, code in BLOCK.findall(read(page))
        if tuple(fence.split()[: len(tags)]) == tags
    ]


def without_comments(language, code):
    """The lines that a translation must not change. Expected output ("# => TEXT") is kept."""
    comment = COMMENTS.get(language, r"#(?! => ).*")
    code = re.sub(rf'("(?:\\.|[^"\\\n])*")|(?<!\S)(?:{comment})', r"\1", code)
    return [line.rstrip() for line in code.splitlines() if line.strip()]


def prose(page):
    return BLOCK.sub("", read(page))


def anchors(page):
    """The anchors that GitHub generates for the page's headings."""
    titles = (
        re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", title).strip().lower()
        for _, title in HEADING.findall(prose(page))
    )
    return {re.sub(r"[^\w\- ]", "", title).replace(" ", "-") for title in titles}


@pytest.mark.parametrize(
    "tags, code",
    [
        pytest.param(*block, id=f"{page}-{number}")
        for page in ORIGINALS
        for number, block in enumerate(blocks(page, "c"), 1)
    ],
)
def test_c_example(tags, code, redis, tmp_path):
    assert "program" in tags or "unit" in tags
    source, output = tmp_path / "example.c", tmp_path / "example"
    source.write_text(code, "utf-8")
    command = [
        *shlex.split(os.environ.get("CC", "cc")),
        *FLAGS,
        f"-I{SOURCE}/include",
        "-iquote",
        f"{SOURCE}/src",
        source,
        "-o",
        output,
    ]
    if "program" in tags:
        command += [f"-L{BUILD}/src", f"-Wl,-rpath,{BUILD}/src", "-lpawl", "-pthread"]
    else:
        command.append("-c")
    subprocess.run(command, check=True)
    if "run" in tags:
        subprocess.run([output, redis.url], check=True, timeout=60)


@pytest.mark.redis7  # for redis-cli -e
@pytest.mark.parametrize("page", [page for page in ORIGINALS if blocks(page, "sh", "redis")])
def test_redis_cli_examples(page, redis):
    lines = [line for _, code in blocks(page, "sh", "redis") for line in code.splitlines()]
    for program, *args in filter(None, (shlex.split(line, comments=True) for line in lines)):
        assert program == "redis-cli"
        subprocess.run(
            [find_program(program, "valkey-cli"), "-e", "-s", redis.socket, *args], check=True
        )


@pytest.mark.parametrize(
    "code",
    [
        pytest.param(code, id=f"{page}-{number}")
        for page in ORIGINALS
        for number, (_, code) in enumerate(blocks(page, "sh", "pawl"), 1)
    ],
)
def test_shell_example(code, redis, tmp_path):
    env = {
        "PATH": f"{BUILD}/bin:{os.environ['PATH']}",
        "PAWL_URL": redis.url,
        "HOME": str(tmp_path),
    }
    script = code.replace("redis://localhost", shlex.quote(redis.url))
    output = subprocess.check_output(["sh", "-ec", script], env=env, text=True)
    assert set(re.findall(r"# => (.+)", code)) <= set(output.splitlines())


@pytest.mark.parametrize(
    "code",
    [
        *(
            code
            for name in ("acquire", "hold")
            for _, code in blocks(f"docs/man/pawl-{name}.1.scd")
        ),
        *re.findall(r"flock.*\| `(pawl .*)`", read("docs/migration.md")),
    ],
)
def test_script_releases_its_lock_and_can_run_again(code, redis, tmp_path):
    script = code.replace("NAME", "nightly").replace("-- cmd", "-- true")
    env = {"PATH": f"{BUILD}/bin:{os.environ['PATH']}", "PAWL_URL": redis.url}
    for _ in range(2):
        subprocess.run(["sh", "-ec", script], env={**env, "HOME": str(tmp_path)}, check=True)
        # pawl hold releases just after the script has exited. An expiry would take 30 s.
        await_true(lambda: not redis("EXISTS", "nightly"), "the release", 25)


@pytest.mark.slow
def test_lease_of_the_acquire_example_is_allowed_on_postgresql(tmp_path: Path) -> None:
    (_, script), *_ = blocks("docs/man/pawl-acquire.1.scd")
    with stores.create("postgresql") as store:
        env = {"PATH": f"{BUILD}/bin:{os.environ['PATH']}", "PAWL_URL": store.url}
        subprocess.run(["sh", "-ec", script], env={**env, "HOME": str(tmp_path)}, check=True)


@pytest.mark.parametrize("page", PAGES)
def test_links_resolve(page):
    for link in LINK.findall(re.sub(r"`[^`\n]*`", "", prose(page))):
        target, _, anchor = link.partition("#")
        if re.match(r"[a-z]+:", target):
            continue
        path = Path(SOURCE, page).parent / target if target else Path(SOURCE, page)
        assert path.exists(), link
        if anchor and path.suffix == ".md":
            assert anchor in anchors(path), link


@pytest.mark.parametrize(
    "language, code, expected",
    [
        ("csharp", '// a\nOpen("redis://a // b"); // "c"', ['Open("redis://a // b");']),
        ("c", "f(); /* a\n b */\n#endif", ["f();", "#endif"]),
        ("sh", "pawl --url a#b # c\n# => d", ["pawl --url a#b", "# => d"]),
    ],
)
def test_only_comments_may_be_translated(language, code, expected):
    assert without_comments(language, code) == expected


@pytest.mark.parametrize("page", TRANSLATIONS)
def test_translation_has_the_same_code_sections_and_tables(page):
    def heading_levels(name):
        return [len(level) for level, _ in HEADING.findall(prose(name))]

    def code(name):
        return [(tags, without_comments("".join(tags[:1]), text)) for tags, text in blocks(name)]

    original = page.replace(".zh-CN", "")
    assert code(page) == code(original)
    assert heading_levels(page) == heading_levels(original)
    assert read(page).count("\n|") == read(original).count("\n|")


@pytest.mark.parametrize("page", TRANSLATIONS)
def test_chinese_page_links_to_translations_and_marks_english_pages(page):
    switch = f"[English]({Path(page).name.replace('.zh-CN', '')})"
    assert switch in prose(page)
    links = re.findall(LINK.pattern + "(（英文）)?", prose(page).replace(switch, ""))
    for link, mark in links:
        target = Path(SOURCE, page).parent / link.partition("#")[0]
        if ":" in link or target.suffix not in (".md", ".scd"):
            continue
        assert not target.with_suffix(".zh-CN.md").exists(), f"{link} has a translation"
        is_english = not target.name.endswith(".zh-CN.md")
        assert bool(mark) == is_english, (
            f"{link}: （英文） must follow English pages, and no others"
        )


@pytest.mark.parametrize("page", TRANSLATIONS)
def test_chinese_page_has_chinese_comments(page):
    for tags, code in blocks(page):
        uncommented = without_comments("".join(tags[:1]), code)
        for line in code.splitlines():
            assert not line.strip() or line in uncommented or not line.isascii(), line


def test_protocol_page_has_a_section_for_each_script():
    scripts = {
        path.stem
        for path in Path(SOURCE, "src/backend/redis/protocol/lua").glob("*.lua")
        if not path.name.endswith(".inc.lua")
    }
    text = read("docs/protocol.md").split("\n## Scripts\n")[1].split("\n## ")[0]
    assert scripts == {
        name
        for title in re.findall(r"^### (.+)$", text, re.M)
        for name in title.lower().replace("-", "_").split(", ")
    }


def test_monitoring_page_links_each_alert_to_its_runbook():
    rules = read("examples/prometheus/alerts.yml")
    runbooks = re.findall(r"alert: (\w+).*?runbook: docs/(\S+)", rules, re.S)
    assert len(runbooks) == rules.count("- alert:")
    assert runbooks == re.findall(r"\[`(Pawl\w+)`\]\((.*?)\)", read("docs/monitoring.md"))
