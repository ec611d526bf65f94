"""An mdBook preprocessor that makes the links of the plain Markdown files work in the book.

Links are relative to their file in the repository, and some leave `docs/`:

| target | in the book |
|---|---|
| a page or picture in `docs/` | the same path; `README.md` becomes the index of its folder |
| a page elsewhere, which `SUMMARY.md` must list | below `repository/` |
| a source file | a listing in the last chapter |
| a folder | no link; the path follows the text |
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
# The first two alternatives skip code, in which brackets are not links.
LINK = re.compile(r"(?ms:^```.*?^```$)|`[^`]*`|\[(?P<text>(?:`[^`]*`|[^][`])*)\]\((?P<target>[^)\s]+)\)")


def chapters(items: list) -> Iterator[dict]:
    """The chapters that have a file, at any depth."""
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            if chapter["path"]:
                yield chapter
            yield from chapters(chapter["sub_items"])


def book_path(file: Path) -> Path:
    """The place of a file of the repository in the book."""
    if file.is_relative_to(DOCS):
        path = file.relative_to(DOCS)
    else:
        path = "repository" / file.relative_to(ROOT)
        if path.suffix != ".md":
            path = path.with_name(f"{path.name}.md")
    return path.with_name("index.md") if path.name == "README.md" else path


def rewrite_links(page: Path, content: str, sources: set[Path]) -> str:
    """Returns the content with the book's links, and adds the linked source files to `sources`."""

    def rewrite(link: re.Match[str]) -> str:
        name, separator, anchor = (link["target"] or "").partition("#")
        if not name or ":" in name:
            return link[0]
        file = (page.parent / name).resolve()
        if not file.exists():
            sys.exit(f"{page.relative_to(ROOT)} links to {name}, which does not exist")
        if file.is_dir():
            folder = str(file.relative_to(ROOT))
            return link["text"] if folder in link["text"] else f"{link['text']} (`{folder}`)"
        if file.suffix != ".md" and not file.is_relative_to(DOCS):
            sources.add(file)
        target = os.path.relpath(book_path(file), book_path(page).parent)
        return f"[{link['text']}]({target}{separator}{anchor})"

    return LINK.sub(rewrite, content)


def new_chapter(name: str, path: str, content: str, sub_items: list, number: list[int]) -> dict:
    fields = {"name": name, "path": path, "content": content, "sub_items": sub_items, "number": number}
    return {"Chapter": {**fields, "source_path": None, "parent_names": []}}


def listings(sources: set[Path], number: int) -> dict:
    """A chapter with one page for each source file."""
    index, pages = "# Source files\n\nThe manual links to these files of the repository.\n\n", []
    for position, file in enumerate(sorted(sources), start=1):
        name, path = file.relative_to(ROOT), str(book_path(file))
        code = file.read_text(encoding="utf-8")
        content = f"# {file.name}\n\n`{name}`\n\n`````{file.suffix[1:] or 'text'}\n{code}\n`````\n"
        pages.append(new_chapter(file.name, path, content, [], [number, position]))
        index += f"- [`{name}`]({path})\n"
    return new_chapter("Source files", "source-files.md", index, pages, [number])


def main() -> None:
    # mdBook first asks whether its renderer is supported, and takes the exit status 0 as yes.
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin.buffer)
    sources: set[Path] = set()
    for chapter in chapters(book["items"]):
        page = (DOCS / chapter["path"]).resolve()
        chapter["content"] = rewrite_links(page, chapter["content"], sources)
        chapter["path"] = str(book_path(page))
    book["items"].append(listings(sources, len(book["items"])))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
