"""A pytest plugin that records outcomes and selects the tests that use a database."""

import gc
import re
import subprocess
from collections.abc import Iterator

import pytest
from suite_outcomes import record


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--with-fixture", help="run only the tests that use this fixture")
    parser.addoption("--drop-after-failure", help="a table that a failed test may leave behind")


@pytest.fixture(autouse=True)
def drop_after_failure(request: pytest.FixtureRequest) -> Iterator[None]:
    """Lets the later tests that create the same table run. The failed test still counts."""
    failed = request.session.testsfailed
    yield
    table = request.config.getoption("--drop-after-failure")
    if table and request.session.testsfailed > failed:
        subprocess.run(["psql", "-Xqc", f"DROP TABLE IF EXISTS {table}"], check=True)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    if fixture := config.getoption("--with-fixture"):
        items[:] = [item for item in items if fixture in item.fixturenames]


def pytest_collection_finish() -> None:
    # psycopg's leak tests collect garbage often. This keeps pytest's own objects out of each scan.
    gc.collect()
    gc.freeze()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    # SQLAlchemy appends the server's version to the names of its classes.
    test = re.sub(r"_postgresql\+psycopg[\d_]*", "", report.nodeid)
    if not report.passed:
        crash = getattr(report.longrepr, "reprcrash", None)
        record(report.outcome, test, crash.message if crash else str(report.longrepr))
    elif report.when == "call":
        record("passed", test)


def pytest_sessionfinish(exitstatus: int) -> None:
    # Other statuses mean that the run was interrupted or never began.
    if exitstatus in (0, 1):
        record("finished", "")
