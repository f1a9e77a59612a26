"""Runs the recipes of the manual's page on parallel reads while other sessions write.

Usage: recipes.py PAGE SPARK_PORT SPARK_PORT. DATABASE_URL is a superuser's login to a cluster of
three nodes, and PGJDBC is the driver's jar.
"""

import importlib.resources
import os
import random
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import duckdb
import psycopg
from psycopg.rows import dict_row
from pyspark.sql import SparkSession

NODES = 3
RANGES = 6
ROWS = 6000
BALANCE = 100
COLUMNS = ("region", "id", "amount", "note", "placed")
SPREAD_SECONDS = 180

Row = tuple[Any, ...]
Scope = dict[str, Any]


def recipes(page: Path) -> dict[str, str]:
    """Returns the Python code below each heading."""
    sections = (text.partition("\n") for text in re.split(r"^## ", page.read_text(), flags=re.M))
    return {
        heading: "\n".join(re.findall(r"^```python\n(.*?)^```", body, flags=re.M | re.S))
        for heading, _, body in sections
    }


def region(number: int) -> str:
    """Returns the first part of a row's key. Its quote must survive each engine's quoting."""
    return f"it's {number % RANGES}"


def create(root: str) -> str:
    """Creates the table, waits until all nodes serve it, and returns the URL of a plain role."""
    with psycopg.connect(root, autocommit=True) as db:
        db.execute(
            "CREATE TABLE orders (region text, id bigint, amount int NOT NULL, note text,"
            " placed date, PRIMARY KEY (region, id))"
        )
        with db.cursor().copy("COPY orders FROM STDIN") as copy:
            for number in range(ROWS):
                note = f"größe {number}" if number % 3 else None
                copy.write_row((region(number), number, BALANCE, note, "2024-02-29"))
        for number in range(1, RANGES):
            db.execute(f"ALTER TABLE orders SPLIT AT VALUES ($${region(number)}$$, {ROWS // 2})")
        password = urlsplit(root).password
        db.execute(f"CREATE USER reader PASSWORD '{password}'")
        db.execute("GRANT SELECT ON orders TO reader")
        deadline = time.monotonic() + SPREAD_SECONDS
        # `meridian_table_ranges` reads each range. Polling it would add load, which outranks a
        # table's spread and keeps the leases off the node that serves the system range.
        rows = db.cursor(row_factory=dict_row)
        ranges = "SHOW RANGES FROM TABLE orders"
        while len({row["lease_holder"] for row in rows.execute(ranges)} - {None}) != NODES:
            assert time.monotonic() < deadline, "the leases did not spread over all nodes"
            time.sleep(1)
    return root.replace("//root:", "//reader:", 1)


def write(url: str, seed: int, stop: threading.Event) -> int:
    """Moves money and rows between ranges, which keeps the sum and the count. Counts commits."""
    chance, commits = random.Random(seed), 0
    change = "UPDATE orders SET amount = amount + %s WHERE region = %s AND id = %s RETURNING id"
    move = "UPDATE orders SET region = %s WHERE region = %s AND id = %s"
    # Each writer has its own rows, and remembers where it moved them.
    places = {number: region(number) for number in range(seed, ROWS, NODES)}
    with psycopg.connect(url, autocommit=True) as db:
        while not stop.wait(0.1):
            payer, payee = chance.sample(list(places), 2)
            target = region(chance.randrange(RANGES))
            try:
                with db.transaction():
                    for amount, number in ((-1, payer), (1, payee)):
                        assert db.execute(change, (amount, places[number], number)).fetchall()
                    db.execute(move, (target, places[payee], payee))
            except psycopg.errors.SerializationFailure:
                continue
            places[payee] = target
            commits += 1
    return commits


@contextmanager
def writers(root: str) -> Iterator[None]:
    """Writes through every node."""
    stop, own = threading.Event(), urlsplit(root).netloc.rpartition("@")[2]
    with psycopg.connect(root) as db:
        found = db.execute("SELECT DISTINCT address FROM meridian_table_ranges('orders')")
        urls = [root.replace(own, address, 1) for (address,) in found]
    with ThreadPoolExecutor() as pool:
        running = [pool.submit(write, url, seed, stop) for seed, url in enumerate(urls)]
        try:
            yield
        finally:
            stop.set()
        commits = [writer.result() for writer in running]
    assert all(commits), commits
    print(f"{sum(commits)} transactions committed meanwhile")


def start_spark(ports: list[str]) -> SparkSession:
    """Starts Spark in local mode, on loopback."""
    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    settings = {
        "spark.ui.enabled": "false",
        "spark.driver.host": "127.0.0.1",
        "spark.driver.port": ports[0],
        "spark.blockManager.port": ports[1],
        "spark.port.maxRetries": "0",
        "spark.driver.extraClassPath": os.environ["PGJDBC"],
    }
    return SparkSession.builder.master(f"local[{NODES}]").config(map=settings).getOrCreate()


def load_duckdb_extension() -> None:
    """Loads the extension from its Python package, so that DuckDB downloads nothing."""
    duckdb.execute("SET autoinstall_known_extensions = false")
    package = importlib.resources.files("duckdb_extension_postgres_scanner")
    duckdb.load_extension(
        f"{package}/extensions/v{duckdb.__version__}/postgres_scanner.duckdb_extension"
    )


def rows_of(url: str, clause: str) -> list[Row]:
    """Reads the table with one query."""
    with psycopg.connect(url, autocommit=True) as db:
        return sorted(db.execute(f"SELECT * FROM orders {clause}").fetchall())


def check(code: dict[str, str], engine: str, scope: Scope, read: Callable[[Any], Any]) -> None:
    """Runs one recipe, and compares its result with the table as it was."""
    exec(code["Choose one time"], scope)
    assert len({address for _, address in scope["parts"]}) > 1, scope["parts"]
    url = os.environ["DATABASE_URL"]
    expected = rows_of(url, scope["as_of"])
    assert (len(expected), sum(row[2] for row in expected)) == (ROWS, ROWS * BALANCE)
    # A recipe that read the present would pass while nothing has changed.
    deadline = time.monotonic() + 60
    while rows_of(url, "") == expected:
        assert time.monotonic() < deadline, "no write has committed"
        time.sleep(0.2)
    exec(code[engine], scope)
    rows = sorted(tuple(row) for row in read(scope["orders"]))
    assert rows == expected, f"{engine}: {len(set(rows) ^ set(expected))} rows differ"
    nodes = len({address for _, address in scope["parts"]})
    print(f"{engine}: {len(rows)} equal rows in {len(scope['parts'])} parts from {nodes} nodes")


def main(page: str, *ports: str) -> None:
    """Checks all three engines."""
    code, root = recipes(Path(page)), os.environ["DATABASE_URL"]
    os.environ["DATABASE_URL"] = create(root)
    load_duckdb_extension()
    spark = start_spark(list(ports))
    try:
        with writers(root):
            check(code, "DuckDB", {}, lambda relation: relation.fetchall())
            check(
                code,
                "ConnectorX",
                {},
                lambda table: zip(*(table[name].to_pylist() for name in COLUMNS), strict=True),
            )
            check(code, "Spark", {"spark": spark}, lambda frame: frame.collect())
    finally:
        spark.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
