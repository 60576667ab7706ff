"""Lists the third-party code of a release, in the format CycloneDX."""

import json
import subprocess
import tomllib

from architectures import Architecture
from contents import HERE, ROOT


def render(version: str, architecture: Architecture) -> str:
    """Returns the bill of materials of both programs as JSON."""
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(crate["name"], crate["version"]): crate.get("checksum") for crate in locked}
    crates = subprocess.check_output([HERE / "linked-crates", architecture.rust_target], text=True)
    components = []
    for line in crates.splitlines():
        name, own_version, licence = line.split(" ", 2)
        component = _library("cargo", name, own_version, licence)
        component["hashes"] = [{"alg": "SHA-256", "content": checksums[name, own_version]}]
        components.append(component)
    components.append(_library("npm", "uplot", _uplot_version(), "MIT"))
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {"type": "application", "name": "sluicemq", "version": version}},
        "components": components,
    }
    return json.dumps(document, indent=2) + "\n"


def _library(registry: str, name: str, version: str, licence: str) -> dict[str, object]:
    return {
        "type": "library",
        "name": name,
        "version": version,
        "purl": f"pkg:{registry}/{name}@{version.replace('+', '%2B')}",
        # Old manifests write a choice of licences with a slash.
        "licenses": [{"expression": licence.replace("/", " OR ")}],
    }


def _uplot_version() -> str:
    """Reads the version from the file's header, where it stands as `(v1.2.3)`."""
    source = (ROOT / "crates/management/ui/vendor/uplot/uPlot.esm.js").read_text()
    return source.partition("(v")[2].partition(")")[0]
