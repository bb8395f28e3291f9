"""Runs one test where it can do no harm: a mutant of the code that wipes a directory may follow `..`."""

import json
import os
import re
import subprocess
import tempfile
import time
from array import array
from dataclasses import dataclass

from schemata import TREE, WORK

SYSTEM = [word for path in ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc") for word in ("--ro-bind-try", path, path)]
BWRAP = ["bwrap", "--unshare-pid", "--die-with-parent", *SYSTEM, "--proc", "/proc", "--dev", "/dev", "--dir", "/mnt",
         "--perms", "1777", "--size", str(1 << 30), "--tmpfs", "/tmp", "--ro-bind", TREE, TREE, "--chdir", TREE]
ENV = {"PATH": "/usr/sbin:/usr/bin", "PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_RNG_SEED": "1"}
ENV |= {name: value for name, value in os.environ.items() if name == "NODESEAL_FULL"}


@dataclass(eq=False)
class Test:
    program: str
    name: str
    seconds: float = 0
    reached: frozenset = frozenset()

    def run(self, mutant, limit, mounts=()):
        """Returns "passed", "killed" or "timeout"."""
        # The tests of delivery need a directory that is not in memory.
        with tempfile.TemporaryDirectory(dir=WORK, ignore_cleanup_errors=True) as disk:
            command = [*BWRAP, *mounts, "--bind", disk, TREE / "target" / "tmp", "prlimit", f"--data={2 << 30}",
                       "--core=0", self.program, "--exact", "--include-ignored", self.name]
            try:
                done = subprocess.run(command, env={**ENV, "MUTANT": str(mutant)}, timeout=limit, start_new_session=True,
                                      stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            except subprocess.TimeoutExpired:
                return "timeout"
        if b"running 1 test" not in done.stdout:
            raise RuntimeError(f"{self.name} did not start in the sandbox")
        return "killed" if done.returncode else "passed"

    def measure(self, limit):
        """Runs without a mutant, and notes the duration and the functions reached."""
        with tempfile.NamedTemporaryFile() as reached:
            # Some tests drop their privileges.
            os.chmod(reached.name, 0o622)
            begun = time.monotonic()
            result = self.run(0, limit, ["--bind", reached.name, "/reached"])
            self.seconds, self.reached = time.monotonic() - begun, frozenset(array("H", reached.read()))
        return result

    def judge(self, mutant):
        """Runs with a mutant. A failure counts only if it repeats, and a timeout only if the machine is not to blame."""
        limit = 2 + 5 * self.seconds
        result = self.run(mutant, limit)
        if result == "timeout" and self.run(0, limit / 2) != "passed":
            return self.run(mutant, 10 * limit)
        return self.run(mutant, limit) if result == "killed" else result


def list_tests(program):
    # These read the sources, write files, or change the machine.
    skipped = [f"--skip={name}" for name in ("architecture::", "documents::", "make_the_", "swap_has_no_secret")]
    # Only an unstable option of the test harness lists why a test is ignored.
    command = [program, "--list", "-Zunstable-options", "--format=json", *skipped]
    listed = map(json.loads, subprocess.check_output(command, env={"RUSTC_BOOTSTRAP": "1"}).splitlines())
    tests = [one for one in listed if one["type"] == "test"]
    return [Test(program, one["name"]) for one in tests if not re.match("slow|by hand|.*dockerd", one["ignore_message"])]
