//! Operator classes. Each type has one index order, but clients ask for its class name.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, SqlType};

use super::{Builder, oids, text};

/// PostgreSQL's B-tree classes: OID, name, input type, family OID, family name and default flag.
#[rustfmt::skip]
const CLASSES: [(u32, &str, u32, u32, &str, bool); 33] = [
    (10_000, "array_ops", 2277, 397, "array_ops", true),
    (10_002, "bit_ops", 1560, 423, "bit_ops", true),
    (10_003, "bool_ops", 16, 424, "bool_ops", true),
    (10_004, "bpchar_ops", 1042, 426, "bpchar_ops", true),
    (4219, "bpchar_pattern_ops", 1042, 2097, "bpchar_pattern_ops", false),
    (10_006, "bytea_ops", 17, 428, "bytea_ops", true),
    (10_007, "char_ops", 18, 429, "char_ops", true),
    (10_009, "cidr_ops", 869, 1974, "network_ops", false),
    (3122, "date_ops", 1082, 434, "datetime_ops", true),
    (10_069, "enum_ops", 3500, 3522, "enum_ops", true),
    (10_012, "float4_ops", 700, 1970, "float_ops", true),
    (3123, "float8_ops", 701, 1970, "float_ops", true),
    (10_015, "inet_ops", 869, 1974, "network_ops", true),
    (1979, "int2_ops", 21, 1976, "integer_ops", true),
    (1978, "int4_ops", 23, 1976, "integer_ops", true),
    (3124, "int8_ops", 20, 1976, "integer_ops", true),
    (10_022, "interval_ops", 1186, 1982, "interval_ops", true),
    (10_088, "jsonb_ops", 3802, 4033, "jsonb_ops", true),
    (10_024, "macaddr_ops", 829, 1984, "macaddr_ops", true),
    (10_028, "name_ops", 19, 1994, "text_ops", true),
    (3125, "numeric_ops", 1700, 1988, "numeric_ops", true),
    (1981, "oid_ops", 26, 1989, "oid_ops", true),
    (10_032, "oidvector_ops", 30, 1991, "oidvector_ops", true),
    (3126, "text_ops", 25, 1994, "text_ops", true),
    (4217, "text_pattern_ops", 25, 2095, "text_pattern_ops", false),
    (10_038, "time_ops", 1083, 1996, "time_ops", true),
    (3128, "timestamp_ops", 1114, 434, "datetime_ops", true),
    (3127, "timestamptz_ops", 1184, 434, "datetime_ops", true),
    (10_041, "timetz_ops", 1266, 2000, "timetz_ops", true),
    (10_065, "uuid_ops", 2950, 2968, "uuid_ops", true),
    (10_043, "varbit_ops", 1562, 2002, "varbit_ops", true),
    (10_044, "varchar_ops", 25, 1994, "text_ops", false),
    (4218, "varchar_pattern_ops", 25, 2095, "text_pattern_ops", false),
];
/// The polymorphic input types of the array and enum classes.
const ARRAYS: u32 = 2_277;
const ENUMS: u32 = 3_500;

/// The class that an index has for a column of a type; zero if there is none.
pub(super) fn class_of(ty: SqlType) -> u32 {
    let wanted = match ty.base() {
        SqlType::Varchar(_) => SqlType::Text.oid(),
        SqlType::Enum(_) => ENUMS,
        SqlType::Array(_) => ARRAYS,
        ty if ty.form() == Form::Oid => SqlType::Oid.oid(),
        ty => ty.oid(),
    };
    let mut classes = CLASSES.iter();
    classes.find(|(_, _, ty, _, _, own)| *ty == wanted && *own).map_or(0, |(oid, ..)| *oid)
}

/// Returns the OID of the class with this name.
pub(super) fn class_named(name: &str) -> Option<u32> {
    CLASSES.iter().find(|class| class.1 == name).map(|class| class.0)
}

/// Checks that a class exists and accepts a type. Returns whether it is the type's default class.
pub fn is_default(name: &str, ty: SqlType) -> SqlResult<bool> {
    let default = CLASSES.iter().find(|class| class.0 == class_of(ty));
    let Some((oid, _, input, ..)) = CLASSES.iter().find(|class| class.1 == name) else {
        // The list lacks the classes of some types, each of which has only one.
        let own =
            [&*ty.base().typname(), "range", "multirange", "record"].map(|of| format!("{of}_ops"));
        if own.iter().any(|own| own == name) {
            return Ok(true);
        }
        let text = format!("operator class \"{name}\" does not exist for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
    };
    let takes_strings = [SqlType::Text.oid(), SqlType::Char(None).oid()].contains(input);
    if default.is_some_and(|default| default.2 != *input) && !(takes_strings && ty.is_text()) {
        let text =
            format!("operator class \"{name}\" does not accept data type {}", ty.base().name());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
    }
    Ok(*oid == class_of(ty))
}

/// `pg_opclass`.
pub(super) fn classes(rows: &mut Builder<'_>) {
    for (oid, name, ty, family, _, own) in CLASSES {
        rows.add(&[
            ("oid", Datum::Oid(oid)),
            ("opcmethod", Datum::Oid(oids::BTREE)),
            ("opcname", text(name)),
            ("opcnamespace", Datum::Oid(oids::PG_CATALOG)),
            ("opcowner", Datum::Oid(oids::OWNER)),
            ("opcfamily", Datum::Oid(family)),
            ("opcintype", Datum::Oid(ty)),
            ("opcdefault", Datum::Bool(own)),
        ]);
    }
}

/// `pg_opfamily`.
pub(super) fn families(rows: &mut Builder<'_>) {
    for (at, (_, _, _, family, name, _)) in CLASSES.iter().enumerate() {
        if CLASSES[..at].iter().any(|(_, _, _, known, ..)| known == family) {
            continue;
        }
        rows.add(&[
            ("oid", Datum::Oid(*family)),
            ("opfmethod", Datum::Oid(oids::BTREE)),
            ("opfname", text(*name)),
            ("opfnamespace", Datum::Oid(oids::PG_CATALOG)),
            ("opfowner", Datum::Oid(oids::OWNER)),
        ]);
    }
}
