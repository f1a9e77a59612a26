"""A temporary cluster for testing failover."""

import atexit
import os
import re
import shutil
import socket
import tempfile
import time
from pathlib import Path

from meridian._database import Database
from meridian._process import Error, NodeProcess, isolation_level, run

_NODES = 3
_MAJORITY = 2
_POLL_SECONDS = 0.2


class Node(Database):
    """A node of a `Cluster`. It keeps its URL when it restarts."""

    def __init__(self, store: Path, sql: str, rpc: str, flags: list[str], timeout: float) -> None:
        self.rpc_address: str = rpc
        self._command = ["start", "--insecure", "--allow-fault-injection", "--store", str(store)]
        self._command += ["--sql-addr", sql, "--rpc-addr", rpc]
        self._start(flags)
        super().__init__(self._process.wait_for_url(timeout))

    def _start(self, flags: list[str]) -> None:
        self._process = NodeProcess([*self._command, *flags])

    def is_running(self) -> bool:
        """Returns whether the node's process exists."""
        return self._process.is_running()

    def log(self) -> str:
        """Returns the last 64 KiB of the log since the node's last start."""
        return self._process.log()


class Cluster:
    """Three nodes on loopback ports, which admit every local user. `close` deletes their data."""

    def __init__(self, *, isolation: str = "serializable", timeout: float = 120) -> None:
        """Starts the nodes, and waits until the cluster can lose any one of them."""
        flags = ["--default-isolation", isolation_level(isolation).replace(" ", "-")]
        self.nodes: list[Node] = []
        self._reservations: list[socket.socket] = []
        self._owner = os.getpid()
        self._timeout = timeout
        self._directory = Path(tempfile.mkdtemp(prefix="meridian-cluster-"))
        atexit.register(self.close)
        try:
            for index in range(_NODES):
                sql, rpc = self._reserve_address(), self._reserve_address()
                self.nodes.append(Node(self._directory / str(index), sql, rpc, flags, timeout))
                flags = ["--join", self.nodes[0].rpc_address]
            self._wait_for_replicas()
        except BaseException:
            self.close()
            raise

    @property
    def url(self) -> str:
        """A URL with all nodes, for drivers that try several hosts."""
        first = self.nodes[0]
        hosts = ",".join(f"{node.host}:{node.port}" for node in self.nodes)
        return f"postgresql://{first.user}@{hosts}/{first.name}?sslmode=disable"

    def kill(self, node: Node | int) -> None:
        """Stops a node, or the one at an index of `nodes`, as a crash would."""
        self._find(node)._process.kill()

    def restart(self, node: Node | int) -> None:
        """Starts a node on its store, after killing it if it runs.

        Waits until the running nodes serve SQL, unless they are still too few for a quorum.
        """
        node = self._find(node)
        self.kill(node)
        peers = ",".join(peer.rpc_address for peer in self.nodes if peer is not node)
        running = [peer for peer in self.nodes if peer is node or peer.is_running()]
        node._start(["--join", peers])
        if len(running) >= _MAJORITY:
            for peer in running:
                peer._process.wait_for_url(self._timeout)

    def close(self) -> None:
        """Kills the nodes and deletes their stores."""
        if os.getpid() != self._owner:
            return
        while self.nodes:
            self.nodes.pop()._process.kill()
        while self._reservations:
            self._reservations.pop().close()
        atexit.unregister(self.close)
        shutil.rmtree(self._directory, ignore_errors=True)

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _reserve_address(self) -> str:
        """Binds a port without listening, so that no other server gets it while a node is down."""
        reservation = socket.socket()
        self._reservations.append(reservation)
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def _find(self, node: Node | int) -> Node:
        if isinstance(node, int) and 0 <= node < len(self.nodes):
            return self.nodes[node]
        if isinstance(node, Node) and node in self.nodes:
            return node
        raise ValueError(f"{node!r} is neither in the cluster's `nodes` nor an index of them")

    def _wait_for_replicas(self) -> None:
        deadline = time.monotonic() + self._timeout
        while True:
            status = run(["node", "status", "--insecure", "--rpc-addr", self.nodes[0].rpc_address])
            header, *rows = (re.split(" {2,}", line.strip()) for line in status.splitlines())
            # The first node has every range, and a replica counts only once it votes.
            counts = [int(row[header.index("replicas")]) for row in rows]
            if counts[0] > 0 and counts == [counts[0]] * _NODES:
                return
            if time.monotonic() > deadline:
                raise Error(f"the ranges were not replicated within {self._timeout} s:\n{status}")
            time.sleep(_POLL_SECONDS)
