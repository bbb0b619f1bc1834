"""The release that a rolling upgrade starts from, and its binary."""

import fcntl
import os
import re
import shutil
import subprocess
from pathlib import Path

from peers import ROOT, require

# Release 0.7.0. In full, because git cannot fetch an abbreviation.
COMMIT = "93b9aae0b7042cf9e5d58664b4c920238f88f390"
# The newest one that it supports.
PROTOCOL = 9

TARGET = ROOT / "target"
# A table of the dev profile in Cargo.toml, up to the next table.
DEV_PROFILE = re.compile(r"^\[profile\.dev[.\]].*?(?=^\[|\Z)", re.MULTILINE | re.DOTALL)


def program() -> Path:
    """Builds the release's binary, unless an earlier run has."""
    source = TARGET / "upgrade" / COMMIT
    binary = source.with_name(f"henge-{COMMIT}")
    source.parent.mkdir(parents=True, exist_ok=True)

    # A run may start while `.ci/upgrade --build` is still at work in the same directory.
    with source.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not binary.exists():
            fetch(COMMIT)
            extract(COMMIT, source)
            build(source).rename(binary)
            shutil.rmtree(source)
    return binary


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

    # Only intermediate files go to the shared build directory, so target/debug/henge stays as it is.
    environment = os.environ | {
        "CARGO_BUILD_BUILD_DIR": str(TARGET),
        "CARGO_TARGET_DIR": str(source / "target"),
        "CARGO_INCREMENTAL": "0",
        "RUSTC_WORKSPACE_WRAPPER": "",
    }
    command = ["cargo", "build", "--locked", "--workspace", "--bin", "henge"]
    command += ["--config", "profile.dev.package.henge.opt-level=0"]
    subprocess.run(command, cwd=source, env=environment, check=True)
    return source / "target/debug/henge"
