"""Checks the files in DIRECTORY/release, and runs the packaged programs."""

import json
import shlex
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "packaging"))

from installation import (
    Installation,
    check_main_job,
    check_notices,
    publish_and_kill,
    restart_and_consume,
    run,
)

SCRATCH = Path(sys.argv[1])
RELEASE = SCRATCH / "release"
EMULATOR = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"]
# Several distributions for aarch64 have pages of 64 KiB.
LARGE_PAGES = [*EMULATOR, "-p", "65536"]


def one(pattern):
    [path] = RELEASE.glob(pattern)
    return path


def unpack_tarball(architecture):
    tarball = one(f"*-linux-{architecture}.tar.gz")
    run("tar", "-xzf", tarball, "-C", SCRATCH)
    return SCRATCH / tarball.name.removesuffix(".tar.gz")


def installed(prefix, emulator, data):
    check_notices(prefix)
    broker = [*emulator, prefix / "bin/sluicemq", "--data-dir", SCRATCH / data]
    for listener in ("amqp", "management", "metrics"):
        broker += ["--set", f"listeners.{listener}=127.0.0.1:0"]
    return Installation(broker, [*emulator, prefix / "bin/sluicectl"], SCRATCH)


def checksums_cover_every_file():
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=RELEASE).splitlines()
    assert len(checked) == len(list(RELEASE.iterdir())) - 1 == 7, checked


def the_chart_renders():
    manifests = run("helm", "template", one("*.tgz"))
    assert "kind: StatefulSet" in manifests and 'image: "registry.example.com/mq:' in manifests


def each_component_has_a_notice():
    for architecture in ["x86_64", "aarch64"]:
        components = json.loads(one(f"*-{architecture}.cdx.json").read_text())["components"]
        notices = (
            unpack_tarball(architecture) / "share/doc/sluicemq/THIRD-PARTY-NOTICES"
        ).read_text()
        crates = [own for own in components if own["purl"].startswith("pkg:cargo/")]
        assert "tokio" in [crate["name"] for crate in crates]
        for crate in crates:
            assert f"\n{crate['name']} {crate['version']} (" in notices, crate


def the_debian_package_survives_a_kill_with_large_pages():
    package = one("*_arm64.deb")
    assert "libc6 (>= " in run("dpkg-deb", "--field", package, "Depends")
    run("dpkg-deb", "--extract", package, SCRATCH / "deb")
    check_main_job(installed(SCRATCH / "deb/usr", LARGE_PAGES, "large-pages"))


def each_architecture_opens_the_data_of_the_other():
    x86 = installed(unpack_tarball("x86_64"), [], "shared")
    arm = installed(unpack_tarball("aarch64"), EMULATOR, "shared")
    for number, (writer, reader) in enumerate([(x86, arm), (arm, x86)]):
        publish_and_kill(writer, f"orders.{number}")
        restart_and_consume(reader, f"orders.{number}")


CHECKS = [
    checksums_cover_every_file,
    the_chart_renders,
    each_component_has_a_notice,
    the_debian_package_survives_a_kill_with_large_pages,
    each_architecture_opens_the_data_of_the_other,
]
for check in CHECKS:
    check()
    print(f"ok: {check.__name__.replace('_', ' ')}", flush=True)
print(f"{len(CHECKS)} passed, 0 failed")
broker = shlex.join([*EMULATOR, str(SCRATCH / "deb/usr/bin/sluicemq")])
(SCRATCH / "sluicemq").write_text(f'#!/bin/sh\nexec {broker} "$@"\n')
(SCRATCH / "sluicemq").chmod(0o755)
