//! Type attributes for `information_schema`, and its helper functions that tools call directly.

use sql_catalog::system;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, MAX_NAME, Measure, SqlType, cut_bytes};

use super::signature::*;
use super::{EvalContext, Function};

/// The octet length reported for unbounded strings.
const MAX_OCTETS: i32 = 1 << 30;

/// A type's size attributes in `information_schema`. `None` is shown as NULL.
#[derive(Default)]
pub struct Sizes {
    /// `character_maximum_length`.
    pub characters: Option<i32>,
    /// `character_octet_length`.
    pub octets: Option<i32>,
    /// `numeric_precision`.
    pub precision: Option<i32>,
    /// `numeric_precision_radix`.
    pub radix: Option<i32>,
    /// `numeric_scale`.
    pub scale: Option<i32>,
    /// `datetime_precision`.
    pub seconds: Option<i32>,
    /// `interval_type`: `DAY TO HOUR`.
    pub fields: Option<String>,
}

impl Sizes {
    /// Returns the attributes of a type with its modifier, or of a domain's base type.
    pub fn of(ty: SqlType) -> Sizes {
        let ty = ty.underlying();
        let name = ty.name();
        let fields = name.strip_prefix("interval ").filter(|_| ty.element().is_none());
        let none = Sizes { fields: fields.map(str::to_uppercase), ..Sizes::default() };
        let length = |length: u32| i32::try_from(length).unwrap_or(i32::MAX);
        match (ty, (ty.def().measure)(ty)) {
            (SqlType::Bit(bits) | SqlType::Varbit(bits), _) => {
                Sizes { characters: bits.map(length), ..none }
            }
            (SqlType::Char(None), _) => Sizes { octets: Some(MAX_OCTETS), ..none },
            (_, Measure::None) => none,
            (_, Measure::Number { precision, radix, scale }) => {
                Sizes { precision, radix: Some(radix), scale, ..none }
            }
            (_, Measure::Characters(longest)) => {
                let characters = longest.map(length);
                let octets = characters.map_or(MAX_OCTETS, |length| length.saturating_mul(4));
                Sizes { characters, octets: Some(octets), ..none }
            }
            (_, Measure::Seconds(digits)) => Sizes { seconds: Some(digits.into()), ..none },
        }
    }
}

/// Returns a function's unique name: its name, truncated as needed, followed by its oid.
pub fn specific_name(name: &str, oid: u32) -> String {
    let end = format!("_{oid}");
    format!("{}{end}", cut_bytes(name, MAX_NAME - end.len()))
}

/// Returns the attributes for an oid and a type modifier.
fn sizes(args: &[Datum]) -> SqlResult<Sizes> {
    let ty = SqlType::from_oid(oid(args, 0)?);
    let typmod = int4(args, 1)?;
    Ok(ty.map(|ty| Sizes::of(ty.with_typmod(typmod))).unwrap_or_default())
}

fn number(args: &[Datum], which: fn(Sizes) -> Option<i32>) -> SqlResult<Datum> {
    Ok(which(sizes(args)?).map_or(Datum::Null, Datum::Int4))
}

/// Reads a column from an argument that is a system table row.
fn field(args: &[Datum], at: usize, table: &str, column: &str) -> SqlResult<Datum> {
    let columns =
        system::table("pg_catalog", table).map(|table| table.columns.clone()).unwrap_or_default();
    match (args.get(at), columns.iter().position(|known| known.name == column)) {
        (Some(Datum::Record(row)), Some(place)) if row.len() == columns.len() => {
            let is_of_it = row[place].is_null()
                || row[place].natural_type().form() == columns[place].ty.form();
            is_of_it.then(|| row[place].clone())
        }
        _ => None,
    }
    .ok_or_else(|| SqlError::unsupported(format!("an argument other than a {table} row")))
}

/// Reads `of_domain` from the `pg_type` row for a domain, otherwise `of_column` from the
/// `pg_attribute` row.
fn beneath(args: &[Datum], of_column: &str, of_domain: &str) -> SqlResult<Datum> {
    match field(args, 1, "pg_type", "typtype")? == Datum::text("d") {
        true => field(args, 1, "pg_type", of_domain),
        false => field(args, 0, "pg_attribute", of_column),
    }
}

fn concatenated(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(specific_name(text(args, 0)?, oid(args, 1)?)))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(266, "nameconcatoid", &[NAME, OID], NAME, concatenated),
    scalar(13_210, "_pg_truetypid", &[RECORD, RECORD], OID, |_, args| beneath(args, "atttypid", "typbasetype")),
    scalar(13_211, "_pg_truetypmod", &[RECORD, RECORD], INT4, |_, args| beneath(args, "atttypmod", "typtypmod")),
    scalar(13_212, "_pg_char_max_length", &[OID, INT4], INT4, |_, args| number(args, |all| all.characters)),
    scalar(13_213, "_pg_char_octet_length", &[OID, INT4], INT4, |_, args| number(args, |all| all.octets)),
    scalar(13_215, "_pg_numeric_precision", &[OID, INT4], INT4, |_, args| number(args, |all| all.precision)),
    scalar(13_216, "_pg_numeric_precision_radix", &[OID, INT4], INT4, |_, args| number(args, |all| all.radix)),
    scalar(13_217, "_pg_numeric_scale", &[OID, INT4], INT4, |_, args| number(args, |all| all.scale)),
    scalar(13_218, "_pg_datetime_precision", &[OID, INT4], INT4, |_, args| number(args, |all| all.seconds)),
    scalar(13_219, "_pg_interval_type", &[OID, INT4], TEXT, |_, args| Ok(sizes(args)?.fields.map_or(Datum::Null, Datum::text))),
];
