#!/usr/bin/env python3
"""Generates section 3 man pages from the doc comments in a public header.

Usage: man3.py HEADER FOLDER    write one page per function, and HEADER.3 for types and constants
       man3.py --list HEADER    print the file names

Fails if a function has no doc comment or no @note about thread safety.
"""

import re
import sys
from pathlib import Path

DOCUMENTED = re.compile(r"^/\*\*\n(.*?)\n \*/\n([^;(]*?(pawl_\w+)\([^;]*\);)\n", re.S | re.M)
PROTOTYPE = re.compile(r"^(?!typedef|static)[a-z][\w ]*[ *](pawl_\w+)\(", re.M)
VERSION = re.search(
    r'#define PAWL_VERSION "(.+)"',
    (Path(__file__).parents[1] / "include/pawl.h").read_text("utf-8"),
)[1]
HEADINGS = {
    "param": "PARAMETERS",
    "param[out]": "PARAMETERS",
    "return": "RETURN VALUE",
    "retval": "RETURN VALUE",
    "note": "NOTES",
}


def escape(text):
    text = text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq")
    return re.sub(r"^\.", r"\\&.", text, flags=re.M)


def paragraphs(text):
    return "\n.PP\n".join(escape(" ".join(part.split())) for part in text.strip().split("\n\n"))


def code(text):
    return f".EX\n{escape(text.strip())}\n.EE"


def uncomment(comment):
    return re.sub(r"^[ /]\* ?", "", comment, flags=re.M)


def page(name, header, summary, synopsis, sections):
    lines = [
        f'.TH {name} 3 "" "pawl {VERSION}" "pawl"',
        ".ad l",
        ".SH NAME",
        f"{name} \\- {paragraphs(summary[0].lower() + summary[1:]).rstrip('.')}",
        ".SH SYNOPSIS",
        code(f"#include <{header}>\n\n{synopsis}"),
    ]
    for heading, body in sections.items():
        lines += [f".SH {heading}", *body]
    return "\n".join(lines) + "\n"


def function_page(name, header, comment, prototype):
    description, *tags = uncomment(comment).split("\n@")
    sections = {"DESCRIPTION": [paragraphs(description)]}
    for tag, text in (entry.split(None, 1) for entry in tags):
        body = sections.setdefault(HEADINGS[tag], [])
        if tag not in ("return", "note"):
            term, text = text.split(None, 1)
            body += [".TP", f".B {escape(term)}"]
        body.append(paragraphs(text))
    if "NOTES" not in sections:
        sys.exit(f"{name}: the doc comment needs a @note about thread safety")
    sections["SEE ALSO"] = [f".BR {header} (3)"]
    return page(name, header, description.split("\n\n")[0], prototype, sections)


def pages(path):
    """Returns the text of every page by name."""
    header = path.read_text("utf-8")
    result = {
        name: function_page(name, path.name, comment, prototype)
        for comment, prototype, name in DOCUMENTED.findall(header)
    }
    for name in PROTOTYPE.findall(header):
        if name not in result:
            sys.exit(f"{name}: the function has no doc comment")

    summary, rules = uncomment(header.split("*/")[0]).split(": ", 1)[1].split("\n\n", 1)
    definitions = header.split('extern "C" {\n#endif')[1].split("#ifdef __cplusplus")[0]
    result[path.name] = page(
        path.name,
        path.name,
        summary,
        "",
        {
            "DESCRIPTION": [paragraphs(rules)],
            "TYPES AND CONSTANTS": [
                code(re.sub(r"\n{3,}", "\n\n", DOCUMENTED.sub("", definitions)))
            ],
            "SEE ALSO": [f".BR {name} (3)," for name in result] + [".BR pawl (1)"],
        },
    )
    return result


def main():
    if sys.argv[1] == "--list":
        print("\n".join(f"{name}.3" for name in pages(Path(sys.argv[2]))))
        return
    for name, text in pages(Path(sys.argv[1])).items():
        Path(sys.argv[2], f"{name}.3").write_text(text, "utf-8")


if __name__ == "__main__":
    main()
