"""The releases that a cluster can be upgraded from, and their binaries."""

import fcntl
import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from peers import ROOT, require

TARGET = ROOT / "target"
# A table of the dev profile in Cargo.toml, up to the next table.
DEV_PROFILE = re.compile(r"^\[profile\.dev[.\]].*?(?=^\[|\Z)", re.MULTILINE | re.DOTALL)
PROTOCOL_SERIAL = 7


@dataclass(frozen=True)
class Release:
    # In full, because git cannot fetch an abbreviation.
    commit: str
    # The newest one that it supports.
    protocol: int

    @property
    def has_serial_port(self) -> bool:
        return self.protocol >= PROTOCOL_SERIAL

    def program(self) -> Path:
        """Builds the release's binary, unless an earlier run has."""
        source = TARGET / "upgrade" / self.commit
        program = source.with_name(f"henge-{self.commit}")
        source.parent.mkdir(parents=True, exist_ok=True)

        # A run may start while `.ci/upgrade --build` is still at work in the same directory.
        with source.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not program.exists():
                fetch(self.commit)
                extract(self.commit, source)
                build(source).rename(program)
                shutil.rmtree(source)
        return program


# Oldest first.
RELEASES = {
    "0.4.0": Release("04bad0d46300c59764064158cd1b9079acb5f9c6", protocol=6),
    "0.5.0": Release("6627877ac88faea762d154f8e8835ed71f18649b", protocol=7),
    "0.6.0": Release("42ca130c7434ab06c20c1b2377b3802c9c6252bc", protocol=8),
}
*OLDER_VERSIONS, LAST_VERSION = RELEASES


def git(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)


def fetch(commit: str) -> None:
    if git("cat-file", "-e", commit).returncode == 0:
        return

    # A depth would make a complete clone shallow.
    is_shallow = git("rev-parse", "--is-shallow-repository").stdout.strip() == "true"
    depth = ["--depth=1"] if is_shallow else []
    result = git("fetch", *depth, "origin", commit)
    require(result.returncode == 0, f"cannot fetch {commit}; use a complete clone, or set HENGE_OLD: {result.stderr}")


def extract(commit: str, source: Path) -> None:
    source.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    # With the commit's timestamps, cargo could take the build of another release for a build of this one.
    subprocess.run(["tar", "--extract", "--touch"], input=archive, cwd=source, check=True)


def build(source: Path) -> Path:
    """Builds henge unoptimized, with the dependencies that `cargo test --workspace` has compiled for this tree."""
    # Cargo reuses a dependency only if its profile and its features are the same.
    manifest = source / "Cargo.toml"
    profile = DEV_PROFILE.findall((ROOT / "Cargo.toml").read_text())
    manifest.write_text("\n".join([DEV_PROFILE.sub("", manifest.read_text()), *profile]))

    # Building an example enables the features that the dev-dependencies add.
    (source / "examples").mkdir(exist_ok=True)
    (source / "examples/empty.rs").write_text("//! Does nothing.\nfn main() {}\n")

    # Only intermediate files go to the shared build directory, so target/debug/henge stays as it is.
    environment = os.environ | {
        "CARGO_BUILD_BUILD_DIR": str(TARGET),
        "CARGO_TARGET_DIR": str(source / "target"),
        "CARGO_INCREMENTAL": "0",
        "RUSTC_WORKSPACE_WRAPPER": "",
    }
    command = ["cargo", "build", "--locked", "--workspace", "--bin", "henge", "--example", "empty"]
    command += ["--config", "profile.dev.package.henge.opt-level=0"]
    subprocess.run(command, cwd=source, env=environment, check=True)
    return source / "target/debug/henge"
