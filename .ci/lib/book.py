"""Builds the site in DIR/book, and checks its links: `book.py DIR`.

Pages link to each other and to source files by their paths in the repository. mdBook wants all of them below one
directory, so they are copied to DIR/src, with their links adjusted.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

REPOSITORY = Path(__file__).resolve().parents[2]
DOCS = REPOSITORY / "docs"
SUMMARY = DOCS / "site/SUMMARY.md"
LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>[^)#:\s]+)(?P<heading>#[^)]*)?\)")
PICTURE_LINK = re.compile(r"\[(!\[[^\]]*\]\([^)]*\))\]\([^)]*\)")


def place(file: Path) -> Path:
    """Where a file of the repository is among the site's sources."""
    if file == SUMMARY:
        return Path(file.name)
    if file.name == "README.md":
        file = file.with_name("index.md")
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    # Browsers would download a source file instead of showing it.
    suffix = "" if file.suffix == ".md" else ".txt"
    return Path("repository", f"{file.relative_to(REPOSITORY)}{suffix}")


def write(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def copy_page(page: Path, sources: Path) -> None:
    """Copies a page, and the files other than pages that it links to."""

    def adjust(link: re.Match[str]) -> str:
        target = (page.parent / link["path"]).resolve()
        if target.is_dir():
            return link["text"]
        if target.is_file() and target.suffix != ".md":
            write(sources / place(target), target.read_bytes())
        return f"[{link['text']}]({os.path.relpath(place(target), place(page).parent)}{link['heading'] or ''})"

    parts = page.read_text(encoding="utf-8").split("```")
    # On the site, a click on a picture enlarges it.
    parts[::2] = [LINK.sub(adjust, PICTURE_LINK.sub(r"\1", prose)) for prose in parts[::2]]
    write(sources / place(page), "```".join(parts).encode())


class Built(HTMLParser):
    """The anchors and links of a built page."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if value and name == "id")
        self.links.update(value for name, value in attrs if value and name in ("href", "src"))


def broken_links(site: Path) -> Iterator[str]:
    pages = {file: Built(file) for file in site.rglob("*.html") if file.name != "404.html"}
    for file, page in pages.items():
        for link in map(urlsplit, page.links):
            if link.scheme:
                continue
            target = (file.parent / unquote(link.path)).resolve() if link.path else file
            if not target.is_file() or (target in pages and unquote(link.fragment) not in pages[target].anchors):
                yield f"{file.relative_to(site)} has a broken link: {link.geturl()}"


def main(directory: Path) -> None:
    listed = LINK.finditer(SUMMARY.read_text(encoding="utf-8"))
    pages = {SUMMARY, *((SUMMARY.parent / link["path"]).resolve() for link in listed)}
    for page in pages:
        copy_page(page, directory / "src")
    shutil.copytree(DOCS / "images", directory / "src/images", dirs_exist_ok=True)
    shutil.copytree(SUMMARY.parent, directory, dirs_exist_ok=True)
    subprocess.run(["mdbook", "build", directory], check=True)

    problems = [f"{page} is not listed in {SUMMARY}" for page in set(DOCS.rglob("*.md")) - pages]
    problems += broken_links(directory / "book")
    if problems:
        sys.exit("\n".join(sorted(problems)))


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
