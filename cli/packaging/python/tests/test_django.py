import pytest

POSTGRESQL = {"ENGINE": "django.db.backends.postgresql", "NAME": "real", "HOST": "/nonexistent"}
MIRROR = {**POSTGRESQL, "TEST": {"MIRROR": "default"}, "OPTIONS": {"service": "missing"}}
TEST = """
import pytest
from django.db import connections

{mark}
def test_all_aliases_lead_to_the_copy(meridian_db):
    for connection in connections.all():
        with connection.cursor() as cursor:
            cursor.execute("SELECT current_database()")
            assert cursor.fetchone() == (meridian_db.name,)
"""


@pytest.mark.parametrize(
    ("other", "mark", "expected"),
    [
        (MIRROR, "", "* 1 passed *"),
        (MIRROR, "@pytest.mark.django_db", "E *meridian_db replaces pytest-django's*"),
        (POSTGRESQL, "", "E *test mirrors, not 'other'"),
        ({"ENGINE": "django.db.backends.dummy"}, "", "E *'other' needs the ENGINE*"),
    ],
    ids=["mirror", "refused-mark", "refused-alias", "refused-engine"],
)
def test_no_alias_reaches_the_real_database(pytester, other, mark, expected):
    pytester.makeini("[pytest]\nDJANGO_SETTINGS_MODULE = settings\nmeridian_django = true")
    databases = {"default": POSTGRESQL, "other": other}
    pytester.makepyfile(settings=f"DATABASES = {databases}", test_it=TEST.format(mark=mark))
    pytester.runpytest_subprocess().stdout.fnmatch_lines([expected])
