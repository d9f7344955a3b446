"""Builds today's programs against the libraries of any commit."""

import json
import os
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent.parent
ROOT = PACKAGE.parent.parent
MANIFEST = """\
[package]
name = "behavior"
edition = "2024"

[workspace]

[lints.rust]
deprecated = "allow"

[profile.dev]
debug = false
incremental = false

# Programs spend most of their time in the simulator.
[profile.dev.package.mtaio-sim]
opt-level = 1

[dependencies]
"""

# The package's features, each with a path that the libraries need for it. Remove one once the latest baseline has its path.
FEATURES = {"batch-writer": "Cargo.toml"}


def output(*command, cwd=ROOT, **options):
    result = subprocess.run(command, cwd=cwd, stdout=subprocess.PIPE, **options)
    if result.returncode != 0:
        sys.exit(f"error: `{' '.join(map(str, command))}` failed")
    return result.stdout


def build(commit):
    """Returns the binary for a commit, or for the working tree if it is `None`. The path of a binary is returned as it is."""
    if commit and Path(commit).is_file():
        return Path(commit).resolve()

    name = output("git", "rev-parse", "--short=8", f"{commit}^{{commit}}").decode().strip() if commit else "tree"
    return build_against(unpack(name, target() / f"{name}-source") if commit else ROOT, name)


def build_against(libraries, name, incremental=False):
    """Returns the binary for the libraries in a folder. It replaces the last one of that name."""
    package = target() / name
    shutil.rmtree(package, ignore_errors=True)
    shutil.copytree(PACKAGE / "src", package / "src")
    shutil.copy(libraries / "Cargo.lock", package)
    ours = next(member for member in metadata()["packages"] if member["name"] == "mtaio-behavior")
    requirements = "".join(requirement(each, libraries) for each in ours["dependencies"])
    (package / "Cargo.toml").write_text(MANIFEST + requirements + features(libraries))

    # One target directory for all commits, so that third-party crates are built once.
    environment = os.environ | ({"CARGO_INCREMENTAL": "1"} if incremental else {})
    output("cargo", "build", "--quiet", "--target-dir", target() / "build", cwd=package, env=environment)
    return shutil.copy(target() / "build" / "debug" / "behavior", package)


@cache
def metadata():
    return json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))


def target():
    return Path(metadata()["target_directory"]) / "behavior"


def unpack(commit, folder):
    if not (folder / "Cargo.lock").exists():
        partial = folder.with_suffix(".partial")
        partial.mkdir(parents=True, exist_ok=True)
        output("tar", "-x", cwd=partial, input=output("git", "archive", commit))
        shutil.rmtree(folder, ignore_errors=True)
        partial.rename(folder)
    return folder


def features(libraries):
    """The manifest's features. Those that the libraries in a folder support are on by default."""
    supported = [name for name, path in FEATURES.items() if (libraries / path).exists()]
    return f"\n[features]\ndefault = {json.dumps(supported)}\n" + "".join(f"{name} = []\n" for name in FEATURES)


def requirement(dependency, libraries):
    """A dependency's line in the manifest. Our own crates come from the folder `libraries`."""
    keys = {"default-features": dependency["uses_default_features"], "features": dependency["features"]}
    if dependency["name"] == "mtaio" and (libraries / "core").exists():
        keys["features"] = [name for name in keys["features"] if name != "full"]
    if "path" in dependency:
        keys["path"] = str(libraries / Path(dependency["path"]).relative_to(ROOT))
    else:
        keys["version"] = dependency["req"]
    return f"{dependency['name']} = {{ {', '.join(f'{key} = {json.dumps(value)}' for key, value in keys.items())} }}\n"
