//! Typical and boundary values of all types.

/// Sample values by `pg_type` name. The text samples also parse as many other types.
pub(super) const TYPES: &[(&str, &[&str])] = &[
    ("bool", &["t", "f"]),
    ("int2", &["0", "1", "-1", "7", "32767", "-32768"]),
    ("int4", &["0", "1", "-1", "3", "42", "2147483647", "-2147483648"]),
    ("int8", &["0", "1", "-1", "5", "4294967296", "9223372036854775807", "-9223372036854775808"]),
    (
        "numeric",
        &[
            "0",
            "1",
            "-1.5",
            "2.50",
            "100.001",
            "0.000001",
            "12345678901234567890.123456789",
            "NaN",
            "Infinity",
            "-Infinity",
            "1e30",
        ],
    ),
    (
        "float4",
        &["0", "1.5", "-0", "0.1", "3.4e38", "-1e-38", "NaN", "Infinity", "-Infinity", "16777217"],
    ),
    (
        "float8",
        &[
            "0",
            "1.5",
            "-0",
            "0.1",
            "-2.25",
            "1.7e308",
            "1e-300",
            "NaN",
            "Infinity",
            "-Infinity",
            "1e15",
            "123456789.125",
        ],
    ),
    ("money", &["0", "1.50", "-12.34", "92233720368547758.07"]),
    ("oid", &["0", "1", "23", "4294967295"]),
    (
        "text",
        &[
            "",
            "a",
            "abc",
            "Hello World",
            " x ",
            "Straße",
            "12",
            "-1.5",
            "a%_\\b",
            "2020-02-29",
            "{1,2}",
            "{\"a\": 1}",
            "true",
            "ab.cd, ef",
            "UTC",
            "^a.*",
            "日本語",
        ],
    ),
    ("varchar", &["", "a", "abc", "Hello World ", "éa", "42"]),
    ("bpchar", &["", "a", "abc  ", "Hi  there", " "]),
    ("char", &["", "a", "Z", "1"]),
    ("name", &["", "a", "pg_class", "Some Name"]),
    ("bytea", &["", "a", "abc", "\\x00ff41", "\\x0102030405060708"]),
    (
        "date",
        &[
            "2000-01-01",
            "2020-02-29",
            "1999-12-31",
            "infinity",
            "-infinity",
            "4714-11-24 BC",
            "5874897-12-31",
            "0044-03-15 BC",
        ],
    ),
    ("time", &["00:00", "12:34:56.789", "23:59:59.999999", "24:00"]),
    ("timetz", &["00:00+00", "12:34:56.789+02", "23:59:59.999999-15:59", "24:00-03"]),
    (
        "timestamp",
        &[
            "2000-01-01",
            "2020-02-29 23:59:59.999999",
            "1999-12-31 12:00",
            "infinity",
            "-infinity",
            "4714-11-24 BC",
            "294276-12-31 23:59:59.999999",
            "2021-03-28 02:30",
        ],
    ),
    (
        "timestamptz",
        &[
            "2000-01-01+00",
            "2020-02-29 23:59:59.5+02",
            "1969-12-31 12:00-08",
            "infinity",
            "-infinity",
            "294276-12-31 00:00+00",
            "2021-03-28 01:30+00",
        ],
    ),
    (
        "interval",
        &[
            "0",
            "1 day",
            "1 mon -1 day",
            "-1 year 2 mons 3 days 04:05:06.789",
            "36:00",
            "-00:00:00.000001",
            "178000000 years",
            "45 days 25:00",
        ],
    ),
    (
        "uuid",
        &[
            "00000000-0000-0000-0000-000000000000",
            "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
            "ffffffff-ffff-ffff-ffff-ffffffffffff",
        ],
    ),
    (
        "json",
        &[
            "1",
            "\"a\"",
            "null",
            "{\"a\": 1,  \"b\": [1, 2], \"a\": 3}",
            "[1, \"x\", {\"k\": null}]",
            "{}",
            "-1.50",
        ],
    ),
    (
        "jsonb",
        &[
            "1",
            "\"a\"",
            "null",
            "{\"a\": 1, \"b\": [1, 2]}",
            "[1, \"x\", {\"k\": null}]",
            "{}",
            "[]",
            "1.50",
            "{\"a\": {\"b\": \"c\"}}",
        ],
    ),
    ("jsonpath", &["$", "$.a", "$.b[*] ? (@ > 1)", "$[0 to 1]", "strict $.x", "$.a == 1"]),
    (
        "inet",
        &["0.0.0.0", "10.1.2.3/8", "192.168.0.1", "::1", "2001:db8::1/64", "255.255.255.255/32"],
    ),
    ("cidr", &["10.0.0.0/8", "192.168.0.1/32", "::/0", "2001:db8::/32"]),
    ("macaddr", &["08:00:2b:01:02:03", "00:00:00:00:00:00", "ff:ff:ff:ff:ff:ff"]),
    ("macaddr8", &["08:00:2b:ff:fe:01:02:03", "00:00:00:00:00:00:00:00"]),
    ("bit", &["1", "0", "101", "11110000"]),
    ("varbit", &["", "1", "101", "000011110000111100"]),
    ("pg_lsn", &["0/0", "16/B374D848", "FFFFFFFF/FFFFFFFF"]),
    ("int4range", &["empty", "[1,5)", "(,3]", "[2,)", "(,)", "[5,2147483647)"]),
    ("int8range", &["empty", "[1,5)", "(,3]", "[2,)", "(,)"]),
    ("numrange", &["empty", "[1.5,5)", "(,3]", "[2,)", "(1,2]", "(,)"]),
    (
        "daterange",
        &["empty", "[2000-01-01,2020-02-29]", "(,2020-01-01)", "[2000-01-01,infinity)", "(,)"],
    ),
    ("tsrange", &["empty", "[2000-01-01,2020-02-29]", "(,2020-01-01)", "[-infinity,)"]),
    ("tstzrange", &["empty", "[2000-01-01+00,2020-02-29+00]", "(,2020-01-01+00)"]),
    ("int4multirange", &["{}", "{[1,5)}", "{(,1),[3,5),[7,)}", "{(,)}"]),
    ("nummultirange", &["{}", "{[1.5,5)}", "{(,1),[3,5)}"]),
    ("datemultirange", &["{}", "{[2000-01-01,2020-02-29],[2021-01-01,)}"]),
    ("xid", &["0", "1", "3", "4294967295"]),
    ("xid8", &["0", "1", "4294967296", "18446744073709551615"]),
    ("oidvector", &["", "23", "23 25", "4294967295 0"]),
    ("aclitem", &["=r/root", "root=r*w/root", "root=/root"]),
    ("pg_snapshot", &["1:1:", "10:20:10,14,19", "1:9223372036854775807:4294967296"]),
    ("txid_snapshot", &["1:1:", "10:20:10,14,19", "1:9223372036854775807:4294967296"]),
    // Objects with a fixed oid, and unused oids.
    ("regclass", &["0", "pg_class", "pg_type", "4294967295"]),
    ("regcollation", &["0", "\"C\"", "4294967295"]),
    ("regnamespace", &["0", "pg_catalog", "4294967295"]),
    ("regoper", &["0", "||/", "4294967295"]),
    ("regoperator", &["0", "+(int4,int4)", "4294967295"]),
    ("regproc", &["0", "now", "4294967295"]),
    ("regprocedure", &["0", "abs(int4)", "4294967295"]),
    ("regrole", &["0", "4294967295"]),
    ("regtype", &["0", "int4", "text[]", "4294967295"]),
    // See MADE.
    ("mood", &["sad", "", "happy"]),
    ("pair", &["(,)", "(1,a)", "(1,)", "(2147483647,\"\")", "(-2147483648,\"x y\")"]),
    ("_aclitem", &["{=r/root}", "{root=r*w/root,=r/root}"]),
    ("_int4range", &["{}", "{empty}", "{\"[1,5)\",\"(,3]\"}", "{NULL}"]),
    ("_int8range", &["{}", "{empty}", "{\"[1,5)\",\"(,3]\"}", "{NULL}"]),
    ("_numrange", &["{}", "{empty}", "{\"[1.5,5)\",\"(,3]\"}", "{NULL}"]),
    ("_daterange", &["{}", "{empty}", "{\"[2000-01-01,infinity)\"}", "{NULL}"]),
    ("_tsrange", &["{}", "{empty}", "{\"[2000-01-01,infinity)\"}", "{NULL}"]),
    ("_tstzrange", &["{}", "{empty}", "{\"[2000-01-01+00,infinity)\"}", "{NULL}"]),
    ("_int2", &["{}", "{1,2,3}", "{NULL,-1}"]),
    ("_int4", &["{}", "{1,2,3}", "{2,NULL,2}", "{{1,2},{3,4}}", "[0:1]={5,6}", "{2147483647}"]),
    ("_int8", &["{}", "{1,2,3}", "{NULL}"]),
    ("_numeric", &["{}", "{1.50,NaN}", "{1.5,NULL}"]),
    ("_float8", &["{}", "{1.5,-0}", "{NaN,Infinity,NULL}"]),
    (
        "_text",
        &["{}", "{a,b}", "{a,NULL,\"x y\"}", "{\"\",\"NULL\"}", "{{a,b},{c,d}}", "{a,b,c,d}"],
    ),
    ("_bool", &["{}", "{t,f,NULL}"]),
    ("_date", &["{}", "{2000-01-01,infinity}"]),
    ("_timestamptz", &["{}", "{\"2000-01-01 00:00:00+00\",NULL}"]),
    ("_jsonb", &["{}", "{1,\"{\\\"a\\\": 1}\"}"]),
    ("_uuid", &["{}", "{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}"]),
];

