"""Reads a schema through an ORM, and prints a line for each object that it finds."""

import os
import sys
from collections.abc import Iterable

KINDS = ["columns", "indexes", "foreign_keys", "unique_constraints", "check_constraints"]


def show(objects: Iterable[object]) -> None:
    for found in objects:
        print(repr(found))


def with_sqlalchemy(by_table: bool) -> None:
    import sqlalchemy

    with sqlalchemy.create_engine("postgresql+psycopg://").connect() as connection:
        if by_table:
            inspector = sqlalchemy.inspect(connection)
            for name in inspector.get_table_names():
                show([inspector.get_pk_constraint(name), inspector.get_table_comment(name)])
                for kind in KINDS:
                    show(getattr(inspector, f"get_{kind}")(name))
        else:
            metadata = sqlalchemy.MetaData()
            metadata.reflect(connection)
            for table in metadata.tables.values():
                show(part.name for part in [*table.columns, *table.indexes, *table.constraints])


def with_django() -> None:
    from django.conf import settings
    from django.db import connection

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    settings.configure(DATABASES={"default": database})
    introspection = connection.introspection
    with connection.cursor() as cursor:
        for name in introspection.table_names(cursor):
            show(introspection.get_table_description(cursor, name))
            show(introspection.get_relations(cursor, name))
            show(introspection.get_constraints(cursor, name))
            show(introspection.get_sequences(cursor, name))


if sys.argv[1] == "django":
    with_django()
else:
    with_sqlalchemy(by_table=sys.argv[1] == "sqlalchemy-tables")
