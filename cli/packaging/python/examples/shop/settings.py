"""The settings of a small Django project whose tests run on Meridian."""

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "orders"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
# The plugin replaces the name and the address.
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "HOST": "/nonexistent"}
}
