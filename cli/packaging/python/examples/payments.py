"""Shows that a payment loop which retries blindly pays twice, and how to correct it."""

from collections.abc import Callable

import psycopg
from psycopg.rows import TupleRow

import meridian

FAULTS = "SET inject_faults = 'retry=0.1, unknown=0.02, disconnect=0.01, seed=7'"
INVOICES = 300
MAX_ATTEMPTS = 20
SCHEMA = """
CREATE TABLE transfers (invoice int NOT NULL, cents int NOT NULL);
CREATE TABLE paid_invoices (invoice int PRIMARY KEY);
"""

Connection = psycopg.Connection[TupleRow]
Pay = Callable[[Connection, int], None]


def pay_blindly(connection: Connection, invoice: int) -> None:
    """Wrong: after 40003 or a lost connection, the previous attempt may have committed."""
    connection.execute("INSERT INTO transfers VALUES (%s, 100)", [invoice])


def pay_once(connection: Connection, invoice: int) -> None:
    """Right: an idempotency key commits with the transfer, so a repeated attempt does nothing."""
    claim = "INSERT INTO paid_invoices VALUES (%s) ON CONFLICT DO NOTHING"
    if connection.execute(claim, [invoice]).rowcount == 1:
        connection.execute("INSERT INTO transfers VALUES (%s, 100)", [invoice])


def connect(url: str) -> Connection:
    connection = psycopg.connect(url, autocommit=True)
    connection.execute(FAULTS)
    return connection


def pay_all(url: str, pay: Pay) -> None:
    """Repeats each payment until its commit is acknowledged."""
    connection = connect(url)
    for invoice in range(INVOICES):
        for _ in range(MAX_ATTEMPTS):
            try:
                with connection.transaction():
                    pay(connection, invoice)
                break
            except psycopg.OperationalError:  # 40001, 40003 or a lost connection
                if connection.closed:
                    connection = connect(url)
        else:
            raise RuntimeError(f"invoice {invoice} failed {MAX_ATTEMPTS} times")
    connection.close()


def main() -> None:
    for pay in (pay_blindly, pay_once):
        with meridian.open(allow_fault_injection=True) as db:
            db.execute(SCHEMA)
            pay_all(db.url, pay)
            paid = db.execute("SELECT count(*) FROM transfers GROUP BY invoice")
            twice = sum(invoice["count"] > 1 for invoice in paid)
            print(f"{pay.__name__}: {len(paid)} invoices paid, {twice} of them twice")


if __name__ == "__main__":
    main()
