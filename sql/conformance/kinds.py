#!/usr/bin/env python3
"""Says why the statements of PostgreSQL's suite differ that do.

    kinds.py [--rest] DIR [FILE,...]

DIR is where regress.py has left its .diff files. Every statement in them is of the first kind below that fits. Prints how many there are
of each, file by file and in all, as docs/conformance.md has them; --rest shows those that none of them explains.
"""
import collections
import glob
import os
import re
import sys

# What follows from something before, by the tables that it is about.
FOLLOWING = {
    "returning": ("rules", r"\b(foo|voo|joinview)\b"),
    "with": ("rules", r"\b(y|bug6051\w*|id_alw\d)\b"),
    "subselect": ("rules", r"\bshipped_view\b"),
    "portals": ("the order of rows", r"\buctest\b|^fetch"),
    "transactions": ("the order of rows", r"\bxacttest\b"),
}

# Name; what the statement has in it; what the answer of PostgreSQL, or ours, has. All are regular expressions, of which none is needed.
KINDS = [
    ("plans", r"\bexplain\b|explain_\w+\(", ""),
    ("rules", r"\b(create|drop|alter|or replace) rule\b", ""),
    ("rules", "", r"CREATE RULE|rules? (action|on|are)|INSTEAD rule"),
    ("row security", r"\bpolicy\b|row level security|row_security", "row-level security"),
    ("operators", r"\boperator\b", "OPERATOR .*not supported"),
    ("geometry", r"\b(point|box|path|polygon|circle|lseg|line|[a-z]*road|person|person\*|emp|[a-z_]*twoconstraints|shoelace\w*)\b", ""),
    ("text search", r"tsvector|tsquery|to_ts|@@|\bts_", "tsvector|tsquery"),
    ("xml", r"\bxml", "type xml"),
    ("types made of functions in C", r"language ('c'|c|internal)\b", "LANGUAGE (c|internal)|language \"(c|internal)\""),
    ("types made of functions in C", r"create cast|\bxfloat[48]\b", "a base type is not supported"),
    ("how a view is printed", r"pg_get_viewdef|definition from pg_views|^.d[+]? ", ""),
    ("standard_conforming_strings = off", r"standard_conforming_strings", "nonstandard use of|invalid command|string constant with Unicode"),
    ("new values of enums", r"enumsortorder", "unsafe use of new value"),
    ("partitions made by hash of other types", r"hpart|hash_parted", ""),
    ("schema changes in functions", "", r"in a function is not supported"),
    ("rows without a type", "", r"record type has not been registered|in record data type|pseudo-type record|dissimilar column types"),
    ("GiST, GIN, BRIN, EXCLUDE", r"\bgist\b|\bgin\b|spgist|\bbrin\b|exclude (using|\()", "EXCLUDE|access method"),
    ("system columns", r"\b(ctid|xmin|xmax|cmin|cmax)\b", ""),
    ("writes to the catalog", r"(update|delete from|insert into) pg_", "system catalog"),
    ("what the server is", r"information_schema.sequences|pg_sequences|pg_database|to_regproc|pg_relation_filenode|pg_stat|pg_log|pg_ls_|pg_read_|pg_size|pg_relation_size|large object|\blo_", ""),
    ("prepared transactions", r"prepare transaction|(commit|rollback) prepared", ""),
    ("time", "", r"canceling statement due to statement timeout"),
    ("ranges that users make", r"textrange|mydomain\w*range", ""),
    ("arrays of vectors", r"(int2|oid)vector", "array type for data type (int2|oid)vector"),
    ("aggregates of one state", r"\bmy_(avg|sum)|logging_agg|sum_following", ""),
    ("how often and when functions run", r"f_leak|rngfunc_(sql|mat)|tt_log|whoami|1 ?/ ?0|where 1/a", ""),
    ("numbers that are too long on the way", r"num_variance|\^ 131071", ""),
    ("time zones of POSIX", r"FOO8BAR|WITH tzs", ""),
    ("jsonpath", r"jsonb? '|jsonb_path_query", ""),
    ("one recursive term for each name", "", r"must not appear more than once|does not have the form non-recursive-term"),
    ("indexes that a condition implies", "", "no unique or exclusion constraint matching"),
    ("places of columns in partitions", r"select attrelid::regclass, attname, attnum", ""),
    ("follows from one before", "", r"current transaction is aborted"),
]


def statements(path):
    """Statement, what was expected and what was found, of each that has changed."""
    with open(path, encoding="utf-8", errors="replace") as file:
        parts = re.split(r"\n---- expected\n", file.read())
    sql = parts[0]
    for part in parts[1:]:
        theirs, _, rest = part.partition("\n---- found\n")
        ours, _, following = rest.partition("\n\n")
        yield sql.strip(), theirs.strip(), ours.strip()
        sql = following


def kind_of(name, sql, theirs, ours):
    kind, about = FOLLOWING.get(name, (None, "^$"))
    if re.search(about, sql, re.I):
        return kind
    for kind, said, answered in KINDS:
        if said and re.search(said, sql, re.I) or answered and re.search(answered, theirs + "\n" + ours):
            return kind
    errors = [re.search(r"^.*ERROR:  (.*)", text, re.M) for text in (theirs, ours)]
    if all(errors) and errors[0][1] == errors[1][1]:
        return "the place, hint or detail of an error"
    if errors[1] and re.search(r'(relation|table|view|function|type|sequence|column|index|cursor|aggregate|domain|constraint) .*(does not exist|already exists)', errors[1][1]):
        return "follows from one before"
    if all(errors):
        return "another error"
    if errors[1] and re.search("not supported|syntax error|unrecognized", errors[1][1]):
        return "refused"
    if errors[0]:
        return "no error"
    if not any(errors) and theirs.split("\n")[2:] == ours.split("\n")[2:]:
        return "names of columns"
    if not any(errors) and sorted(theirs.split("\n")) == sorted(ours.split("\n")):
        return "the order of rows"
    return None


def main():
    wanted = [argument for argument in sys.argv[1:] if not argument.startswith("--")]
    names = wanted[1].split(",") if len(wanted) > 1 else sorted(
        os.path.basename(path)[:-5] for path in glob.glob(f"{wanted[0]}/*.diff"))
    total = collections.Counter()
    for name in names:
        kinds, rest = collections.Counter(), []
        for sql, theirs, ours in statements(f"{wanted[0]}/{name}.diff"):
            kind = kind_of(name, sql, theirs, ours)
            kinds[kind or "others"] += 1
            if kind is None:
                rest.append((sql, theirs, ours))
        total += kinds
        if kinds:
            print(f"{name}: " + ", ".join(f"{kind} {count}" for kind, count in kinds.most_common()))
        if "--rest" in sys.argv:
            for parts in rest:
                print("    " + "\n      ".join(re.sub(r"\s+", " ", part)[:240] for part in parts))
    print("all: " + ", ".join(f"{kind} {count}" for kind, count in total.most_common()))


if __name__ == "__main__":
    main()
