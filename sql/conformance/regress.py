#!/usr/bin/env python3
"""Runs PostgreSQL 15's own regression suite against a server, and prints the share of unchanged hunks, file by file.

    regress.py [--source DIR] [--out DIR] [--only NAME,...] [--keep] [--markdown] [--reasons N]
               [--statement-timeout SECONDS] [--min-share PERCENT] CONNECTION

CONNECTION is a connection string for psql, of a superuser and an empty database. The suite comes from Debian's source package, by
`apt-get source` with lists of our own beside the system's, and stays in DIR (default ~/.cache/meridian-regress): nothing of it
belongs into this repository.

A hunk is a statement with all that psql shows for it: rows, notices, errors with their lines and places. It is unchanged when every
byte is the same, but for the order of rows that no ORDER BY asks for. A statement of which neither server shows anything counts as
well, for silence is what was asked for. What differs
is left in --out: NAME.out as the server had it, NAME.diff hunk by hunk. --reasons prints the errors that most changed hunks show.
"""
import argparse
import collections
import os
import re
import subprocess
import sys

DEBIAN = """Types: deb-src
URIs: http://deb.debian.org/debian
Suites: bookworm
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
"""

# What the others stand on: tables and their rows, indexes, aggregates. Not counted.
SETUP = ["test_setup", "create_index", "create_misc", "create_aggregate"]

# In the order of PostgreSQL's schedule.
FILES = """boolean char name varchar text int2 int4 int8 oid float4 float8 bit numeric txid uuid enum money rangetypes regproc
strings numerology date time timetz timestamp timestamptz interval inet macaddr macaddr8 multirangetypes horology regex expressions
unicode insert insert_conflict create_view select errors select_into select_distinct select_distinct_on select_implicit
select_having subselect union case join aggregates transactions portals arrays update delete namespace tablesample groupingsets
identity generated merge misc_functions tsrf select_views foreign_key window json jsonb json_encoding jsonpath jsonb_jsonpath
plancache limit temp domain rangefuncs prepare truncate sequence polymorphism rowtypes returning with""".split()

# Seconds that a file may take.
FILE_SECONDS = 600
# Seconds that a statement may take, unless told: one that is slow is counted as changed, and the others are compared.
STATEMENT_SECONDS = 20


def fetch(cache, name="regress"):
    """The folder of a suite of PostgreSQL's, fetched if it is not there. Exits and says so if it cannot be had."""
    def find():
        for entry in sorted(os.listdir(cache)):
            suite = os.path.join(cache, entry, "src/test", name)
            if os.path.isdir(os.path.join(suite, "expected")):
                return suite
        return None

    os.makedirs(os.path.join(cache, "lists/partial"), exist_ok=True)
    os.makedirs(os.path.join(cache, "archives/partial"), exist_ok=True)
    os.makedirs(os.path.join(cache, "sources"), exist_ok=True)
    if find():
        return find()
    with open(os.path.join(cache, "sources/source.sources"), "w") as file:
        file.write(DEBIAN)
    options = [f"Dir::Etc::SourceParts={cache}/sources", "Dir::Etc::SourceList=/dev/null", f"Dir::State::Lists={cache}/lists",
               f"Dir::Cache={cache}", "APT::Sandbox::User="]
    options = [part for option in options for part in ("-o", option)]
    try:
        for command in (["update"], ["source", "--download-only", "postgresql-15"]):
            subprocess.run(["apt-get", "-qq", *options, *command], cwd=cache, check=True, stdout=subprocess.DEVNULL)
        archive = next(name for name in os.listdir(cache) if name.startswith("postgresql-15") and ".orig.tar" in name)
        subprocess.run(["tar", "-xf", archive, "--wildcards", f"*/src/test/{name}"], cwd=cache, check=True)
    except (OSError, subprocess.CalledProcessError, StopIteration) as error:
        sys.exit(f"Debian's source package postgresql-15 cannot be fetched here, so there is nothing to compare with: {error}")
    return find() or sys.exit("the source package has no regression suite")


def read(path):
    """A file as it is: some have carriage returns in their strings."""
    with open(path, encoding="utf-8", newline="") as file:
        return file.read()


COPY_FILE = re.compile(r"^(COPY .* FROM) :'filename'(.*;)$", re.M)


def from_stdin(text):
    """A script, or what is expected of it, in which COPY does not read the server's files: the server may be elsewhere."""
    return COPY_FILE.sub(r"\1 stdin\2", text)


def with_rows(script, suite):
    """Such a script with the files' rows in it."""
    lines, path = [], None
    for line in script.split("\n"):
        named = re.match(r"\\set filename :abs_srcdir '(.*)'", line)
        if named:
            path = suite + named[1]
        lines.append(from_stdin(line))
        if path and COPY_FILE.match(line):
            lines += [read(path).rstrip("\n"), "\\."]
    return "\n".join(lines)


def psql(connection, script, seconds):
    """All that psql shows when it is given a script as pg_regress gives it."""
    environment = {**os.environ, "PGTZ": "America/Los_Angeles", "PGDATESTYLE": "Postgres, MDY", "LC_ALL": "C.UTF-8",
                   "PGOPTIONS": f"-c intervalstyle=postgres_verbose -c statement_timeout={seconds}s"}
    command = ["psql", "-X", "-a", "-q", "-d", connection, "-v", "HIDE_TABLEAM=on",
               "-v", "HIDE_TOAST_COMPRESSION=on"]
    try:
        done = subprocess.run(command, input=script.encode(), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment,
                              timeout=FILE_SECONDS, check=False)
        return done.stdout.decode(errors="replace")
    except subprocess.TimeoutExpired as stopped:
        return (stopped.stdout or b"").decode(errors="replace") + "\nstopped: it took too long\n"


