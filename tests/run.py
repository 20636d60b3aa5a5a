#!/usr/bin/env python3
"""Runs the Rust tests of one part of tests/parts.toml: `tests/run.py PART`.

Unlike `cargo test` with name filters, it fails if a filter matches no test or if some test belongs
to no part, and it reports how many tests the part leaves to the others.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOGS = ROOT / "target" / "test-logs"
# The suites that run `shardline`. A step names one of them, or "unit" for all other test binaries.
SUITES = ("system", "soak", "clients", "schemas")
MEMORY = Path("/dev/shm")
MEMORY_FREE_MIN = 4 << 30
SUMMARY = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed")
FINISHED = re.compile(r"^test (\S+) .*\.\.\. (ok|FAILED)")


@dataclass(frozen=True)
class Binary:
    """A compiled test target."""

    suite: str
    path: str
    package_dir: Path
    tests: tuple[str, ...]


@dataclass(frozen=True)
class Step:
    """A selection of tests, and how they are run. tests/parts.toml describes the fields."""

    suite: str
    only: list[str] = field(default_factory=list)
    skip: list[str] = field(default_factory=list)
    skipped_by: str | None = None
    env: dict[str, str] = field(default_factory=dict)
    threads_per_core: float = 2
    in_memory: bool = True
    stall_minutes: float = 45
    seeds: int = 0

    def for_each_seed(self) -> list[Step]:
        """Returns a copy of the step for each of its seeds, or else the step itself."""
        seeds = [{"SHARDLINE_SEED": str(seed)} for seed in range(1, self.seeds + 1)]
        return [replace(self, env=self.env | seed) for seed in seeds] or [self]

    def select(self, binary: Binary) -> list[str]:
        """Returns the names of the binary's tests that this step runs."""
        if binary.suite != self.suite:
            return []
        return [
            name
            for name in binary.tests
            if (not self.only or any(part in name for part in self.only))
            and not any(part in name for part in self.skip)
        ]


@dataclass
class Outcome:
    """What the steps so far have reported."""

    passed: int = 0
    failed: int = 0
    failures: list[str] = field(default_factory=list)


def read_parts() -> dict[str, list[Step]]:
    """Reads the steps of each part."""
    with (ROOT / "tests" / "parts.toml").open("rb") as file:
        parts = {
            part: [Step(**step) for step in steps] for part, steps in tomllib.load(file).items()
        }
    for step in (step for steps in parts.values() for step in steps):
        for other in parts[step.skipped_by] if step.skipped_by else []:
            if other.suite == step.suite:
                step.only.extend(other.skip)
    return parts


def build() -> list[Binary]:
    """Builds every test target, and `shardline` with them."""
    command = [os.environ.get("CARGO", "cargo"), "test", "--locked", "--workspace", "--no-run"]
    command += ["--lib", "--test=*"]
    command += ["--message-format=json-render-diagnostics"]
    # The compiler is faster if its allocator uses huge pages, and keeps them.
    env = {"MALLOC_CONF": "thp:always,metadata_thp:always,dirty_decay_ms:-1"} | dict(os.environ)
    output = subprocess.check_output(command, cwd=ROOT, env=env, text=True)
    binaries = []
    for message in map(json.loads, output.splitlines()):
        if message.get("executable") and message["profile"]["test"]:
            path, name = message["executable"], message["target"]["name"]
            listing = subprocess.check_output([path, "--list", "--format=terse"], text=True)
            tests = tuple(line.removesuffix(": test") for line in listing.splitlines())
            suite = name if name in SUITES else "unit"
            binaries.append(Binary(suite, path, Path(message["manifest_path"]).parent, tests))
    return sorted(binaries, key=lambda binary: binary.path)


def selection_errors(parts: dict[str, list[Step]], binaries: list[Binary]) -> list[str]:
    """Describes filters and steps that match nothing, and tests that no part runs."""
    errors = []
    for part, steps in parts.items():
        for step in steps:
            names = [name for it in binaries if it.suite == step.suite for name in it.tests]
            unused = [it for it in step.only + step.skip if not any(it in name for name in names)]
            errors += [f"part {part}: '{it}' matches no test of {step.suite}" for it in unused]
            if not any(step.select(binary) for binary in binaries):
                errors.append(f"part {part}: a step of {step.suite} runs no test")
    for binary in binaries:
        run = {name for steps in parts.values() for step in steps for name in step.select(binary)}
        errors += [f"no part runs {binary.suite} {it}" for it in binary.tests if it not in run]
    return errors


