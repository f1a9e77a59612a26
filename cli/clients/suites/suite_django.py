"""Settings for Django's own test suite."""

import os

# libpq's variables supply the host, port and user.
DATABASES = {
    alias: {"ENGINE": "django.db.backends.postgresql", "NAME": f"django_{alias}"}
    for alias in ("default", "other")
}
SECRET_KEY = os.urandom(16).hex()
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
TEST_RUNNER = "suite_django_runner.Runner"
