#!/usr/bin/env python3
"""Prints how many of PostgreSQL's functions, operators, casts and aggregates Meridian has, and how many of them lack a record of some kind.

    python3 coverage.py POSTGRESQL MERIDIAN [--missing] [--unrecorded]

Both are connection strings for psql. Rows are compared by their oids. What belongs to types that are no use to a statement (internal
ones, cstring) or to PostgreSQL's own machinery is left out. Records are values.tsv and the scripts in logic/. Which rows a script
uses is PostgreSQL's word: the script runs there, in a database `coverage` that is made for it, and the trees that its queries become are
read. So a superuser is needed, on a server that nobody else uses.

A row has its cases if every_call.slt calls it with columns of its table of values, which has NULL and the bounds of each type: that
script has what PostgreSQL answers, errors too. A row without arguments has no cases, and one that takes a type of which no table can
have values has only NULL. The exit status is 1 if a row has no record, or lacks its cases.
"""
import glob
import os
import re
import subprocess
import sys

from record import MARK, blocks, parts

HERE = os.path.dirname(os.path.abspath(__file__))

# Functions that only PostgreSQL calls: of types, of indexes, of planners.
OWN = """
    exists (select 1 from pg_type t where t.oid = any (array[p.prorettype] || p.proargtypes::oid[])
        and t.typname ~ '^(internal|cstring|.*_handler|event_trigger|trigger|gtsvector|pg_ddl_command)$')
    or p.proname ~ '^(binary_upgrade|pg_(stat|replication|logical|wal|create|drop|ls|read|hba|ident_file)_|.*typmodin$|((multi)?range_|array_|record_|int2vector|oidvector)send|.*_(transfn|finalfn|accum|accum_inv|combine|subdiff|validator))'
"""

KINDS = {
    "functions": f"select p.oid, p.oid::regprocedure from pg_proc p where p.prokind = 'f' and p.oid < 16384 and not ({OWN})",
    "aggregates": "select p.oid, p.oid::regprocedure from pg_proc p where p.prokind = 'a' and p.oid < 16384",
    "window functions": "select p.oid, p.oid::regprocedure from pg_proc p where p.prokind = 'w' and p.oid < 16384",
    "operators": "select oid, oid::regoperator from pg_operator where oid < 16384",
    "casts": """select castsource::bigint * 100000 + casttarget::bigint, castsource::regtype || ' as ' || casttarget::regtype
        from pg_cast where castsource < 16384 and casttarget < 16384 and castsource <> casttarget""",
}
# Rows that take nothing, or a type of which no column can have values.
NO_CASES = """
    with none as (select array['void', 'unknown', 'pg_node_tree', 'pg_attribute']::regtype[]::oid[] as types)
    select 'proc', oid::bigint from pg_proc, none where pronargs = 0 or proargtypes[0] = any (types)
    union all select 'casts', castsource::bigint * 100000 + casttarget::bigint from pg_cast, none where castsource = any (types)
"""
OURS = {
    "operators": "select oid from pg_operator",
    "casts": "select castsource::bigint * 100000 + casttarget::bigint from pg_cast",
}


def rows(connection, query):
    done = subprocess.run(["psql", "-XqAt", "-F", "\t", connection, "-c", query], capture_output=True, text=True, check=True)
    return [line.split("\t") for line in done.stdout.splitlines()]


# Where a node of a tree says its type.
TYPES = (":consttype", ":vartype", ":funcresulttype", ":opresulttype", ":resulttype", ":aggtype", ":casetype", ":coalescetype", ":array_typeid")


def nodes(trees):
    """The nodes of trees as `debug_print_parse` shows them: their kinds, their fields, and the nodes within them."""
    within, field = [], None
    for token in re.findall(r"[{}]|(?:\\.|[^\s{}()\\])+", trees):
        if token == "{":
            within.append({"inputs": []})
            field = "kind"
        elif token == "}" and within:
            node = within.pop()
            if within:
                within[-1]["inputs"].append(node)
            yield node
        elif token.startswith(":"):
            field = token
        elif within:
            within[-1].setdefault(field, token)


def type_of(node):
    return next((node[field] for field in TYPES if field in node), None)


