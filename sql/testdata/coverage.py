#!/usr/bin/env python3
"""Prints how many of PostgreSQL's functions, operators, casts and aggregates Meridian has, and which of them no record names.

    python3 coverage.py POSTGRESQL MERIDIAN [--missing] [--unrecorded]

Both are connection strings for psql. Rows are compared by their oids. What belongs to types that are no use to a statement (internal
ones, cstring) or to PostgreSQL's own machinery is left out. Records are values.tsv and the scripts in logic/.
"""
import glob
import os
import re
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))

# Functions that only PostgreSQL calls: of types, of indexes, of planners.
OWN = """
    exists (select 1 from pg_type t where t.oid = any (array[p.prorettype] || p.proargtypes::oid[])
        and t.typname ~ '^(internal|cstring|.*_handler|event_trigger|trigger|gtsvector|pg_ddl_command)$')
    or p.proname ~ '^(binary_upgrade|pg_(stat|replication|logical|wal|create|drop|ls|read|hba|ident_file)_|.*typmodin$|(multi)?range_send|.*_(transfn|finalfn|accum|accum_inv|combine|subdiff|validator))'
"""

KINDS = {
    "functions": f"select p.oid, p.proname from pg_proc p where p.prokind = 'f' and p.oid < 16384 and not ({OWN})",
    "aggregates": "select p.oid, p.proname from pg_proc p where p.prokind = 'a' and p.oid < 16384",
    "window functions": "select p.oid, p.proname from pg_proc p where p.prokind = 'w' and p.oid < 16384",
    "operators": "select oid, oprname from pg_operator where oid < 16384",
    "casts": """select castsource::bigint * 100000 + casttarget::bigint, castsource::regtype || ' as ' || casttarget::regtype
        from pg_cast where castsource < 16384 and casttarget < 16384 and castsource <> casttarget""",
}
OURS = {
    "operators": "select oid from pg_operator",
    "casts": "select castsource::bigint * 100000 + casttarget::bigint from pg_cast",
}


def rows(connection, query):
    done = subprocess.run(["psql", "-XqAt", "-F", "\t", connection, "-c", query], capture_output=True, text=True, check=True)
    return [line.split("\t") for line in done.stdout.splitlines()]


def recorded():
    """All words and signs of the records, and the oids that values.tsv names."""
    text = []
    for path in glob.glob(os.path.join(HERE, "logic", "*.slt")):
        with open(path) as file:
            text.append(file.read().lower())
    with open(os.path.join(HERE, "values.tsv")) as file:
        values = file.read()
    oids = set(re.findall(r"^fn\t(\d+)\t", values, re.M))
    text = "\n".join(text)
    words = set(re.findall(r"[a-z_0-9]+", text)) | set(re.findall(r"[-+*/<>=~!@#%^&|`?]+", text))
    return words, oids


def main():
    options = [option for option in sys.argv[1:] if option.startswith("--")]
    postgres, meridian = (option for option in sys.argv[1:] if not option.startswith("--"))
    words, oids = recorded()
    for kind, query in KINDS.items():
        theirs = rows(postgres, query)
        ours = {row[0] for row in rows(meridian, OURS.get(kind, "select oid from pg_proc"))}
        here = [row for row in theirs if row[0] in ours]
        print(f"{kind}: {len(here)} of {len(theirs)} ({100 * len(here) // max(len(theirs), 1)} %)")
        if "--missing" in options:
            print("  missing:", ", ".join(sorted({row[1] for row in theirs if row[0] not in ours})))
        if kind != "casts":
            silent = sorted({row[1] for row in here if row[0] not in oids and row[1].lower() not in words})
            print(f"  without a record: {len(silent)}")
            if "--unrecorded" in options:
                print("   ", ", ".join(silent))


if __name__ == "__main__":
    main()
