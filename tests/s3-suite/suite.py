"""Runs ceph/s3-tests against one node, and fails if a test of passing.txt does not pass."""

import argparse
import collections
import importlib
import inspect
import os
import signal
import sys
import tempfile
from pathlib import Path
from typing import NoReturn

import pytest

from node import running_node

PASSING = Path(__file__).with_name("passing.txt")
FILES = ("s3tests/functional/test_s3.py", "s3tests/functional/test_headers.py")
TEST_SECONDS_MAX = 300
# A test with one of these in its source needs another service, or waits for the shortened days of Ceph's lifecycle.
LEFT_OUT = ("aws:kms", "iam_root", "get_lc_debug_interval", "get_cloud_")


class Results:
    """A plugin of pytest that selects the tests, keeps them apart, and collects their outcomes."""

    def __init__(self) -> None:
        self.outcomes: dict[str, str] = {}

    def pytest_collection_modifyitems(self, items: list[pytest.Function]) -> None:
        items[:] = [item for item in items if not any(word in inspect.getsource(item.function) for word in LEFT_OUT)]

    def pytest_runtest_setup(self) -> None:
        # This draws a new prefix of bucket names. A locked bucket that one test leaves would fail all later ones.
        importlib.import_module("s3tests.functional").configure()
        signal.signal(signal.SIGALRM, _fail_late_test)
        signal.alarm(TEST_SECONDS_MAX)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            signal.alarm(0)
        else:
            self.outcomes[report.nodeid.partition("::")[2]] = report.outcome


def _fail_late_test(*_: object) -> NoReturn:
    raise TimeoutError(f"the test has run for {TEST_SECONDS_MAX} s")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/s3-suite/run", description=__doc__)
    parser.add_argument("--suite", type=Path, required=True, help="a checkout of ceph/s3-tests")
    parser.add_argument("--programs", type=Path, required=True, help="the folder of kvnode and kvadmin")
    parser.add_argument("--out", type=Path, help="a file for the outcome of each test")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument(
        "--only", metavar="WORDS", help="run the tests that match, as pytest's -k, and explain failures"
    )
    choice.add_argument("--defaults", action="store_true", help="only count, with default settings and plain users")
    choice.add_argument("--record", action="store_true", help="add the tests that now pass to passing.txt")
    arguments = parser.parse_args()
    if not all((arguments.suite / file).is_file() for file in FILES):
        parser.error(f"{arguments.suite} is no checkout of ceph/s3-tests: it lacks {FILES[0]}")
    if not all((arguments.programs / name).is_file() for name in ("kvnode", "kvadmin")):
        parser.error(f"{arguments.programs} lacks kvnode or kvadmin: build them first")
    return arguments


def run_tests(arguments: argparse.Namespace) -> dict[str, str]:
    options = ["-k", arguments.only, "--tb=short"] if arguments.only else ["--tb=no", "-rN"]
    files = [str(arguments.suite.resolve() / file) for file in FILES]
    results = Results()
    with (
        tempfile.TemporaryDirectory() as folder,
        running_node(arguments.programs.resolve(), Path(folder), arguments.defaults) as settings,
    ):
        # The settings of the caller's own AWS account must not change a result.
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(S3TEST_CONF=str(settings), HOME=folder, AWS_EC2_METADATA_DISABLED="true")
        status = pytest.main(["-q", "-p", "no:cacheprovider", "--disable-warnings", *options, *files], [results])
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        sys.exit(f"pytest did not run the tests: {status!r}")
    return results.outcomes


def main() -> None:
    arguments = parse_arguments()
    outcomes = run_tests(arguments)
    if arguments.out:
        arguments.out.write_text("".join(f"{name}\t{outcome}\n" for name, outcome in outcomes.items()))
    print(", ".join(f"{count} {outcome}" for outcome, count in collections.Counter(outcomes.values()).most_common()))
    if arguments.defaults:
        return
    expected = set(PASSING.read_text().splitlines())
    passed = {name for name, outcome in outcomes.items() if outcome == "passed"}
    if arguments.record:
        PASSING.write_text("".join(f"{name}\n" for name in sorted(expected | passed)))
    for name in sorted(passed - expected):
        print(f"passes now: {name}")
    lost = sorted((expected & outcomes.keys() if arguments.only else expected) - passed)
    for name in lost:
        print(f"no longer passes: {name} ({outcomes.get(name, 'not run')})")
    if lost:
        sys.exit(f"tests that no longer pass: {len(lost)}; `--only NAME` shows why")


if __name__ == "__main__":
    main()
