import psycopg
import pytest


@pytest.fixture(scope="session")
def meridian_migrate():
    return lambda database: database.execute("CREATE TABLE t (id int PRIMARY KEY)")


@pytest.mark.meridian(isolation="read committed")
def test_rows_survive_the_loss_of_each_node_and_of_all(meridian_cluster):
    cluster = meridian_cluster
    for number, node in enumerate(cluster.nodes):
        cluster.kill(node)
        assert not node.is_running()
        with psycopg.connect(cluster.url, autocommit=True) as connection:
            assert connection.info.port != node.port
            connection.execute("INSERT INTO t VALUES (%s)", [number])
        cluster.restart(node)
        assert node.execute("SELECT count(*) FROM t") == [{"count": number + 1}]
    for index in range(3):
        cluster.kill(index)
    cluster.restart(2)
    cluster.restart(1)
    query = "SELECT count(*), current_setting('transaction_isolation') AS level FROM t"
    assert cluster.nodes[2].execute(query) == [{"count": 3, "level": "read committed"}]
    with pytest.raises(ValueError, match="3 is neither"):
        cluster.kill(3)
