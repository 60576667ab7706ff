"""Generates the configuration reference from the comments and defaults in config/broker.yaml."""

import re
from itertools import groupby

from pages import ROOT

SOURCE = ROOT / "config/broker.yaml"
PAGE = ROOT / "docs/reference/configuration-reference.md"
HEAD = """\
<!-- Generated from config/broker.yaml by `integration-tests/docs/test --regenerate`. -->

# Configuration reference

Every key with its default. [Configuration](../getting-started/configuration.md) explains the
sources, the units and which keys are reloaded. `sluicemq explain KEY` prints the same text,
with the value in effect. A key's [scope](configuration-rules.md#settings-in-a-cluster) is local
unless another is given.
"""
TABLE_HEAD = "| Key | Default | Description |\n|---|---|---|"


def _prose(comment: list[str]) -> str:
    """Joins comment lines. An indented line is an example and is set as code."""
    parts = []
    for line in comment:
        if line.startswith(" "):
            parts.append(f"<br>`{line.strip()}`")
        else:
            parts.append(re.sub(r"[\w./]*\*\.\w+", r"`\g<0>`", line))
    return " ".join(parts).replace("|", r"\|")


def _rows(section: str, body: str) -> list[str]:
    """Returns one table row per comment, with all the keys that follow that comment."""
    rows = []
    description = ""
    lines = [line.strip() for line in body.splitlines() if line.strip()]
    for is_comment, group in groupby(lines, lambda line: line.startswith("#")):
        if is_comment:
            description = _prose([line[2:] for line in group]).replace(" Scope: local.", "")
            continue
        entries = [line.split(": ", 1) for line in group]
        keys = "<br>".join(f"`{section}.{key}`" for key, _ in entries)
        defaults = "<br>".join(f"`{default}`" for _, default in entries)
        rows.append(f"| {keys} | {defaults} | {description} |")
    return rows


def generate() -> str:
    """Returns the text of the reference page."""
    parts = [HEAD]
    sections = re.findall(r"^((?:#.*\n)*)(\w+):\n((?: .*\n|\n)+)", SOURCE.read_text(), re.MULTILINE)
    for comment, section, body in sections:
        parts.append(f"## {section}\n")
        if comment:
            parts.append(_prose([line[2:] for line in comment.splitlines()]) + "\n")
        parts.append("\n".join([TABLE_HEAD, *_rows(section, body)]) + "\n")
    return "\n".join(parts)
