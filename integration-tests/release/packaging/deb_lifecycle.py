"""Installs, upgrades, removes and purges the Debian package in a throwaway copy of this system.

The copy is an overlay of the root file system whose changes stay in memory. The test runs in its
own mount, network and PID namespaces, so the service can use its default ports and leaves nothing
behind. systemd does not run there: the test starts the unit's command itself, and a policy-rc.d
script records what the package asks of the service manager.
"""

import fcntl
import os
import shlex
import shutil
import socket
import struct
import subprocess
import sys
from pathlib import Path

from installation import (
    SYSTEM_PATH,
    Installation,
    Skipped,
    check_help,
    check_main_job,
    publish_and_kill,
    restart_and_consume,
    run,
    running_broker,
)

UNSHARE = "unshare --mount --propagation=private --net --pid --fork --kill-child".split()
EXIT_SKIPPED = 77
INSTALL_LOCK = Path(__file__).resolve().parents[2] / ".tools/installing"
CONFIGURATION = "/etc/sluicemq/broker.yaml"
DATA = "/var/lib/sluicemq"
UNIT = "/usr/lib/systemd/system/sluicemq.service"
ENABLED_LINK = "/etc/systemd/system/multi-user.target.wants/sluicemq.service"


def check(package, scratch):
    """Runs this file in new namespaces."""
    if os.geteuid() != 0:
        raise Skipped("installing a package needs root")
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"]).returncode != 0:
        raise Skipped("this machine does not allow new namespaces")
    if os.path.exists(DATA):
        raise Skipped(f"SluiceMQ is or was installed on this machine: {DATA} exists")
    INSTALL_LOCK.parent.mkdir(exist_ok=True)
    with INSTALL_LOCK.open("w") as lock:
        # Other steps must not install packages into the overlay's lower layer meanwhile.
        fcntl.flock(lock, fcntl.LOCK_EX)
        status = subprocess.run([*UNSHARE, sys.executable, __file__, package, scratch]).returncode
    if status == EXIT_SKIPPED:
        raise Skipped("the root file system cannot be used as an overlay with dpkg in it")
    assert status == 0, "see the error above"


class System:
    """The throwaway copy. Paths are absolute paths inside it."""

    def __init__(self, scratch):
        self.scratch = scratch
        self.root = scratch / "layers/root"

    def mount(self):
        """Returns False if this machine cannot provide the overlay."""
        layers = self.root.parent
        layers.mkdir()
        run("mount", "-t", "tmpfs", "tmpfs", layers)
        for name in ("root", "upper", "work"):
            (layers / name).mkdir()
            (layers / name).chmod(0o755)
        options = f"lowerdir=/,upperdir={layers}/upper,workdir={layers}/work"
        overlay = subprocess.run(["mount", "-t", "overlay", "-o", options, "overlay", self.root])
        if overlay.returncode != 0 or not self.exists("/usr/bin/dpkg", "/var/lib/dpkg/status"):
            return False
        run("mount", "--rbind", "/dev", self.path("/dev"))
        run("mount", "-t", "proc", "proc", self.path("/proc"))
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", self.path("/run"))

        # The directory tells maintainer scripts that systemd runs. Status 101 denies the action.
        self.path("/run/systemd/system").mkdir(parents=True)
        policy = self.path("/usr/sbin/policy-rc.d")
        policy.unlink(missing_ok=True)
        policy.write_text('#!/bin/sh\necho "$@" >>/run/service-actions\nexit 101\n')
        policy.chmod(0o755)
        return True

    def path(self, path):
        return self.root / path.lstrip("/")

    def exists(self, *paths):
        return all(os.path.lexists(self.path(path)) for path in paths)

    def run(self, *command):
        environment = {"PATH": SYSTEM_PATH, "HOME": "/run", "LC_ALL": "C"}
        return run("chroot", self.root, *command, env=environment)

    def dpkg(self, *arguments):
        """Runs dpkg and returns the actions that it requested for the service."""
        log = self.path("/run/service-actions")
        log.write_text("")
        # Container images configure dpkg to leave out documentation.
        self.run("dpkg", "--no-triggers", "--path-include=*", *arguments)
        requests = (line.split() for line in log.read_text().splitlines())
        return [words[1] for words in requests if words[0] == "sluicemq.service"]

    def install(self, package):
        shutil.copy(package, self.path("/run/package.deb"))
        return self.dpkg("--install", "/run/package.deb")

    def has_package(self, name):
        return f"ii {name}" in self.run("dpkg-query", "-W", "-f=${db:Status-Abbrev}${Package}\n")

    def permissions(self, path):
        return self.run("stat", "--format=%U:%G %a", path).strip()

    def service(self):
        """Returns the installation that the installed unit describes."""
        lines = self.path(UNIT).read_text().splitlines()
        unit = dict(line.split("=", 1) for line in lines if "=" in line and line[0] != "#")
        user = f"--userspec={unit['User']}:{unit['Group']}"
        return Installation(
            broker=["chroot", user, self.root, *shlex.split(unit["ExecStart"])],
            sluicectl=["chroot", self.root, "sluicectl"],
            directory=self.scratch,
        )


