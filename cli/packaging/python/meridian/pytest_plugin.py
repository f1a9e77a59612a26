"""Fixtures that give each test a database. Each pytest-xdist worker has its own server."""

import itertools
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

import pytest

import meridian
from meridian import Cluster, Database, Server
from meridian._process import isolation_level

Migrate = Callable[[Database], object]
Bind = Callable[[Database], AbstractContextManager[object]]

# The store is in memory, and holds each dropped copy until its garbage is collected.
_DEFAULT_ARGS = ["--gc-age", "30s", "--block-cache", "64MiB"]

# Flyway also separates the parts of a version with underscores, as in `V1_1__name.sql`.
_VERSION = re.compile(r"((?<=\bV)[0-9]+(?:[._][0-9]+)*|[0-9]+(?:\.[0-9]+)*)")

_copy_numbers = itertools.count(1)


def pytest_addoption(parser: pytest.Parser) -> None:
    about = "default isolation level: serializable, repeatable-read or read-committed"
    parser.getgroup("meridian").addoption("--meridian-isolation", metavar="LEVEL", help=about)
    parser.addini("meridian_isolation", about, default="serializable")
    parser.addini("meridian_migrations", "SQL files or their directories", type="paths")
    parser.addini("meridian_args", "the server's flags", type="args", default=_DEFAULT_ARGS)
    parser.addini("meridian_tcp", "use a port instead of a Unix socket", type="bool", default=False)
    parser.addini("meridian_django", "run Django on Meridian", type="bool", default=False)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "meridian(isolation): the test's default isolation level")
    try:
        _default_isolation(config)
    except ValueError as error:
        raise pytest.UsageError(str(error)) from None
    if config.getini("meridian_django"):
        if not config.pluginmanager.hasplugin("django"):
            raise pytest.UsageError("meridian_django needs the package pytest-django")
        # A later plugin's fixtures override those of this one and of pytest-django.
        config.pluginmanager.import_plugin("meridian._django")


def _default_isolation(config: pytest.Config) -> str:
    name = config.getoption("meridian_isolation") or config.getini("meridian_isolation")
    return isolation_level(name)


def _numeric_order(path: Path) -> tuple[bool, list[str | list[int]]]:
    """Sorts `V1`, `V1.1`, `V2`, `V10`, and then Flyway's repeatable migrations."""
    parts = [
        [int(number) for number in re.split(r"[._]", part)] if index % 2 else part
        for index, part in enumerate(_VERSION.split(str(path)))
    ]
    return path.name.startswith("R__"), parts


def _migration_files(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path]
    files = [
        file
        for file in path.rglob("*")
        if file.suffix.lower() == ".sql"
        and file.stem.lower().rpartition(".")[2] != "down"
        and not any(part.startswith(".") for part in file.relative_to(path).parts)
    ]
    if not files:
        raise meridian.Error(f"meridian_migrations: {path} contains no .sql file")
    return sorted(files, key=_numeric_order)


@pytest.fixture(scope="session")
def meridian_server(pytestconfig: pytest.Config) -> Iterator[Server]:
    """The in-memory server that holds the template and its copies."""
    with meridian.open(
        isolation=_default_isolation(pytestconfig),
        tcp=pytestconfig.getini("meridian_tcp"),
        allow_fault_injection=True,
        args=pytestconfig.getini("meridian_args"),
    ) as server:
        yield server


@pytest.fixture(scope="session")
def meridian_migrate(pytestconfig: pytest.Config) -> Migrate:
    """The function that prepares an empty database. Override it to call a migration tool."""

    def migrate(database: Database) -> None:
        for path in pytestconfig.getini("meridian_migrations"):
            for file in _migration_files(path):
                database.execute_file(file)

    return migrate


@pytest.fixture(scope="session")
def _meridian_bind() -> Bind:
    """Points a framework's connections at a database for the duration of a block."""
    return nullcontext


@pytest.fixture(scope="session")
def meridian_template(
    meridian_server: Server, meridian_migrate: Migrate, _meridian_bind: Bind
) -> Database:
    """The migrated database that `meridian_db` copies."""
    template = meridian_server.database("test_template")
    meridian_server.execute(f"CREATE DATABASE {template.name}")
    with _meridian_bind(template):
        meridian_migrate(template)
    return template


@pytest.fixture
def meridian_isolation(request: pytest.FixtureRequest) -> str:
    """The test's default isolation level. Parametrize it to run a test at several levels."""

    def meridian_marker(isolation: str) -> str:
        return isolation

    if marker := request.node.get_closest_marker("meridian"):
        return meridian_marker(*marker.args, **marker.kwargs)
    return _default_isolation(request.config)


@pytest.fixture
def meridian_db(
    pytestconfig: pytest.Config,
    meridian_server: Server,
    meridian_template: Database,
    meridian_isolation: str,
    _meridian_bind: Bind,
) -> Iterator[Database]:
    """A fresh copy of the template, which is dropped after the test."""
    copy = meridian_server.database(f"test_{next(_copy_numbers)}")
    script = f"CREATE DATABASE {copy.name} TEMPLATE {meridian_template.name};"
    if (level := isolation_level(meridian_isolation)) != _default_isolation(pytestconfig):
        script += f"ALTER DATABASE {copy.name} SET default_transaction_isolation = '{level}';"
    meridian_server.execute(script)
    try:
        with _meridian_bind(copy):
            yield copy
    finally:
        meridian_server.execute(f"DROP DATABASE IF EXISTS {copy.name} WITH (FORCE)")


@pytest.fixture
def meridian_cluster(
    meridian_migrate: Migrate, meridian_isolation: str, _meridian_bind: Bind
) -> Iterator[Cluster]:
    """A new, migrated cluster of three nodes, with `kill(node)` and `restart(node)`."""
    with Cluster(isolation=meridian_isolation) as cluster, _meridian_bind(cluster.nodes[0]):
        meridian_migrate(cluster.nodes[0])
        yield cluster
