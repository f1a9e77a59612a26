import psycopg  # noqa: F401 (pytester would unload its C extension after each run)
import pytest

TESTS = """
import psycopg, pytest

leaked = []

def level(db):
    return db.execute("SHOW transaction_isolation")[0]["transaction_isolation"]

@pytest.mark.parametrize("meridian_isolation", ["serializable", "read committed"])
def test_fresh(meridian_db, meridian_isolation):
    assert level(meridian_db) == meridian_isolation
    assert meridian_db.execute("INSERT INTO t (m) VALUES ('ok') RETURNING id") == [{"id": 2}]
    leaked.append(psycopg.connect(meridian_db.url))
    assert leaked[-1].execute("UPDATE t SET m = NULL").rowcount == 2

@pytest.mark.meridian(isolation="REPEATABLE READ")
def test_marker(meridian_db):
    assert level(meridian_db) == "repeatable read"

def test_faults(meridian_db):
    assert level(meridian_db) == "read committed"
    with pytest.raises(psycopg.errors.SerializationFailure):
        with psycopg.connect(meridian_db.url, options="-cinject_faults=retry=1") as connection:
            connection.execute("DELETE FROM t")

def test_dropped(meridian_server):
    assert meridian_server.execute("SELECT 1 FROM pg_database WHERE datname ~ '^test_[0-9]'") == []
    for connection in leaked:
        connection.close()
"""


def test_each_test_gets_a_migrated_copy(pytester):
    pytester.makeini("[pytest]\nmeridian_migrations = sql\nmeridian_isolation = read-committed")
    directory = pytester.mkdir("sql")
    for name, text in {
        "2.up.sql": "\ufeffCREATE TYPE mood AS ENUM ('ok');\r\nCREATE TABLE t (id serial, m mood)",
        "2.down.sql": "DROP TABLE t",
        "._2.up.sql": "\0",
        "10_markdown.SQL": "INSERT INTO t (m) VALUES ('ok')",
    }.items():
        (directory / name).write_bytes(text.encode())
    pytester.makepyfile(TESTS)
    pytester.runpytest().assert_outcomes(passed=5)


@pytest.mark.parametrize(
    "names",
    [
        "V1__a.sql V1.1__b.sql V1_2__c.sql V1.2.1__d.sql V1.10__e.sql V2__f.sql R__view.sql",
        "1.sql 1.1.sql 2_a.sql 2.1_b.sql 3/up.sql 3.1/up.sql 10_c.sql",
        "2024_01_31_a.sql 2024_02_01_b.sql",
    ],
)
def test_migrations_run_in_the_order_of_their_versions(pytester, names):
    pytester.makeini("[pytest]\nmeridian_migrations = sql")
    for name in names.split():
        file = pytester.path / "sql" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(
            "CREATE TABLE IF NOT EXISTS ran (id serial, name text);"
            f"INSERT INTO ran (name) VALUES ('{name}')"
        )
    pytester.makepyfile(f"""
        def test_order(meridian_db):
            rows = meridian_db.execute("SELECT name FROM ran ORDER BY id")
            assert [row["name"] for row in rows] == {names.split()}
    """)
    pytester.runpytest().assert_outcomes(passed=1)


def test_a_failed_migration_names_its_file(pytester):
    pytester.makeini("[pytest]\nmeridian_migrations = broken.sql")
    pytester.makefile(".sql", broken="TABLE missing")
    pytester.makepyfile("def test_any(meridian_db): pass")
    result = pytester.runpytest()
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(['*broken.sql*"missing" does not exist*'])


def test_an_unknown_level_is_a_usage_error(pytester):
    result = pytester.runpytest("--meridian-isolation=snapshot")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*unknown isolation level 'snapshot'*"])
