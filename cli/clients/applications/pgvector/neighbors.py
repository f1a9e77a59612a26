"""Stores and searches vectors through psycopg, asyncpg and SQLAlchemy. NumPy checks the answers."""

import asyncio

import asyncpg
import numpy
import pgvector.asyncpg
import pgvector.psycopg
import psycopg
import sqlalchemy
from pgvector import HalfVector, SparseVector
from pgvector.sqlalchemy import VECTOR

vectors = numpy.random.default_rng(1).normal(size=(2000, 32)).astype(numpy.float32)
connection = psycopg.connect(autocommit=True)
pgvector.psycopg.register_vector(connection)
connection.execute("CREATE TABLE items (id bigint PRIMARY KEY, embedding vector(32))")
with connection.cursor().copy("COPY items FROM STDIN WITH (FORMAT BINARY)") as copy:
    copy.set_types(["int8", "vector"])
    for row in enumerate(vectors):
        copy.write_row(row)


def recall(queries: int) -> float:
    """Returns the share of the ten true nearest neighbors that the server finds."""
    found = 0
    for query in vectors[:queries]:
        rows = connection.execute(
            "SELECT id FROM items ORDER BY embedding <-> %s LIMIT 10", [query]
        )
        nearest = numpy.linalg.norm(vectors - query, axis=1).argsort()[:10]
        found += len({row[0] for row in rows} & set(nearest))
    return found / (10 * queries)


assert recall(10) == 1
connection.execute("CREATE INDEX ON items USING hnsw (embedding vector_l2_ops)")
assert recall(100) >= 0.9

values = (HalfVector([1.5, 2]), SparseVector([0, 3, 0]))
assert connection.execute("SELECT %b, %t", values).fetchone() == values


async def insert_with_asyncpg() -> None:
    other = await asyncpg.connect()
    await pgvector.asyncpg.register_vector(other)
    await other.execute("INSERT INTO items VALUES (-1, $1)", vectors[7] * 2)
    await other.close()


asyncio.run(insert_with_asyncpg())

with sqlalchemy.create_engine("postgresql+psycopg://").connect() as session:
    items = sqlalchemy.Table("items", sqlalchemy.MetaData(), autoload_with=session)
    assert isinstance(items.c.embedding.type, VECTOR)
    distance = items.c.embedding.cosine_distance(vectors[7])
    closest = sqlalchemy.select(items.c.id).order_by(distance).limit(2)
    assert set(session.scalars(closest)) == {-1, 7}
