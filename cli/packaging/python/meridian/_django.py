"""The fixtures that `meridian_django = true` overrides."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from django.core.management import call_command
from django.db import DEFAULT_DB_ALIAS, connections
from pytest_django import DjangoDbBlocker

from meridian import Database, Error
from meridian.pytest_plugin import Bind, Migrate

# The prefixes of libpq's options that select or authenticate another server.
_SERVER_OPTIONS = ("host", "port", "dbname", "user", "pass", "service", "ssl", "channel_binding")
_ROLLBACK_FIXTURES = {"db", "transactional_db", "live_server"}
_FRESH_FIXTURES = {"meridian_db", "meridian_cluster"}


def _settings_for(database: Database) -> dict[str, dict[str, Any]]:
    """Returns the settings that connect each alias to a database."""
    settings = {}
    for connection in connections.all():
        alias, old = connection.alias, connection.settings_dict
        if connection.vendor != "postgresql":
            raise Error(f"the database {alias!r} needs the ENGINE django.db.backends.postgresql")
        # Any other alias would lead a test to the project's real database.
        if DEFAULT_DB_ALIAS not in (alias, old["TEST"]["MIRROR"]):
            raise Error(f"meridian_django supports 'default' and its test mirrors, not {alias!r}")
        options = {k: v for k, v in old["OPTIONS"].items() if not k.startswith(_SERVER_OPTIONS)}
        settings[alias] = {
            "NAME": database.name,
            "HOST": database.host,
            "PORT": database.port,
            "USER": database.user,
            "PASSWORD": "",
            "OPTIONS": {**options, "sslmode": "disable"},
        }
    return settings


def _reconnect(settings: dict[str, dict[str, Any]]) -> None:
    for connection in connections.all():
        connection.close()
        if connection.settings_dict["OPTIONS"].get("pool"):
            connection.close_pool()
        # The connections of other threads share this dictionary.
        connection.settings_dict.update(settings[connection.alias])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    fixtures = set(getattr(item, "fixturenames", ()))
    is_shared = item.get_closest_marker("django_db") or fixtures & _ROLLBACK_FIXTURES
    if is_shared and (fresh := fixtures & _FRESH_FIXTURES):
        raise Error(f"{fresh.pop()} replaces pytest-django's database mark and fixtures: use one")


@pytest.fixture(scope="session")
def _meridian_bind(django_test_environment: None, django_db_blocker: DjangoDbBlocker) -> Bind:
    @contextmanager
    def bind(database: Database) -> Iterator[None]:
        before = {alias: dict(connections[alias].settings_dict) for alias in connections}
        with django_db_blocker.unblock():
            _reconnect(_settings_for(database))
            try:
                yield
            finally:
                _reconnect(before)

    return bind


@pytest.fixture(scope="session")
def meridian_migrate(meridian_migrate: Migrate) -> Migrate:
    """Applies Django's migrations, and then the files in `meridian_migrations`."""

    def migrate(database: Database) -> None:
        call_command("migrate", interactive=False, run_syncdb=True, verbosity=0)
        call_command("createcachetable", verbosity=0)
        meridian_migrate(database)

    return migrate


@pytest.fixture(scope="session")
def django_db_modify_db_settings(meridian_template: Database) -> None:
    """Makes pytest-django's shared database a copy of the template."""
    _reconnect(_settings_for(meridian_template))
    test = connections[DEFAULT_DB_ALIAS].settings_dict["TEST"]
    test.update(NAME="test_django", TEMPLATE=meridian_template.name)
