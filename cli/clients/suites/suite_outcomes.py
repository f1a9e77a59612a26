"""Appends test outcomes to the file in SUITE_OUTCOMES, for `cargo xtask suites`."""

import os


def record(outcome: str, test: str, reason: str = "") -> None:
    """Writes one tab-separated line. A test may have several, such as a failed teardown."""
    summary = " ".join(reason.split())[:200]
    with open(os.environ["SUITE_OUTCOMES"], "a", encoding="utf-8", errors="replace") as file:
        print(outcome, " ".join(test.splitlines()).replace("\t", " "), summary, sep="\t", file=file)
