"""Packages the Helm chart."""

import json
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from contents import ROOT, PackagingError

CHART = ROOT / "docker/kubernetes/sluicemq"
DEFAULT_IMAGE = "\n  repository: sluicemq\n"


def values_for(image: str) -> str:
    """Returns the text of values.yaml with this image, or unchanged if the name is empty."""
    values = (CHART / "values.yaml").read_text()
    if not image:
        return values
    if not re.fullmatch(r"([\w.-]+(:\d+)?/)?[a-z0-9][a-z0-9._/-]{0,254}", image):
        raise PackagingError(f"the image is {image}; give its name in lower case, without a tag")
    if DEFAULT_IMAGE not in values:
        raise PackagingError(f"{CHART / 'values.yaml'}: set image.repository to sluicemq")
    return values.replace(DEFAULT_IMAGE, f"\n  repository: {json.dumps(image)}\n")


def package(values: str, output: Path) -> None:
    """Writes the chart's archive to `output`, with `values` as its values.yaml."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copytree(CHART, directory, dirs_exist_ok=True)
        Path(directory, "values.yaml").write_text(values)
        command = ["helm", "package", directory, "--destination", str(output)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