def has_column(node):
    return any(inner.get("kind") == "VAR" or has_column(inner) for inner in node["inputs"])


def calls(tree):
    """What a tree calls, as (kind, key), and whether with a column."""
    for node in nodes(tree):
        rows = [("proc", node[field]) for field in (":funcid", ":opfuncid", ":aggfnoid", ":winfnoid") if field in node]
        if ":opno" in node:
            rows.append(("operators", node[":opno"]))
        is_cast = node.get("kind") in ("RELABELTYPE", "COERCEVIAIO") or node.get(":funcformat") in ("1", "2")
        if is_cast and node["inputs"] and type_of(node["inputs"][0]):
            rows.append(("casts", str(int(type_of(node["inputs"][0])) * 100000 + int(type_of(node)))))
        yield from ((row, has_column(node)) for row in rows)


def used_by(postgres, path):
    """What a script's queries call: the row, whether with a column, and whether the record is of an error."""
    with open(path) as file:
        records = [(head, "\n".join(sql)) for _, head, sql, _ in map(parts, blocks(file.read())) if head]
    if any(head.startswith("session") for head, _ in records):
        return
    statements = [f"\\warn {MARK}\n{sql.rstrip().rstrip(';')};" for _, sql in records]
    fresh = ["DROP DATABASE IF EXISTS coverage;", "CREATE DATABASE coverage;", "\\connect coverage"]
    settings = "-c debug_print_parse=on -c debug_pretty_print=off -c client_min_messages=log -c log_min_messages=panic -c statement_timeout=10s"
    done = subprocess.run(["psql", "-Xq", postgres], input="\n".join(fresh + statements), env={**os.environ, "PGOPTIONS": settings},
                          capture_output=True, text=True, errors="replace", check=True)
    for (head, _), told in zip(records, done.stderr.split(MARK)[1:]):
        for tree in told.split("LOG:  parse tree:"):
            yield from ((row, of_column, head.startswith("statement error")) for row, of_column in calls(tree))


def recorded(postgres):
    """The rows that records use, those that have their cases, and those that have a record of an error."""
    with open(os.path.join(HERE, "values.tsv")) as file:
        used = {("proc", oid) for oid in re.findall(r"^fn\t(\d+)\t", file.read(), re.M)}
    with_cases, with_errors = set(), set()
    for path in sorted(glob.glob(os.path.join(HERE, "logic", "*.slt"))):
        for row, of_column, is_error in used_by(postgres, path):
            used.add(row)
            if path.endswith("every_call.slt") and of_column:
                with_cases.add(row)
                if is_error:
                    with_errors.add(row)
    return used, with_cases, with_errors


def main():
    options = [option for option in sys.argv[1:] if option.startswith("--")]
    postgres, meridian = (option for option in sys.argv[1:] if not option.startswith("--"))
    used, with_cases, with_errors = recorded(postgres)
    no_cases, is_whole = set(map(tuple, rows(postgres, NO_CASES))), True
    for kind, query in KINDS.items():
        theirs = rows(postgres, query)
        ours = {row[0] for row in rows(meridian, OURS.get(kind, "select oid from pg_proc"))}
        here = {(kind if kind in OURS else "proc", key): name for key, name in theirs if key in ours}
        silent = sorted(here[row] for row in here.keys() - used)
        bare = sorted(here[row] for row in here.keys() - with_cases - no_cases)
        print(f"{kind}: {len(here)} of {len(theirs)} ({100 * len(here) // max(len(theirs), 1)} %), without a record: {len(silent)}")
        print(f"  with NULL and bounds: {len(here.keys() & with_cases)}, with errors among them: {len(here.keys() & with_errors)},",
              f"can have none: {len(here.keys() & no_cases - with_cases)}, lack them: {len(bare)}")
        if "--missing" in options:
            print("  missing:", ", ".join(sorted({row[1] for row in theirs if row[0] not in ours})))
        if "--unrecorded" in options:
            print("  without a record:", "; ".join(silent))
            print("  without their cases:", "; ".join(bare))
        is_whole = is_whole and not silent and not bare
    sys.exit(0 if is_whole else 1)


if __name__ == "__main__":
    main()
