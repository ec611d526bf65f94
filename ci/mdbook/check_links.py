"""Checks every link, anchor and picture within a built book. It does not fetch links to other sites."""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors and links of one HTML file."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.add(value)


def main(folder: str) -> None:
    book = Path(folder).resolve()
    pages = {file: Page(file) for file in sorted(book.rglob("*.html"))}
    checked, broken = 0, []
    for file, page in pages.items():
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme or url.netloc:
                continue
            checked += 1
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if not (target.is_relative_to(book) and target.is_file()):
                broken.append(f"{file.relative_to(book)}: {link} is not in the book; see docs/SUMMARY.md")
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                broken.append(f"{file.relative_to(book)}: {link} names no heading")
    if broken or not checked:
        sys.exit("\n".join(broken) or f"found no links in {book}")
    print(f"checked {checked} links in {len(pages)} pages; open {book / 'index.html'}")


if __name__ == "__main__":
    main(*sys.argv[1:])
