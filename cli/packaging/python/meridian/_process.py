"""Starts and stops the binary."""

import atexit
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

_ISOLATION_LEVELS = ("serializable", "repeatable read", "read committed")
# A node gives running statements 5 s to finish.
_STOP_SECONDS = 30
_POLL_SECONDS = 0.002
_LOG_BYTES = 64 << 10


class Error(Exception):
    """A server did not start, or a statement failed."""


class StoreInUseError(Error):
    """Another server has the directory open."""


def binary() -> Path:
    """Returns the packaged binary, or the one that `MERIDIAN_BINARY` names."""
    packaged = Path(__file__).parent / "bin" / "meridian"
    return Path(os.environ.get("MERIDIAN_BINARY") or packaged).absolute()


def _environment() -> dict[str, str]:
    """Omits the variables that could select another store or server, or open a port."""
    names = (name for name in os.environ if not name.startswith(("MERIDIAN_", "PG")))
    return {name: os.environ[name] for name in names}


def run(arguments: Sequence[str], stdin: str = "") -> str:
    """Runs a command of the binary, and returns its output."""
    command = subprocess.run(
        [binary(), *arguments], input=stdin.encode(), capture_output=True, env=_environment()
    )
    if command.returncode != 0:
        raise Error(command.stderr.decode(errors="replace").strip())
    return command.stdout.decode(errors="replace")


def isolation_level(name: str) -> str:
    """Returns the SQL spelling of an isolation level."""
    level = name.lower().replace("-", " ").replace("_", " ")
    if level not in _ISOLATION_LEVELS:
        raise ValueError(f"unknown isolation level {name!r}: use one of {_ISOLATION_LEVELS}")
    return level


class NodeProcess:
    """A node that ends with this process."""

    def __init__(self, arguments: Sequence[str]) -> None:
        self._owner = os.getpid()
        self._url: str | None = None
        self._url_file = Path(tempfile.mkdtemp(prefix="meridian-url-")) / "url"
        # A pipe that nobody reads would block the node.
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._final_log = ""
        flags = ["--exit-with-parent", "--parent-pid", str(self._owner)]
        try:
            self._child = subprocess.Popen(
                [binary(), *arguments, *flags, "--url-file", self._url_file],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=self._log,
                env=_environment(),
                # Ctrl-C is for the application, which may still need its database.
                start_new_session=True,
            )
        except OSError as error:
            self._clean_up()
            raise Error(f"cannot run {binary()}: {error.strerror}") from error
        self.pid = self._child.pid
        atexit.register(self.stop)

    def is_running(self) -> bool:
        return self._child.poll() is None

    def log(self) -> str:
        """Returns the end of the node's log."""
        if self._log.closed:
            return self._final_log
        start = max(0, os.fstat(self._log.fileno()).st_size - _LOG_BYTES)
        return os.pread(self._log.fileno(), _LOG_BYTES, start).decode(errors="replace").strip()

    def wait_for_url(self, timeout: float) -> str:
        """Returns the URL once the node serves SQL. Kills the node if the wait fails."""
        if self._url is None:
            try:
                self._wait_for_url_file(timeout)
            except BaseException:
                self.kill()
                raise
            self._url = self._url_file.read_text().strip()
            shutil.rmtree(self._url_file.parent)
        return self._url

    def _wait_for_url_file(self, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        while not self._url_file.exists():
            if not self.is_running():
                log = self.log()
                if "is in use by another process" in log:
                    raise StoreInUseError(log)
                raise Error(f"the server exited with status {self._child.returncode}:\n{log}")
            if time.monotonic() > deadline:
                raise Error(f"the server did not start within {timeout} s:\n{self.log()}")
            time.sleep(_POLL_SECONDS)

    def stop(self) -> None:
        """Stops the node cleanly."""
        # A forked process inherits this object and its exit handler, but not the node.
        if os.getpid() != self._owner:
            return
        self._child.terminate()
        try:
            self._child.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            raise Error(f"the server did not stop, and was killed:\n{self.log()}") from None
        finally:
            self.kill()

    def kill(self) -> None:
        """Stops the node as a crash would."""
        self._child.kill()
        self._child.wait()
        atexit.unregister(self.stop)
        self._clean_up()

    def _clean_up(self) -> None:
        self._final_log = self.log()
        self._log.close()
        shutil.rmtree(self._url_file.parent, ignore_errors=True)
