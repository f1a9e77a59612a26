#!/usr/bin/env python3
"""Runs PostgreSQL 15's own tests of isolation against a server, and prints the share of permutations that end as there.

    isolation.py [--source DIR] [--out DIR] [--only NAME,...] [--tester FILE] [--markdown]
                 [--min-alike COUNT] [--check-read-committed] CONNECTION

CONNECTION is a connection string of a superuser and a database of his own, whose schema public is made anew for each test. The tests come from Debian's source package, as for
regress.py, and are run by PostgreSQL's isolationtester, which the package postgresql-15 has.

A test has sessions with steps, and permutations of these. What is shown of one is every answer, and which steps had to wait. A permutation is
the same when every byte is, in any of the files of what PostgreSQL expects; it is alike when the same steps succeed with the same rows and the
same steps fail, whoever had to wait for whom, and by whatever words. What differs is left in --out: NAME.out and NAME.diff.

--check-read-committed fails if a permutation that names no higher isolation level returns other rows, or fails in a step that succeeds in
PostgreSQL. It needs READ COMMITTED as the default level.
"""
import argparse
import glob
import os
import re
import subprocess
import sys
from collections import Counter

from regress import fetch, read

# What is about rows, locks and anomalies; not PostgreSQL's own insides.
FILES = """read-only-anomaly read-only-anomaly-2 read-only-anomaly-3 read-write-unique read-write-unique-2 read-write-unique-3
read-write-unique-4 simple-write-skew receipt-report temporal-range-integrity project-manager classroom-scheduling total-cash
referential-integrity ri-trigger partial-index two-ids multiple-row-versions deadlock-simple deadlock-hard deadlock-soft deadlock-soft-2
fk-contention fk-deadlock fk-deadlock2 fk-snapshot lock-update-delete lock-update-traversal insert-conflict-do-nothing
insert-conflict-do-nothing-2 insert-conflict-do-update insert-conflict-do-update-2 insert-conflict-do-update-3 delete-abort-savept
delete-abort-savept-2 aborted-keyrevoke multixact-no-deadlock multixact-no-forget lock-committed-update lock-committed-keyupdate
update-locked-tuple propagate-lock-delete tuplelock-conflict tuplelock-update tuplelock-upgrade-no-deadlock nowait nowait-2 nowait-3
nowait-4 nowait-5 skip-locked skip-locked-2 skip-locked-3 skip-locked-4""".split()

# Seconds after which a step that waits is cancelled, and after which a file is given up.
STEP_SECONDS, FILE_SECONDS = 2, 300


def permutations(output):
    """What is shown of each, by the steps in their order."""
    parts = re.split(r"^starting permutation: (.*)$", output, flags=re.M)
    return dict(zip(parts[1::2], parts[2::2]))


def outcome(shown):
    """Rows and SQL errors, whoever waited and whatever was said: sorted, since answers come later where one had to wait."""
    shown = re.sub(r"^step .*<waiting \.\.\.>\n", "", shown, flags=re.M)
    shown = re.sub(r"<\.\.\. completed>", "", shown)
    shown = re.sub(r"^(ERROR|NOTICE|WARNING|[\w.]+: NOTICE): .*$", r"\1", shown, flags=re.M)
    steps = re.split(r"^(?=step )", shown, flags=re.M)
    return sorted(re.sub(r"\s+", " ", step).strip() for step in steps)


def is_read_committed(spec: str, wanted: str) -> bool:
    """Whether neither the permutation's steps nor the spec's setup blocks ask for a higher level."""
    setups = re.findall(r"^\s*setup\s*\{.*?\}", spec, flags=re.M | re.S)
    return not re.search("REPEATABLE READ|SERIALIZABLE", " ".join([wanted, *setups]), flags=re.I)


def has_successes(got: str, wanted: str) -> bool:
    """Whether each step that succeeds in PostgreSQL succeeds with the same rows."""
    return Counter(step for step in outcome(wanted) if " ERROR" not in step) <= Counter(outcome(got))


