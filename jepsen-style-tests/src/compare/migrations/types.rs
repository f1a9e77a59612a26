//! The built-in column types of a history, with constants and expressions for each.

/// A column type. In expressions, `@` stands for the column and `?` for one of the constants.
pub(super) struct Type {
    /// Its name in `pg_type`.
    pub(super) name: &'static str,
    /// Its name in a column definition.
    pub(super) sql: &'static str,
    /// Constants; many of them depend on the session's settings.
    pub(super) constants: &'static [&'static str],
    /// Immutable expressions of type integer.
    pub(super) measures: &'static [&'static str],
    /// Types that it converts to.
    pub(super) targets: &'static [&'static str],
}

const fn ty(
    name: &'static str,
    sql: &'static str,
    constants: &'static [&'static str],
    measures: &'static [&'static str],
    targets: &'static [&'static str],
) -> Type {
    Type { name, sql, constants, measures, targets }
}

const TIMES: &[&str] =
    &["'2024-01-01'", "'01/02/2024 03:00'", "'2024-01-01 02:00+00'", "'2023-12-31 22:00'"];
const STRINGS: &[&str] = &["'USD'", "'a''b'", "'x'", r"E'a\\b'", "'12'"];
const INTEGERS: &[&str] = &["0", "7", "-3", "'42'", "(1 + 2)"];
const LENGTHS: &[&str] = &["length(@)", "length(lower(@) || ?)", "ascii(coalesce(@, ?))"];

/// Measures that apply to every type.
pub(super) const ANY_MEASURES: &[&str] = &["(@ > ?)::int", "CASE WHEN @ = ? THEN 1 ELSE 0 END"];

#[rustfmt::skip]
pub(super) const TYPES: &[Type] = &[
    ty("int4", "int", INTEGERS, &["@ + 1", "@ % 3", "abs(@)"], &["bigint", "numeric(10,2)", "text"]),
    ty("int8", "bigint", INTEGERS, &["(@ % 5)::int"], &["int", "numeric", "text"]),
    ty("numeric", "numeric(10,2)", &["1.5", "-2.25", "'3'", "10"], &["round(@)::int"], &["int", "numeric(12,1)"]),
    ty("text", "text", STRINGS, LENGTHS, &["varchar(40)"]),
    ty("varchar", "varchar(10)", STRINGS, LENGTHS, &["text", "varchar(50)"]),
    ty("bpchar", "char(3)", STRINGS, LENGTHS, &["text", "char(5)"]),
    ty("bool", "boolean", &["true", "'f'", "'yes'"], &["@::int"], &["int", "text"]),
    ty("bit", "bit(3)", &["'101'", "B'010'"], ANY_MEASURES, &["text"]),
    ty("date", "date", &["'01/02/2024'", "'2024-01-15'", "date '03/04/2024'"], &["@ - ?"], &["timestamp", "timestamptz"]),
    ty("timestamp", "timestamp(3)", TIMES, &["extract(day FROM @)::int"], &["timestamptz", "date"]),
    ty("timestamptz", "timestamptz", TIMES, ANY_MEASURES, &["timestamp", "date"]),
    ty("timetz", "timetz", &["'10:00+02'", "'23:30-05'"], ANY_MEASURES, &["text"]),
    ty("interval", "interval", &["'-1 2:00'", "'1 mon'", "interval '-2 3:00'"], ANY_MEASURES, &["text"]),
    ty("_date", "date[]", &["'{01/02/2024}'", "'{}'", "ARRAY['03/04/2024'::date]"], &["cardinality(@)"], &["timestamp[]"]),
    ty("tstzrange", "tstzrange", &["'[2024-01-01,02/03/2024)'", "'empty'"], &["isempty(@)::int"], &["text"]),
    ty("jsonb", "jsonb", &["'{\"a\":1}'", "'{}'"], &["(@ ->> 'a')::int"], &["text"]),
];

/// Finds a type by its name in `pg_type`.
pub(super) fn named(name: &str) -> Option<&'static Type> {
    TYPES.iter().find(|ty| ty.name == name)
}