def data_parent(step: Step) -> Path | None:
    """Returns a memory file system for the servers' data, if the step allows one and it has room.

    The tests kill processes, never the machine, so they learn nothing from waiting for a disk.
    """
    if not step.in_memory or not MEMORY.is_dir():
        return None
    usable = not os.statvfs(MEMORY).f_flag & os.ST_NOEXEC
    return MEMORY if usable and shutil.disk_usage(MEMORY).free >= MEMORY_FREE_MIN else None


def lines_until_stall(process: subprocess.Popen[str], minutes: float) -> Iterator[str]:
    """Yields the process's output, and kills the process if it is silent for `minutes`."""
    while process.stdout:
        watchdog = threading.Timer(minutes * 60, process.kill)
        watchdog.start()
        try:
            line = process.stdout.readline()
        finally:
            watchdog.cancel()
        if not line:
            return
        yield line


def run_binary(binary: Binary, step: Step, outcome: Outcome) -> None:
    """Runs the step's tests of one binary, and adds their results to `outcome`."""
    names = step.select(binary)
    threads = max(1, round(len(os.sched_getaffinity(0)) * step.threads_per_core))
    print(f"=== {Path(binary.path).name}: {len(names)} tests {step.env or ''}", flush=True)
    data_dir = tempfile.mkdtemp(prefix="sl", dir=data_parent(step))
    env = os.environ | {
        name: os.path.expandvars(os.path.expanduser(value)) for name, value in step.env.items()
    }
    command = [binary.path, f"--test-threads={threads}", "--exact", *names]
    lines = []
    try:
        with subprocess.Popen(
            command,
            cwd=binary.package_dir,
            env=env | {"TMPDIR": data_dir},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            errors="replace",
        ) as process:
            for line in lines_until_stall(process, step.stall_minutes):
                print(line, end="", flush=True)
                lines.append(line)
    finally:
        if "SHARDLINE_KEEP" not in os.environ:
            shutil.rmtree(data_dir, ignore_errors=True)
    # The last summary is the binary's own; a test in its own namespaces prints one too.
    summaries = [match for match in map(SUMMARY.match, lines) if match]
    is_killed = process.returncode < 0
    results = {match[1]: match[2] for match in map(FINISHED.match, lines) if match}
    passed = int(summaries[-1][1]) if summaries else 0
    if is_killed:
        passed = sum(results.get(name) == "ok" for name in names)
    outcome.passed += passed
    if process.returncode != 0 or passed != len(names):
        outcome.failed += max(1, len(names) - passed)
        start = lines.index("failures:\n") if "failures:\n" in lines else 0
        outcome.failures += [f"{binary.path} exited with {process.returncode}\n"]
        outcome.failures += lines[start:][-100:]
        unfinished = [name for name in names if name not in results]
        outcome.failures += [f"did not finish: {name}\n" for name in unfinished[:threads]]


def main() -> int:
    """Runs the part that the command line names, and returns the exit code."""
    parts = read_parts()
    if len(sys.argv) != 2 or sys.argv[1] not in [*parts, "--build"]:
        print(f"usage: tests/run.py --build | PART, one of: {' '.join(parts)}", file=sys.stderr)
        return 2
    part = sys.argv[1]
    try:
        binaries = build()
    except subprocess.CalledProcessError as error:
        return error.returncode
    if errors := selection_errors(parts, binaries):
        print("tests/parts.toml is out of date:", *errors, sep="\n  ", file=sys.stderr)
        return 1
    if part == "--build":
        return 0
    # Each part has a directory of its own, so that the next part keeps the logs of a failure.
    logs = LOGS / part
    shutil.rmtree(logs, ignore_errors=True)
    os.environ["SHARDLINE_TEST_LOGS"] = str(logs)
    started, outcome, run = time.monotonic(), Outcome(), set[tuple[str, str]]()
    for step in (seeded for listed in parts[part] for seeded in listed.for_each_seed()):
        for binary in filter(step.select, binaries):
            run_binary(binary, step, outcome)
            run |= {(binary.path, name) for name in step.select(binary)}
    if outcome.failed:
        print("=== what failed\n", *outcome.failures, f"=== server logs are in {logs}", sep="")
    skipped = sum(len(binary.tests) for binary in binaries) - len(run)
    print(f"=== {time.monotonic() - started:.0f} s; the skipped tests belong to other parts")
    print(f"{part}: {outcome.passed} passed, {outcome.failed} failed, {skipped} skipped")
    return 1 if outcome.failed else 0


if __name__ == "__main__":
    sys.exit(main())
