#!/usr/bin/env python3
"""Stands in for rustdoc under `cargo doc --all-features`, and writes a published package's JSON.

`$API_JSON/CRATE` gets `all.json`, `features.json`, and `without/FEATURE.json` for each feature and
for `*`, which stands for all of them. Cargo would build the dependencies again for each set of
features, and also if it saw RUSTC_BOOTSTRAP.
"""

import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path

JSON = [
    "-Zunstable-options",
    "--output-format=json",
    "--document-hidden-items",
    "--cap-lints=allow",
]


def enabled_by(feature: str, table: dict[str, list[str]]) -> set[str]:
    """Returns a feature and the package's other features that it turns on."""
    direct = {
        entry.split("/")[0] for entry in table.get(feature, [])
    } & table.keys() - {feature}
    return {feature}.union(*(enabled_by(other, table) for other in direct))


def document(arguments: list[str], off: set[str], to: Path) -> None:
    """Runs rustdoc with cargo's arguments, but without the features in `off`."""
    kept: list[str] = []
    for argument in arguments:
        if kept[-1:] == ["-o"] or argument in {
            f'feature="{feature}"' for feature in off
        }:
            kept.pop()
        else:
            kept.append(argument)
    command = ["rustdoc", *kept, *JSON, "-o-"]
    env = os.environ | {"RUSTC_BOOTSTRAP": "1"}
    with to.open("w") as file:
        # Cargo's jobserver is in inherited descriptors.
        subprocess.run(command, env=env, stdout=file, close_fds=False, check=True)


def main(arguments: list[str]) -> None:
    manifest = tomllib.loads(Path(os.environ["CARGO_MANIFEST_PATH"]).read_text())
    is_example = arguments[arguments.index("--crate-type") + 1] == "bin"
    if is_example or manifest["package"].get("publish") is False:
        return
    # Cargo's arguments also name the features that optional dependencies imply.
    table = {
        a.split('"')[1]: list[str]() for a in arguments if a.startswith('feature="')
    }
    table |= manifest.get("features", {})
    enables = {feature: sorted(enabled_by(feature, table)) for feature in table}
    out = Path(os.environ["API_JSON"], os.environ["CARGO_CRATE_NAME"])
    (out / "without").mkdir(parents=True)
    (out / "features.json").write_text(json.dumps(enables))
    document(arguments, set(), out / "all.json")
    for feature in table.keys() - {"default"}:
        off = {other for other in table if feature in enables[other]}
        document(arguments, off, out / "without" / f"{feature}.json")
    if table:
        document(arguments, set(table), out / "without" / "*.json")


if __name__ == "__main__":
    main(sys.argv[1:])
