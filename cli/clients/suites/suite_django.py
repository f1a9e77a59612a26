"""Settings for Django's own test suite, with a runner that records outcomes."""

import os
import unittest
from typing import Any

from suite_outcomes import record

# libpq's variables supply the host, port and user.
DATABASES = {
    alias: {"ENGINE": "django.db.backends.postgresql", "NAME": f"django_{alias}"}
    for alias in ("default", "other")
}
SECRET_KEY = os.urandom(16).hex()
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
TEST_RUNNER = "suite_django.create_runner"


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


def create_runner(**options: Any) -> Any:
    # Django's runner cannot be imported while the settings load.
    from django.test.runner import DiscoverRunner

    runner: Any = DiscoverRunner(**options)
    runner.get_resultclass = lambda: Result
    return runner
