"""Lists the files that rustc reads for a target when it is not compiled for tests.

It follows `mod`, `#[path]` and the include macros without running the compiler. Conditions other
than `cfg(test)` count as true, so the list covers every platform.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

TOKEN = re.compile(
    r"""//[^\n]* | /\*.*?\*/
    | [bc]?r(?P<hashes>\#*)".*?"(?P=hashes)
    | "(?:\\.|[^"\\])*"
    | '(?:\\.[^']*|[^'\\])'
    | (?:r\#)?\w+ | \S""",
    re.VERBOSE | re.DOTALL,
)
STRING = re.compile(r'(?:r#*)?"(.*)"#*', re.DOTALL)
TEST_ONLY = re.compile(r"\[cfg\((test\)|all\(test[,)])")
INCLUDE_MACROS = {"include", "include_bytes", "include_str"}
OPENING = {"(", "[", "{"}
CLOSING = {")", "]", "}"}


def files_read(root_file: Path, package: Path) -> set[Path]:
    """Returns the modules and included files of a target, whether they exist or not."""
    return {
        Path(os.path.normpath(path)) for path in _module_files(root_file, root_file.parent, package)
    }


def _module_files(file: Path, directory: Path, package: Path) -> Iterator[Path]:
    """Yields a module's file and all that it reads. Its submodules are in `directory`."""
    yield file
    if not file.is_file():
        return
    found = (match.group() for match in TOKEN.finditer(file.read_text(encoding="utf-8")))
    tokens = [token for token in found if not token.startswith(("//", "/*"))]
    yield from _block_files(tokens, file, directory, file.parent, package)


def _block_files(
    tokens: list[str], file: Path, directory: Path, path_base: Path, package: Path
) -> Iterator[Path]:
    """Yields what a file or an inline module reads. `#[path]` is relative to `path_base`."""
    paths: list[str] = []
    at = 0
    while at < len(tokens):
        token, following = tokens[at], tokens[at + 1 : at + 3]
        if token == "#" and following[:1] == ["["]:
            attribute = tokens[at + 1 : _group_end(tokens, at + 1)]
            if TEST_ONLY.match("".join(attribute)):
                at, paths = _item_end(tokens, at), []
                continue
            paths += _path_values(attribute)
        elif token == "mod" and following[1:] == [";"]:
            for path in paths:
                yield from _module_files(path_base / path, (path_base / path).parent, package)
            if not paths:
                inner = directory / following[0].removeprefix("r#")
                nested = inner / "mod.rs"
                child = nested if nested.is_file() else inner.with_suffix(".rs")
                yield from _module_files(child, inner, package)
            paths = []
        elif token == "mod" and following[1:] == ["{"]:
            inner = path_base / paths[0] if paths else directory / following[0]
            end = _group_end(tokens, at + 2)
            yield from _block_files(tokens[at + 3 : end - 1], file, inner, inner, package)
            at, paths = end, []
            continue
        elif token in INCLUDE_MACROS and following[:1] == ["!"]:
            yield from _included(tokens[at + 2 : _group_end(tokens, at + 2)], file, package)
        at += 1


def _included(argument: list[str], file: Path, package: Path) -> Iterator[Path]:
    """Yields an include macro's file, or all candidates when a macro variable completes it."""
    path = ""
    for token in argument:
        text = _string_value(token)
        if text == "OUT_DIR":
            return
        if token == "$":
            directory = file.parent / os.path.dirname(path)
            yield from (found for found in directory.rglob("*") if found.is_file())
            return
        if text is not None:
            path += str(package) if text == "CARGO_MANIFEST_DIR" else text
    yield file.parent / path


def _path_values(attribute: list[str]) -> list[str]:
    """Returns the value of each `path = "..."` in a `path` or `cfg_attr` attribute."""
    if attribute[1] not in ("path", "cfg_attr"):
        return []
    triples = zip(attribute, attribute[1:], attribute[2:], strict=False)
    values = (_string_value(value) for key, sign, value in triples if (key, sign) == ("path", "="))
    return [value for value in values if value is not None]


def _string_value(token: str) -> str | None:
    match = STRING.fullmatch(token)
    return match.group(1) if match else None


def _group_end(tokens: list[str], start: int) -> int:
    """Returns the index after the bracket that closes the one at `start`."""
    depth = 0
    for at in range(start, len(tokens)):
        depth += (tokens[at] in OPENING) - (tokens[at] in CLOSING)
        if depth == 0:
            return at + 1
    return len(tokens)


def _item_end(tokens: list[str], start: int) -> int:
    """Returns the index after the item, field or statement that begins at `start`."""
    at = start
    while at < len(tokens) and tokens[at] not in CLOSING:
        token = tokens[at]
        at = _group_end(tokens, at) if token in OPENING else at + 1
        if token in (";", ",", "{"):
            break
    return at
