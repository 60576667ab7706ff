"""Runs the workflow's scripts. The programs that they call only record their arguments."""

import hashlib
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
LOGIN = {"IMAGE": "registry.example.com/mq", "REGISTRY_USER": "ci", "REGISTRY_PASSWORD": "s3cret"}


class Workflow(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.calls = self.directory / "calls"
        for name in ["docker", "gh", "apt-get", "rustup", "git"]:
            program = self.directory / name
            program.write_text(f'#!/bin/sh\necho "{name} $*" >>{self.calls}\ncat >/dev/null\n')
            program.chmod(0o755)
        # The scripts run in a tree whose docker/test is a stand-in too.
        self.root = self.directory / "checkout"
        shutil.copytree(ROOT / ".ci", self.root / ".ci")
        (self.root / "config").symlink_to(ROOT / "config")
        test = self.root / "docker/test"
        test.parent.mkdir()
        test.write_text(f'#!/bin/sh\necho "test $*" >>{self.calls}\nexit ${{TEST_STATUS:-0}}\n')
        test.chmod(0o755)

    def run_script(self, command, **variables):
        self.calls.write_text("")
        script, *arguments = command.split()
        ran = subprocess.run(
            [self.root / script, *arguments],
            env={
                "PATH": f"{self.directory}:{Path(sys.executable).parent}:/usr/bin:/bin",
                **variables,
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
        )
        return ran, self.calls.read_text()

    def test_the_manifest_joins_the_images_that_were_pushed(self):
        pushed = []
        for architecture in ["amd64", "arm64"]:
            ran, calls = self.run_script(f".ci/publish image v1.2.3 {architecture}", **LOGIN)
            self.assertEqual(ran.returncode, 0, ran.stderr)
            self.assertIn("docker login registry.example.com --username ci", calls)
            self.assertNotIn("s3cret", calls + ran.stdout + ran.stderr)
            pushed.append(calls.splitlines()[-1].removeprefix("docker push "))
        _, calls = self.run_script(".ci/publish manifest v1.2.3", **LOGIN)
        self.assertIn(f"--tag registry.example.com/mq:1.2.3 {' '.join(pushed)}\n", calls)

    def test_without_a_registry_the_image_is_only_built(self):
        ran, calls = self.run_script(".ci/publish image v1.2.3 amd64")
        self.assertEqual(
            (ran.returncode, calls.count("docker "), calls.count("docker build")), (0, 1, 1)
        )

    def test_nothing_is_pushed_without_a_password(self):
        ran, calls = self.run_script(
            ".ci/publish image v1.2.3 amd64", **{**LOGIN, "REGISTRY_PASSWORD": ""}
        )
        self.assertNotEqual(ran.returncode, 0)
        self.assertNotIn("push", calls)

    def test_an_image_that_fails_its_test_is_not_pushed(self) -> None:
        ran, calls = self.run_script(".ci/publish image v1.2.3 amd64", TEST_STATUS="1", **LOGIN)
        self.assertNotEqual(ran.returncode, 0)
        self.assertEqual(calls.splitlines()[-1], f"test --image {LOGIN['IMAGE']}:1.2.3-amd64")

    def test_git_accepts_the_checkout_of_another_user(self) -> None:
        (self.directory / "git").unlink()
        config = {"GIT_CONFIG_SYSTEM": str(self.directory / "gitconfig")}
        foreign = {**config, "GIT_TEST_ASSUME_DIFFERENT_OWNER": "1"}
        subprocess.run(["git", "init", "--quiet", self.root], env=config, check=True)
        self.run_script(".ci/prepare test", **foreign)
        subprocess.run(["git", "-C", self.root, "ls-files"], env=foreign, check=True)

    def test_an_image_name_with_a_tag_is_refused(self) -> None:
        ran, _ = self.run_script("config/packaging/release --image registry.example.com/mq:1")
        self.assertIn("without a tag", ran.stderr)

    def test_only_intact_files_are_published(self):
        files = self.directory / "files"
        files.mkdir()
        (files / "SHA256SUMS").write_text(f"{hashlib.sha256(b'whole').hexdigest()}  package\n")
        for content, is_published in [("damaged", False), ("whole", True)]:
            (files / "package").write_text(content)
            ran, calls = self.run_script(f".ci/publish files v1.2.3 {files}")
            self.assertEqual(
                (ran.returncode == 0, f"{files}/package" in calls), (is_published,) * 2
            )

    def test_a_tag_of_another_version_is_refused(self):
        ran, _ = self.run_script("config/packaging/release --tag v999.0.0")
        self.assertIn("the tag is v999.0.0, but Cargo.toml has", ran.stderr)

    def test_the_release_job_gets_the_cross_compiler_that_the_tests_use(self):
        _, calls = self.run_script(".ci/prepare release")
        lines = (ROOT / "integration-tests/packages.txt").read_text().splitlines()
        [tested] = [line.split()[1:] for line in lines if line.startswith("aarch64")]
        self.assertLessEqual(set(tested), set(calls.split()))


if __name__ == "__main__":
    unittest.main()
