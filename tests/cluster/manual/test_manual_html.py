"""The manual as HTML: the web site of scripts/manual, and the pages that an agent serves."""

import html
import json
import re
import subprocess
from pathlib import Path
from urllib.parse import urldefrag, urljoin, urlsplit

import pytest

from lab.cluster import ROOT

pytestmark = pytest.mark.gate
SOURCES = sorted(str(page.relative_to(Path(ROOT, "docs"))) for page in Path(ROOT, "docs").rglob("*.md"))
PAGES = [re.sub(r"README$", "index", source.removesuffix(".md")) + ".html" for source in SOURCES]
REFERENCE = re.compile(r'<(a|img|link|script)\b[^>]*?\b(?:href|src)="([^"]*)"')


def faults(read, starts):
    """Follows all links. `read` returns a path's text, or None. Only a link that one clicks may name another host."""
    found, texts, waiting, seen = [], {}, [("", start) for start in starts], set(starts)
    while waiting:
        origin, target = waiting.pop()
        path, anchor = urldefrag(target)
        is_new = path not in texts
        if is_new:
            texts[path] = read(path)
        if texts[path] is None or (anchor and f'id="{anchor}"' not in texts[path]):
            found.append(f"{origin}: {target} is missing")
        if not is_new or texts[path] is None or not path.endswith(".html"):
            continue
        for tag, link in set(REFERENCE.findall(texts[path])):
            to = urljoin(path, html.unescape(link))
            if urlsplit(to).netloc or urlsplit(to).scheme:
                if tag != "a":
                    found.append(f"{path}: loads {to}")
            elif to not in seen:
                seen.add(to)
                waiting.append((path, to))
    return sorted(found)


def starts(prefix):
    return [prefix + page for page in PAGES]


def test_faults_are_found():
    site = {"/a.html": '<a href="b.html#x"><a href="b.html#y"><a href="c.html"><a href="https://example.invalid/">',
            "/b.html": '<h1 id="x"><script defer src="//example.invalid/x.js">'}
    assert faults(site.get, ["/a.html"]) == [
        "/a.html: /b.html#y is missing", "/a.html: /c.html is missing", "/b.html: loads //example.invalid/x.js"]


def test_the_site(tmp_path):
    subprocess.run([Path(ROOT, "scripts/manual"), tmp_path], check=True)

    def read(path):
        file = tmp_path / path.lstrip("/")
        file = file / "index.html" if file.is_dir() else file
        return file.read_text(errors="replace") if file.exists() else None

    assert faults(read, starts("/")) == []
    styles = "".join(file.read_text() for file in tmp_path.rglob("*.css"))
    assert styles and re.findall(r"""(?:url\(|@import )['"]?(?:\w+:)?//\S*""", styles) == []
    entries = json.loads((tmp_path / "search/search_index.json").read_text())["docs"]
    assert "8008" in next(each["text"] for each in entries if each["location"] == "secure/security.html#ports")


def test_the_site_replaces_no_other_directory(tmp_path):
    (tmp_path / "mine").touch()
    result = subprocess.run([Path(ROOT, "scripts/manual"), tmp_path], capture_output=True, text=True)
    assert result.returncode == 1 and "is not empty" in result.stderr and (tmp_path / "mine").exists()


def test_the_pages_of_an_agent(make_cluster):
    node = make_cluster(size=1).start().wait_primary()

    def read(path):
        status, text = node.rest(path)
        return text if status == 200 else None

    assert faults(read, starts("/docs/")) == []
    assert [source for source in SOURCES if not (read(f"/docs/{source}") or "").startswith("# ")] == []
    page = read("/docs/secure/security.html")
    assert "<title>Security - pgquorum</title>" in page and "<th>Port</th>" in page
    assert [node.status(path) for path in ("/docs", "/docs/", "/docs/runbooks", "/docs/runbooks/")] == [302] * 4
    for path in ("/docs/absent.html", "/docs/images/", "/docs/../docs/secure/security.html"):
        assert node.rest(path)[0] == 404