def echoed(script):
    """The lines that psql echoes: all but empty ones, and the rows that follow a COPY."""
    lines, rows, copies = [], False, False
    for line in script.split("\n"):
        if rows:
            rows = line != "\\."
            continue
        if line.strip():
            lines.append(line)
        copies = copies or re.match(r"\s*\\?copy\b.*\bfrom\s+stdin\b", line, re.I) is not None
        if copies and (line.rstrip().endswith(";") or line.startswith("\\copy")):
            rows, copies = True, False
    return lines


def hunks(lines, output):
    """What is shown after each echoed line."""
    shown, at, rest = [], 0, output.split("\n")
    for number, line in enumerate(lines):
        try:
            found = rest.index(line, at)
        except ValueError:
            # The server was lost, or psql takes the rest for something else.
            return shown + [None] * (len(lines) - number)
        if number:
            shown.append("\n".join(rest[at:found]))
        at = found + 1
    return shown + ["\n".join(rest[at:])]


def orders_rows(sql):
    """Whether a statement has an ORDER BY of its own: within parentheses it is a window's, an aggregate's or a subquery's."""
    sql = re.sub(r"--[^\n]*|'[^']*'", " ", sql)
    while (outside := re.sub(r"\([^()]*\)", " ", sql)) != sql:
        sql = outside
    return re.search(r"order\s+by", sql, re.I) is not None


def same(sql, theirs, ours):
    """Whether two servers show the same. Without ORDER BY rows come in any order."""
    if theirs == ours or theirs is None or ours is None:
        return theirs == ours
    is_ordered = orders_rows(sql) or "ERROR:" in theirs
    return not is_ordered and sorted(theirs.split("\n")) == sorted(ours.split("\n"))


def compare(script, expected, actual):
    """Statements, how many are unchanged, and those that are not as (SQL, expected, actual)."""
    lines = echoed(script)
    expected, actual = hunks(lines, expected), hunks(lines, actual)
    total, changed, text = 0, [], []
    for line, theirs, ours in zip(lines, expected, actual):
        if line.startswith("--") and not text and not theirs and not ours:
            continue
        text.append(line)
        if theirs or ours or ours is None or line.rstrip().endswith(";"):
            total += 1
            if not same("\n".join(text), theirs, ours):
                changed.append(("\n".join(text), theirs, ours))
            text = []
    return total, changed


def best(suite, name, script, actual):
    """PostgreSQL has several files of what may be expected, by platform: the one that fits best counts."""
    results = []
    for entry in sorted(os.listdir(f"{suite}/expected")):
        if re.fullmatch(rf"{name}(_\d+)?\.out", entry):
            expected = from_stdin(read(f"{suite}/expected/{entry}"))
            results.append(compare(script, expected, actual))
    return min(results, key=lambda result: len(result[1]))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("connection")
    parser.add_argument("--source", default=os.path.expanduser("~/.cache/meridian-regress"))
    parser.add_argument("--out", default="/tmp/meridian-regress")
    parser.add_argument("--only", default="")
    parser.add_argument("--keep", action="store_true", help="the database has the tables of an earlier run")
    parser.add_argument("--markdown", action="store_true")
    parser.add_argument("--reasons", type=int, default=0)
    parser.add_argument("--statement-timeout", type=int, default=STATEMENT_SECONDS)
    parser.add_argument("--min-share", type=float, default=0, help="fail below this percentage")
    options = parser.parse_args()
    suite = fetch(os.path.abspath(options.source))
    os.makedirs(options.out, exist_ok=True)
    files = options.only.split(",") if options.only else FILES

    def script_of(name):
        return with_rows(read(f"{suite}/sql/{name}.sql"), suite)

    if not options.keep:
        for name in SETUP:
            with open(f"{options.out}/{name}.out", "w", encoding="utf-8") as file:
                file.write(psql(options.connection, script_of(name), options.statement_timeout))
    row = "| {} | {} | {} | {:.0f} % |" if options.markdown else "{:20} {:>6} {:>6} {:>5.0f} %"
    if options.markdown:
        print("| file | statements | unchanged | share |\n|---|---|---|---|")
    statements, same, reasons = 0, 0, collections.Counter()
    for name in files:
        script = script_of(name)
        actual = psql(options.connection, script, options.statement_timeout)
        total, changed = best(suite, name, script, actual)
        with open(f"{options.out}/{name}.out", "w", encoding="utf-8") as file:
            file.write(actual)
        with open(f"{options.out}/{name}.diff", "w", encoding="utf-8") as file:
            for sql, theirs, ours in changed:
                file.write(f"{sql}\n---- expected\n{theirs}\n---- found\n{ours}\n\n")
                errors = re.findall(r"^(?:ERROR|FATAL|psql).*", ours or "psql: lost", re.M)
                reasons[re.sub(r"\d+", "N", errors[0]) if errors else "(another answer)"] += 1
        statements, same = statements + total, same + total - len(changed)
        print(row.format(name, total, total - len(changed), 100 * (total - len(changed)) / max(total, 1)), flush=True)
    print(row.format("all", statements, same, 100 * same / max(statements, 1)))
    for reason, count in reasons.most_common(options.reasons):
        print(f"{count:6} {reason}")
    if 100 * same < options.min_share * statements:
        sys.exit(f"fewer than {options.min_share} % of the statements are unchanged")


if __name__ == "__main__":
    main()