def run(tester, connection, spec):
    """All that isolationtester shows, in a schema that has nothing."""
    anew = "DROP SCHEMA public CASCADE; CREATE SCHEMA public"
    subprocess.run(["psql", "-qX", "-d", connection, "-c", anew], stderr=subprocess.DEVNULL, check=True)
    environment = {**os.environ, "PGISOLATIONTIMEOUT": str(STEP_SECONDS), "PGTZ": "America/Los_Angeles", "PGDATESTYLE": "Postgres, MDY"}
    # A teardown would wait forever for a block that PostgreSQL fails, and that the permutation therefore leaves open.
    environment["PGOPTIONS"] = environment.get("PGOPTIONS", "") + " -c lock_timeout=20s"
    with open(spec, "rb") as file:
        try:
            done = subprocess.run([tester, connection], stdin=file, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment,
                                  timeout=FILE_SECONDS, check=False)
            return done.stdout.decode(errors="replace")
        except subprocess.TimeoutExpired as stopped:
            return (stopped.stdout or b"").decode(errors="replace") + "\nstopped: it took too long\n"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("connection")
    parser.add_argument("--source", default=os.path.expanduser("~/.cache/meridian-isolation"))
    parser.add_argument("--out", default="/tmp/meridian-isolation")
    parser.add_argument("--only", default="")
    parser.add_argument("--tester", default="")
    parser.add_argument("--markdown", action="store_true")
    parser.add_argument("--min-alike", type=int, default=0, help="fail if fewer permutations are alike")
    parser.add_argument("--check-read-committed", action="store_true")
    options = parser.parse_args()
    found = [options.tester] if options.tester else glob.glob("/usr/lib/postgresql/15/lib/pgxs/src/test/isolation/isolationtester")
    if not found:
        sys.exit("there is no isolationtester here: it is in Debian's package postgresql-15")
    suite = fetch(os.path.abspath(options.source), "isolation")
    os.makedirs(options.out, exist_ok=True)
    row = "| {} | {} | {} | {} |" if options.markdown else "{:34} {:>5} {:>5} {:>5}"
    print(row.format("test", "all", "same", "alike"))
    if options.markdown:
        print("|---|---|---|---|")
    total, same, alike = 0, 0, 0
    problems: list[str] = []
    for name in options.only.split(",") if options.only else FILES:
        output = run(found[0], options.connection, f"{suite}/specs/{name}.spec")
        with open(f"{options.out}/{name}.out", "w", encoding="utf-8") as file:
            file.write(output)
        actual = permutations(output)
        files = [entry for entry in sorted(os.listdir(f"{suite}/expected")) if re.fullmatch(rf"{name}(_\d+)?\.out", entry)]
        expected = [permutations(read(f"{suite}/expected/{entry}")) for entry in files]
        steps = list(dict.fromkeys(key for one in expected for key in one))
        counts = [0, 0]
        with open(f"{options.out}/{name}.diff", "w", encoding="utf-8") as file:
            for key in steps:
                wanted = [one[key].strip() for one in expected if key in one]
                got = actual.get(key, "").strip()
                is_same = got in wanted
                is_alike = is_same or outcome(got) in [outcome(one) for one in wanted]
                counts = [counts[0] + is_same, counts[1] + is_alike]
                if options.check_read_committed and is_read_committed(read(f"{suite}/specs/{name}.spec"), wanted[0]):
                    if not any(has_successes(got, one) for one in wanted):
                        problems.append(f"{name}: permutation {key} fails or returns other rows at READ COMMITTED")
                if not is_same:
                    file.write(f"permutation {key}{' (alike)' * is_alike}\n---- expected\n{wanted[0]}\n---- found\n{got}\n\n")
        print(row.format(name, len(steps), *counts), flush=True)
        total, same, alike = total + len(steps), same + counts[0], alike + counts[1]
    print(row.format("all", total, same, alike))
    print(f"{100 * same / max(total, 1):.0f} % the same, {100 * alike / max(total, 1):.0f} % alike")
    if alike < options.min_alike:
        problems.append(f"fewer than {options.min_alike} permutations are alike")
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
