"""A Django test runner that records outcomes."""

import unittest

from django.test.runner import DiscoverRunner
from suite_outcomes import record


class Result(unittest.TextTestResult):
    """Records only the tests that may query a database."""

    def addSuccess(self, test: unittest.TestCase) -> None:
        super().addSuccess(test)
        if getattr(test, "databases", None):
            record("passed", test.id())

    def stopTestRun(self) -> None:
        for test, trace in self.errors + self.failures:
            causes = [line for line in trace.splitlines() if "Error: " in line]
            # A subtest counts as its test.
            record("failed", getattr(test, "test_case", test).id(), causes[-1] if causes else "")
        for test, reason in self.skipped:
            record("skipped", test.id(), reason)
        record("finished", "")


class Runner(DiscoverRunner):
    def get_resultclass(self) -> type[Result]:
        return Result
