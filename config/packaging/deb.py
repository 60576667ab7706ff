"""Builds the Debian package from the templates in debian/. Root is not needed."""

import email.utils
import gzip
import hashlib
import os
import shutil
import string
import subprocess
from pathlib import Path

from architectures import Architecture
from contents import HERE, PROGRAMS, Contents, write, write_configuration

TEMPLATES = HERE / "debian"


def missing_tools() -> list[str]:
    """Returns the required programs that are not installed."""
    return [tool for tool in ("dpkg-deb", "dpkg-shlibdeps") if not shutil.which(tool)]


def build(contents: Contents, scratch: Path) -> Path:
    """Builds the package in the scratch directory and returns its path."""
    # dpkg-shlibdeps expects the layout of a source package.
    tree = scratch / "debian/sluicemq"
    name = os.environ.get("DEBFULLNAME", "SluiceMQ maintainers")
    address = os.environ.get("DEBEMAIL", "maintainers@sluicemq.invalid")
    fields = {
        # A tilde sorts a pre-release before its release.
        "version": contents.version.replace("-", "~"),
        "architecture": contents.architecture.debian_name
        or _output(["dpkg", "--print-architecture"], scratch),
        "maintainer": f"{name} <{address}>",
        "date": email.utils.formatdate(contents.timestamp),
    }
    _write_files(contents, tree, _render("changelog", fields))
    _write_control_files(tree, {**fields, "libraries": _libraries(tree, contents.architecture)})

    path = scratch / f"sluicemq_{fields['version']}_{fields['architecture']}.deb"
    subprocess.run(
        ["dpkg-deb", "--root-owner-group", "-Zxz", "--build", tree, path],
        env={**os.environ, "SOURCE_DATE_EPOCH": str(contents.timestamp)},
        stdout=subprocess.DEVNULL,
        check=True,
    )
    return path


def _write_files(contents: Contents, tree: Path, changelog: bytes) -> None:
    """Writes the files to install, where and how Debian's policy wants them."""
    shutil.copytree(contents.prefix, tree / "usr")
    write_configuration(tree)
    share = tree / "usr/share"
    (share / "zsh/site-functions").rename(share / "zsh/vendor-completions")
    write(share / "doc/sluicemq/copyright", (TEMPLATES / "copyright").read_bytes())
    write(share / "lintian/overrides/sluicemq", (TEMPLATES / "lintian-overrides").read_bytes())
    write(share / "doc/sluicemq/changelog", changelog)
    for path in [share / "doc/sluicemq/changelog", *share.glob("man/man1/*")]:
        write(path.with_name(f"{path.name}.gz"), gzip.compress(path.read_bytes(), mtime=0))
        path.unlink()


def _write_control_files(tree: Path, fields: dict[str, str]) -> None:
    entries = sorted(tree.rglob("*"))
    files = {path.relative_to(tree): path.read_bytes() for path in entries if path.is_file()}
    conffiles = [path for path in files if path.is_relative_to("etc")]
    checksums = [
        f"{hashlib.md5(data, usedforsecurity=False).hexdigest()}  {path}\n"
        for path, data in files.items()
        if path not in conffiles
    ]
    kibibytes = sum(len(data) for data in files.values()) // 1024 + len(entries)

    control = tree / "DEBIAN"
    write(control / "conffiles", "".join(f"/{path}\n" for path in conffiles).encode())
    write(control / "md5sums", "".join(checksums).encode())
    for script in ("postinst", "prerm", "postrm"):
        write(control / script, (TEMPLATES / script).read_bytes(), 0o755)
    fields = {**fields, "installed_size": str(kibibytes)}
    write(control / "control", _render("control", fields))


def _libraries(tree: Path, architecture: Architecture) -> str:
    """Returns the packages of the shared libraries that the binaries use."""
    write(tree.parent / "control", b"Source: sluicemq\n\nPackage: sluicemq\nArchitecture: any\n")
    binaries = [str(tree / "usr/bin" / name) for name in PROGRAMS]
    command = ["dpkg-shlibdeps", "-O", *binaries]
    if architecture.is_foreign:
        host = f"DEB_HOST_ARCH={architecture.debian_name}"
        command = ["env", host, *command, f"-l{architecture.libraries}/lib"]
    packages = _output(command, tree.parent.parent).removeprefix("shlibs:Depends=")
    # The cross compiler's libraries name their architecture, which a native package does not.
    return packages.replace(f":{architecture.debian_name}", "")


def _render(template: str, fields: dict[str, str]) -> bytes:
    return string.Template((TEMPLATES / template).read_text()).substitute(fields).encode()


def _output(command: list[str], directory: Path) -> str:
    return subprocess.check_output(command, cwd=directory, text=True).strip()
