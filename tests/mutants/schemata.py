"""Compiles the mutants that cargo-mutants lists into one copy of the sources, which selects one at run time."""

import hashlib
import json
import os
import re
import subprocess
import sys
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / "target" / "mutants"
TREE = WORK / "tree"
MODULES = [
    *(f"src/{name}" for name in ["audit", "audit_file", "data_keys", "delivery", "fs/lenient", "key", "keyring",
                                 "node_dir", "seal", "store", "wal"]),
    *(f"src/cluster/{name}" for name in ["apply", "backup/guard", "leak", "notes", "procedure", "recovery"]),
    *(f"src/cluster/replica/{name}" for name in ["application", "backup", "duties", "leak", "procedure", "upkeep"]),
    *(f"crates/nodeseal-raft/src/{name}" for name in ["export", "guard", "import", "json", "machine", "manager",
                                                      "network_context", "survivor"]),
    *(f"crates/nodeseal-raft/src/format/{name}" for name in ["encoding", "parts", "shape"]),
    *(f"crates/nodeseal-raft/src/log/{name}" for name in ["pace", "recent", "types"]),
    *(f"crates/nodeseal-raft/src/threads/{name}" for name in ["appends", "budget", "shortages", "signals"]),
    *(f"crates/nodeseal-openraft{ten}/src/{name}" for ten in ["", "10"]
      for name in ["export", "import", "manager/node", "restore", "with_keys"]),
    "crates/nodeseal-openraft10/src/network",
    *(f"crates/nodeseal-cli/src/{name}" for name in ["cluster/backup", "cluster/keys", "cluster/owner",
                                                     "cluster/undeclared", "new_key", "spare"]),
]
PROGRAMS = ["alloc", "command", "delivery", "fork", "library", "openraft", "openraft10", "raft", "store", "wipe"]
UNIT, INTEGRATION = ["--lib"], [f"--test={name}" for name in PROGRAMS]


@dataclass
class Mutant:
    number: int
    file: str
    line: int
    change: str
    # Of the mutated function, so that a verdict survives edits elsewhere in the file.
    digest: str
    # The number of the function's first mutant.
    function: int
    # Where the function's body opens, and its mutated text. `None` if the mutant needs a build of its own.
    opens: int | None
    body: str | None
    # The text to put between two offsets of the file.
    edit: tuple[int, int, str]
    verdict: str = "untried"
    reason: str = ""


def body_opens(text, start):
    """Returns the offset of the opening brace of the first function from `start` on."""
    at, depth = re.compile(r"^[^/\n]*?\bfn \w", re.M).search(text, text.rfind("\n", 0, start) + 1).end(), 0
    while text[at] != "{" or depth:
        depth += (text[at] in "([") - (text[at] in ")]")
        at += 1
    return at


def list_mutants():
    files = [f"--file={module}{end}" for module in MODULES for end in (".rs", "/**")]
    listed = subprocess.check_output(["cargo", "mutants", "--workspace", "--list", "--json", "--no-shuffle", *files], cwd=ROOT)
    functions, seen = {}, Counter()
    for number, one in enumerate(json.loads(listed), 1):
        text = (ROOT / one["file"]).read_text()
        lines = [0, *accumulate(len(line) + 1 for line in text.split("\n"))]

        def offsets(span):
            return [lines[span[end]["line"] - 1] + span[end]["column"] - 1 for end in ("start", "end")]

        start, end = offsets(one["span"])
        line, function = one["span"]["start"]["line"], one["function"]
        first, last = offsets(function["span"]) if function else lines[line - 1 : line + 1]
        first = body_opens(text, first) if function else first
        body = f"{text[first:start]}{one['replacement']} {text[end:last]}"
        change = one["name"].split(": ", 1)[1]
        identity = (one["file"], change, "".join(text[first:last].split()))
        seen[identity] += 1
        digest = hashlib.sha256(repr((identity, seen[identity])).encode()).hexdigest()[:10]
        # A constant cannot depend on the switch, and two bodies cannot share an opaque return type.
        fits = function and first < start and not re.search(r"\bimpl\b", function["return_type"])
        yield Mutant(number, one["file"], line, change, digest, functions.setdefault((one["file"], first), number),
                     *((first, body) if fits else (None, None)), (start, end, one["replacement"]))


