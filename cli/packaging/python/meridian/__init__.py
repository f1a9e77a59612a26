"""Runs the Meridian database as a child process, for any PostgreSQL driver."""

from meridian._cluster import Cluster, Node
from meridian._database import Database
from meridian._process import Error, StoreInUseError, binary
from meridian._server import Server
from meridian._server import open as open

# `open` is left out, so that `from meridian import *` does not hide the built-in function.
__all__ = ["Cluster", "Database", "Error", "Node", "Server", "StoreInUseError", "binary"]