def enable_loopback():
    set_interface_flags, up = 0x8914, 1  # SIOCSIFFLAGS, IFF_UP
    with socket.socket() as handle:
        fcntl.ioctl(handle, set_interface_flags, struct.pack("16sH22x", b"lo", up))


def build_package(tree):
    package = tree.with_suffix(".deb")
    run("dpkg-deb", "-Znone", "--build", tree, package)
    return package


def with_higher_version(package, scratch):
    tree = scratch / "upgrade"
    run("dpkg-deb", "--raw-extract", package, tree)
    control = tree / "DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: ", "\nVersion: 1:"))
    return build_package(tree)


def empty_rabbitmq_package(scratch):
    control = scratch / "rabbitmq/DEBIAN/control"
    control.parent.mkdir(parents=True)
    control.write_text(
        "Package: rabbitmq-server\nVersion: 1\nArchitecture: all\n"
        "Maintainer: none\nDescription: empty stand-in\n"
    )
    return build_package(scratch / "rabbitmq")


def check_installation(system, package):
    assert system.install(package) == ["start"]
    assert system.exists(ENABLED_LINK) != system.has_package("rabbitmq-server")
    assert system.permissions(DATA) == "sluicemq:sluicemq 750"
    assert system.permissions("/etc/sluicemq") == "root:sluicemq 750"
    assert system.run("dpkg", "--verify", "sluicemq") == ""
    # Files that all carry the project's name cannot collide with those of another package.
    for path in system.run("dpkg", "--listfiles", "sluicemq").splitlines():
        assert system.path(path).is_dir() or "sluice" in path, path
    check_help(wrapper=["chroot", system.root])
    check_main_job(system.service())


def check_upgrade(system, upgrade):
    publish_and_kill(system.service(), "before-upgrade")
    edited = system.path(CONFIGURATION).read_text() + "# edited by the administrator\n"
    system.path(CONFIGURATION).write_text(edited)
    was_enabled = system.exists(ENABLED_LINK)
    assert system.install(upgrade) == ["restart"]
    assert system.exists(ENABLED_LINK) == was_enabled
    assert system.path(CONFIGURATION).read_text() == edited
    restart_and_consume(system.service(), "before-upgrade")


def check_removal(system):
    assert system.dpkg("--remove", "sluicemq") == ["stop"]
    assert not system.exists("/usr/bin/sluicemq") and not system.exists(UNIT)
    assert system.exists(CONFIGURATION)
    assert system.dpkg("--purge", "sluicemq") == []
    assert not system.exists("/etc/sluicemq") and not system.exists(ENABLED_LINK)
    assert system.permissions(DATA) == "sluicemq:sluicemq 750"


def check_beside_rabbitmq(system, package, upgrade):
    if not system.has_package("rabbitmq-server"):
        system.install(empty_rabbitmq_package(system.scratch))
    for version in (package, upgrade):
        system.install(version)
        assert not system.exists(ENABLED_LINK), "the service competes for RabbitMQ's ports"
    assert system.has_package("rabbitmq-server")


def check_root_needs_no_password(system):
    with running_broker(system.service()):
        system.run("sluicectl", "delete_user", "guest")
        assert "before-purge" in system.run("sluicectl", "list", "queues")


def main(package, scratch):
    # Outside the namespaces, the mounts would change the real system.
    assert os.getpid() == 1, "run this through integration-tests/release/packaging/test"
    os.umask(0o022)
    system = System(scratch)
    if not system.mount():
        sys.exit(EXIT_SKIPPED)
    enable_loopback()
    upgrade = with_higher_version(package, scratch)

    check_installation(system, package)
    check_upgrade(system, upgrade)
    publish_and_kill(system.service(), "before-purge")
    check_removal(system)
    check_beside_rabbitmq(system, package, upgrade)
    restart_and_consume(system.service(), "before-purge")
    check_root_needs_no_password(system)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
