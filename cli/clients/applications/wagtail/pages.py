"""Migrates the site that `wagtail start` generates, then publishes and searches pages."""

import os

import django
from django.apps import apps
from django.core.management import call_command
from django.test import Client
from website.settings import dev as settings

settings.DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
}
if "django.contrib.postgres" not in settings.INSTALLED_APPS:
    settings.INSTALLED_APPS.append("django.contrib.postgres")
settings.WAGTAILSEARCH_BACKENDS["default"]["SEARCH_CONFIG"] = "english"
settings.WAGTAIL_ENABLE_UPDATE_CHECK = False
os.environ["DJANGO_SETTINGS_MODULE"] = settings.__name__
django.setup()
call_command("migrate")

HomePage = apps.get_model("home", "HomePage")
home = HomePage.objects.get()
for number in range(10):
    title = "Baking sourdough loaves" if number < 4 else "Running in the mountains"
    page = home.add_child(instance=HomePage(title=f"{title} {number}", live=False))
    page.save_revision().publish()
call_command("update_index")

pages = HomePage.objects.live()
assert len(pages.search("bake")) == 4
assert len(pages.search("mountain runs", operator="and")) == 6
assert len(pages.autocomplete("sourd")) == 4
assert pages.search("baking 2", operator="or")[0].title == "Baking sourdough loaves 2"

client = Client()
assert client.get("/search/?query=sourdough").content.count(b"Baking sourdough") == 4
client.force_login(apps.get_model("auth", "User").objects.create_superuser("editor"))
assert b"Running in the mountains 9" in client.get(f"/admin/pages/{home.id}/").content
