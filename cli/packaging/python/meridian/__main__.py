"""The `meridian` command."""

import os
import sys

from meridian._process import binary


def main() -> None:
    """Replaces this process with the binary."""
    try:
        os.execv(binary(), ["meridian", *sys.argv[1:]])
    except OSError as error:
        sys.exit(f"cannot run {binary()}: {error.strerror}")


if __name__ == "__main__":
    main()
