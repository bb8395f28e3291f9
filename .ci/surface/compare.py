"""Compares the JSON that `rustdoc.py` wrote with the facts of the last release.

A release's file has a fact on each line, followed by its needs, with tabs between them.
"""

import argparse
import json
import re
import sys
from pathlib import Path

from facts import Crate

Facts = dict[str, set[str]]


def read(file: Path) -> Facts:
    rows = (line.split("\t") for line in file.read_text().splitlines())
    return {fact: set(needs) for fact, *needs in rows}


def present(directory: Path, released: set[str]) -> Facts:
    crates: dict[str, Crate] = {}
    for package in sorted(directory.iterdir()):
        crates[package.name] = Crate(package / "all.json", crates, released)
    for crate in crates.values():
        for path, owner, key in crate.public():
            owner.names.setdefault(key, []).append(path)
    facts: Facts = {}
    for name, crate in crates.items():
        enables = json.loads((directory / name / "features.json").read_text())
        own: Facts = {
            f"feature {name}/{a} enables {b}": set()
            for a in enables
            for b in enables[a]
        }
        without = {
            file.stem: {fact for fact, _ in Crate(file, crates, released).facts()}
            for file in (directory / name / "without").iterdir()
        }
        for fact, needs in crate.facts():
            features = {
                feature for feature, left in without.items() if fact not in left
            }
            implied = {b for a in features for b in enables.get(a, []) if b != a}
            own.setdefault(fact, set()).update(
                needs, (f"feature {f}" for f in features - implied)
            )
        facts |= own
    return facts


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/api", usage="%(prog)s [--release NAME]")
    parser.add_argument("json", type=Path)
    parser.add_argument("releases", type=Path)
    parser.add_argument("--release", metavar="NAME")
    arguments = parser.parse_args()
    releases = {
        file.stem: read(file) for file in sorted(arguments.releases.glob("*.txt"))
    }
    if not releases and not arguments.release:
        sys.exit(f"{arguments.releases} holds no release")
    definition = re.compile(
        r"(?:\w+ )*(?:struct|enum|trait|type|fn|const|static|module) (\w+(?:::\w+)+)"
    )
    matches = (definition.match(fact) for facts in releases.values() for fact in facts)
    now = present(arguments.json, {match[1] for match in matches if match})

    breaks = []
    for release, facts in releases.items():
        for fact, needs in facts.items():
            if fact not in now:
                breaks.append(f"gone since {release}: {fact}")
            elif added := now[fact] - needs:
                breaks.append(
                    f"needs more than in {release}: {fact}: {', '.join(sorted(added))}"
                )
    if breaks:
        sys.exit(
            "\n".join(
                [*breaks, "a released API may only grow: add, and deprecate the old"]
            )
        )
    # So that a new `Clone` on a key type shows in review.
    for fact in sorted(set(now).difference(*releases.values())):
        print(f"new: {fact}")
    for release, facts in releases.items():
        print(
            f"all {len(facts)} facts of the API of {release} hold; {len(now) - len(facts)} are new"
        )

    if arguments.release:
        with (arguments.releases / f"{arguments.release}.txt").open("x") as file:
            file.writelines(
                "\t".join([fact, *sorted(now[fact])]) + "\n" for fact in sorted(now)
            )
        # The new file has all their facts, as the comparison above has shown.
        for release in releases:
            (arguments.releases / f"{release}.txt").unlink()


if __name__ == "__main__":
    main()
