"""A DAG with mapped Python tasks, and one whose past runs the scheduler catches up on."""

from collections.abc import Iterable
from datetime import UTC, datetime

from airflow.providers.standard.operators.empty import EmptyOperator
from airflow.sdk import DAG, task


@task
def square(number: int) -> int:
    return number * number


@task
def total(squares: Iterable[int]) -> int:
    return sum(squares)


with DAG("totals"):
    total(square.expand(number=[1, 2, 3]))

with DAG(
    "daily",
    schedule="@daily",
    start_date=datetime(2024, 1, 1, tzinfo=UTC),
    end_date=datetime(2024, 1, 3, tzinfo=UTC),
    catchup=True,
):
    EmptyOperator(task_id="extract").set_downstream(EmptyOperator(task_id="load"))