def write_tree(mutants, alone=None):
    """Copies the sources, with an arm for each of `mutants` or the edit of `alone`. Returns the mutant at each line."""
    arms, owners = defaultdict(lambda: defaultdict(list)), {}
    for mutant in mutants:
        arms[mutant.file][mutant.opens + 1].append(mutant)
    for file in subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, text=True).splitlines():
        if not (ROOT / file).is_file():
            continue
        data = (ROOT / file).read_bytes()
        if file == "src/lib.rs":
            head = b"#![feature(const_eval_select, core_intrinsics)]\n"
            head += b"#![allow(warnings, missing_docs, arithmetic_overflow, unconditional_panic)]\n"
            data = head + data + Path(__file__).with_name("switch.rs").read_bytes()
        elif alone and file == alone.file:
            text, (start, end, replacement) = data.decode(), alone.edit
            data = f"{text[:start]}{replacement} {text[end:]}".encode()
        elif file in arms:
            text, out, done = data.decode(), "", 0
            library = "crate" if file.startswith("src/") else "nodeseal"
            for at, group in sorted(arms[file].items()):
                out += f"{text[done:at]} match {library}::mutant::active({group[0].function}) {{\n"
                for mutant in group:
                    first = out.count("\n") + 1
                    out += f"{mutant.number} => return {mutant.body},\n"
                    owners.update({(file, line): mutant for line in range(first, out.count("\n") + 1)})
                out, done = out + "_ => {} }", at
            data = (out + text[done:]).encode()
        copy = TREE / file
        if not copy.exists() or copy.read_bytes() != data:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(data)
            copy.chmod((ROOT / file).stat().st_mode)
    return owners


def cargo(*arguments):
    env = {**os.environ, "RUSTC_BOOTSTRAP": "nodeseal", "CARGO_PROFILE_DEV_DEBUG": "0", "CARGO_INCREMENTAL": "1"}
    command = ["cargo", *arguments, "--quiet", "--locked", "--all-features", "--message-format=json"]
    done = subprocess.run([*command, "--target-dir=target"], cwd=TREE, env=env, stdout=subprocess.PIPE, text=True)
    messages = [json.loads(line) for line in done.stdout.splitlines()]
    errors = [m["message"] for m in messages if m.get("message", {}).get("level") == "error"]
    return done.returncode == 0, errors, messages


def blame(error, owners):
    for span in sorted(error["spans"], key=lambda span: not span["is_primary"]):
        while span["expansion"]:
            span = span["expansion"]["span"]
        if mutant := owners.get((span["file_name"], span["line_start"])):
            return mutant
    return None


def build(mutants):
    """Marks the mutants that do not compile as unviable, builds the others, and returns the test programs."""
    for arguments in (["check", "--lib", "--keep-going"], ["test", "--no-run", *UNIT, *INTEGRATION]):
        while True:
            owners = write_tree([mutant for mutant in mutants if mutant.verdict != "unviable"])
            built, errors, messages = cargo(*arguments)
            if built:
                break
            culprits = [mutant for error in errors if (mutant := blame(error, owners))]
            if not culprits:
                sys.exit("".join(error["rendered"] for error in errors) + "the build failed, and no mutant is to blame")
            for mutant in culprits:
                mutant.verdict = "unviable"
    return executables(messages)


def build_alone(mutant, targets):
    """Builds test programs that always have this mutant, and returns them. Returns none if it does not compile."""
    write_tree([], mutant)
    built, errors, messages = cargo("test", "--no-run", *targets)
    if not built and not errors:
        sys.exit("the build failed, and no mutant is to blame")
    return executables(messages) if built else []


def executables(messages):
    return [message["executable"] for message in messages if message.get("executable") and message["profile"]["test"]]
