"""Implements ./dev docs: builds the site in both languages. A warning of MkDocs is an error."""

import logging
import os
import sys
from pathlib import Path
from subprocess import CalledProcessError

from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import MkDocsException

from references import BUILD


def main():
    os.chdir(Path(__file__).resolve().parents[2])
    logging.basicConfig(format="docs: %(message)s")
    logging.disable(logging.DEBUG)  # jieba turns it on
    BUILD.mkdir(exist_ok=True)
    for language, folder in (("en", "site"), ("zh", "site/zh")):
        os.environ["PAWL_DOCS_LANGUAGE"] = language
        try:
            build(load_config(site_dir=str(BUILD / folder)))
        except (CalledProcessError, MkDocsException) as error:
            sys.exit(f"docs: building {BUILD / folder} failed: {error}")


if __name__ == "__main__":
    main()