/// Creates the sample enum and composite types.
pub(super) const MADE: &[&str] = &[
    "DROP TYPE IF EXISTS mood, pair",
    "CREATE TYPE mood AS ENUM ('sad', '', 'happy')",
    "CREATE TYPE pair AS (a integer, b text)",
];

/// Concrete types for a polymorphic call: an element type and its derived types.
pub(super) struct Family {
    pub(super) element: &'static str,
    pub(super) array: &'static str,
    /// A range of it and a multirange, if there are.
    pub(super) range: Option<(&'static str, &'static str)>,
}

const fn family(
    element: &'static str,
    array: &'static str,
    range: Option<(&'static str, &'static str)>,
) -> Family {
    Family { element, array, range }
}

/// The families used to instantiate polymorphic functions.
pub(super) const FAMILIES: &[Family] = &[
    family("int4", "_int4", Some(("int4range", "int4multirange"))),
    family("numeric", "_numeric", Some(("numrange", "nummultirange"))),
    family("date", "_date", Some(("daterange", "datemultirange"))),
    family("text", "_text", None),
    family("float8", "_float8", None),
    family("jsonb", "_jsonb", None),
    family("bool", "_bool", None),
    family("int8", "_int8", None),
    family("uuid", "_uuid", None),
    family("timestamptz", "_timestamptz", None),
];

/// The texts of a type's values; none if it is not known here.
pub(super) fn values(of: &str) -> Option<&'static [&'static str]> {
    TYPES.iter().find(|(name, _)| *name == of).map(|(_, values)| *values)
}

/// A value as a constant of its type. Quoted, `bit` and `char` are the types without a length.
pub(super) fn constant(of: &str, value: Option<&str>) -> String {
    let name = named(of);
    match value {
        Some(value) => format!("'{}'::{name}", value.replace('\'', "''")),
        None => format!("NULL::{name}"),
    }
}

/// A type's name in SQL.
pub(super) fn named(of: &str) -> String {
    match of.strip_prefix('_') {
        Some(element) => format!("{element}[]"),
        None if ["bit", "char"].contains(&of) => format!("\"{of}\""),
        None => of.to_owned(),
    }
}
