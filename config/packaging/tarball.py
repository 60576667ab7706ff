"""Builds the release tarball, which is laid out for /usr/local."""

import gzip
import platform
import shutil
import tarfile
from pathlib import Path

from contents import ROOT, UNIT, Contents, write, write_configuration


def build(contents: Contents, scratch: Path) -> Path:
    """Builds the tarball in the scratch directory and returns its path."""
    name = f"sluicemq-{contents.version}-{platform.system().lower()}-{contents.architecture.name}"
    tree = scratch / name
    shutil.copytree(contents.prefix, tree)
    write_configuration(tree)
    write(tree / "share/doc/sluicemq/LICENSE", (ROOT / "LICENSE").read_bytes())
    unit = (tree / UNIT).read_bytes()
    write(tree / UNIT, unit.replace(b"/usr/bin/sluice", b"/usr/local/bin/sluice"))

    def normalize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = "root"
        entry.mtime = contents.timestamp
        return entry

    path = scratch / f"{name}.tar.gz"
    with (
        gzip.GzipFile(path, "wb", compresslevel=6, mtime=contents.timestamp) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        archive.add(tree, arcname=name, filter=normalize)
    return path
