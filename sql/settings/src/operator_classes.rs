//! Operator classes. A class selects the terms of an inverted index and the distance of a vector
//! index (`sql_plan::search::TermKind`). For ordered indexes it is only recorded.

use std::sync::LazyLock;

use sql_catalog::descriptor::method::IndexMethod::{self, *};
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::types::{Form, SqlType};

/// PostgreSQL's B-tree classes: OID, name, input type, family OID, family name and default flag.
#[rustfmt::skip]
const BTREE_CLASSES: [(u32, &str, u32, u32, &str, bool); 33] = [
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
/// Polymorphic input types.
const ARRAYS: u32 = 2_277;
const ENUMS: u32 = 3_500;
const RANGES: u32 = 3_831;
const MULTIRANGES: u32 = 4_537;

/// The classes that do not derive from a B-tree class: OID, method, name, input type, default flag.
/// An extension's classes have OIDs in its block.
#[rustfmt::skip]
const OTHER_CLASSES: [(u32, IndexMethod, &str, u32, bool); 34] = [
    (10_100, Gin, "array_ops", ARRAYS, true),
    (10_101, Gin, "jsonb_ops", 3_802, true),
    (10_102, Gin, "jsonb_path_ops", 3_802, false),
    (10_103, Gin, "tsvector_ops", 3_614, true),
    (10_104, Gist, "tsvector_ops", 3_614, true),
    (10_120, Gist, "point_ops", 600, true),
    (10_121, Gist, "box_ops", 603, true),
    (10_122, Gist, "poly_ops", 604, true),
    (10_123, Gist, "circle_ops", 718, true),
    (10_124, Spgist, "quad_point_ops", 600, true),
    (10_125, Spgist, "kd_point_ops", 600, false),
    (10_126, Spgist, "box_ops", 603, true),
    (10_127, Spgist, "poly_ops", 604, true),
    (10_105, Gist, "range_ops", RANGES, true),
    (10_106, Gist, "multirange_ops", MULTIRANGES, true),
    (10_107, Gist, "inet_ops", 869, false),
    (10_108, Spgist, "range_ops", RANGES, true),
    (10_109, Spgist, "text_ops", 25, true),
    (10_110, Spgist, "inet_ops", 869, true),
    (10_111, Brin, "range_inclusion_ops", RANGES, true),
    (10_112, Brin, "inet_inclusion_ops", 869, false),
    (10_113, Btree, "range_ops", RANGES, true),
    (13_890, Gist, "gist_ltree_ops", 13_800, true),
    (13_901, Bloom, "int4_ops", 23, true),
    (13_902, Bloom, "text_ops", 25, true),
    (14_090, Btree, "citext_pattern_ops", 25, false),
    (14_190, Gin, "gin_hstore_ops", 14_100, true),
    (14_191, Gist, "gist_hstore_ops", 14_100, true),
    (14_290, Gin, "gin_trgm_ops", 25, false),
    (14_291, Gist, "gist_trgm_ops", 25, false),
    (15_090, Gist, "gist_cube_ops", 15_000, true),
    (15_290, Gin, "gin__int_ops", ARRAYS, false),
    (15_291, Gist, "gist__int_ops", ARRAYS, false),
    (15_292, Gist, "gist__intbig_ops", ARRAYS, false),
];

/// An operator class.
pub struct Class {
    /// The class's OID.
    pub oid: u32,
    /// The index method that it belongs to.
    pub method: IndexMethod,
    /// The class's name.
    pub name: String,
    /// The OID of the type that it accepts.
    pub input: u32,
    /// It is the default for its method and type.
    pub is_default: bool,
    /// The OID and name of its family, if other classes may share that.
    pub family: Option<(u32, &'static str)>,
}

/// All classes.
pub static CLASSES: LazyLock<Vec<Class>> = LazyLock::new(|| {
    let class = |(oid, method, name, input, is_default): (_, _, &str, _, _)| Class {
        oid,
        method,
        name: name.to_owned(),
        input,
        is_default,
        family: None,
    };
    let mut all = Vec::from(OTHER_CLASSES.map(class));
    for (at, (oid, name, input, family, family_name, is_default)) in (0..).zip(BTREE_CLASSES) {
        let family = Some((family, family_name));
        all.push(Class { family, ..class((oid, Btree, name, input, is_default)) });
        all.push(class((10_200 + at, Hash, name, input, is_default)));
        let ty = name.trim_end_matches("_ops");
        if matches!(ty, "array" | "jsonb" | "oidvector") || ty.ends_with("pattern") {
            continue;
        }
        for (first, method, name, is_default) in [
            (10_300, Brin, format!("{ty}_minmax_ops"), is_default),
            (10_400, Brin, format!("{ty}_minmax_multi_ops"), false),
            (10_500, Brin, format!("{ty}_bloom_ops"), false),
            (14_400, Gin, format!("{ty}_ops"), is_default),
            (14_500, Gist, format!("gist_{ty}_ops"), is_default),
        ] {
            all.push(class((first + at, method, &name, input, is_default)));
        }
    }
    let mut oid = 14_930;
    for (ty, input, distances) in [
        ("vector", 14_600, "l2 ip cosine l1"),
        ("halfvec", 14_700, "l2 ip cosine l1"),
        ("sparsevec", 14_800, "l2 ip cosine l1"),
        ("bit", 1_560, "hamming jaccard"),
    ] {
        for name in distances.split(' ').map(|distance| format!("{ty}_{distance}_ops")) {
            all.push(class((oid, Hnsw, &name, input, false)));
            all.push(class((oid + 1, Ivfflat, &name, input, name == "vector_l2_ops")));
            oid += 2;
        }
    }
    all
});

/// Returns the input type of the classes for a column type.
fn input_type(ty: SqlType) -> u32 {
    match (ty.underlying().base(), ty.form()) {
        (SqlType::Varchar(_) | SqlType::Citext, _) => SqlType::Text.oid(),
        (SqlType::Cidr, _) => SqlType::Inet.oid(),
        (SqlType::Earth, _) => SqlType::Cube.oid(),
        (SqlType::Enum(_), _) => ENUMS,
        // An index encodes the elements as keys.
        (SqlType::Array(_), _) if ty.is_ordered() => ARRAYS,
        (_, Form::Range) => RANGES,
        (_, Form::Multirange) => MULTIRANGES,
        (_, Form::Oid) => SqlType::Oid.oid(),
        (ty, _) => ty.oid(),
    }
}

/// Finds the class with a name, or else the default class of a type.
fn find(method: IndexMethod, name: Option<&str>, ty: SqlType) -> Option<&'static Class> {
    let input = input_type(ty);
    CLASSES.iter().filter(|class| class.method == method).find(|class| match name {
        Some(name) => class.name == name,
        None => class.is_default && class.input == input,
    })
}

/// Returns the OID of an index column's class, or zero if it is not listed.
pub fn class_of(method: IndexMethod, name: Option<&str>, ty: SqlType) -> u32 {
    find(method, name, ty).map_or(0, |class| class.oid)
}

/// Lists the key positions whose classes belong to an extension, each with its type.
pub fn extensions_of(
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> Vec<(usize, SqlType, Extension)> {
    let columns = index.declared().iter().enumerate();
    let found = columns.filter_map(|(at, (id, _))| {
        let ty = table.columns[table.position(*id)?].ty;
        Some((at, ty, Extension::of_oid(class_of(index.method, index.class(at), ty))?))
    });
    found.collect()
}

/// Returns the error for a missing class, or for a missing default class.
pub fn undefined(method: IndexMethod, name: Option<&str>, ty: SqlType) -> SqlError {
    let text = match name {
        Some(name) => format!("operator class \"{name}\" does not exist"),
        None => format!("data type {} has no default operator class", ty.name()),
    };
    let text = format!("{text} for access method \"{}\"", method.name());
    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
}

/// Checks that a class, or the default one, accepts a type. Returns whether it is the default.
pub fn is_default(method: IndexMethod, name: Option<&str>, ty: SqlType) -> SqlResult<bool> {
    let default = find(method, None, ty);
    let shown = ty.base().name();
    // The list lacks the ordered classes of some types, each of which has only one.
    let is_unlisted = default.is_none() && matches!(method, Btree | Hash) && ty.is_ordered();
    let Some(name) = name else {
        if default.is_some() || is_unlisted {
            return Ok(true);
        }
        return Err(undefined(method, None, ty).hint(
            "You must specify an operator class for the index or define a default operator class for the data type.",
        ));
    };
    let Some(class) = find(method, Some(name), ty) else {
        let own = [&*ty.base().typname(), "range", "multirange", "record"].map(str::to_owned);
        let is_own = name.strip_suffix("_ops").is_some_and(|of| own.iter().any(|own| own == of));
        if is_own && matches!(method, Btree | Hash) {
            return Ok(true);
        }
        return Err(undefined(method, Some(name), ty));
    };
    let takes_strings = [SqlType::Text.oid(), SqlType::Char(None).oid()].contains(&class.input);
    if !(is_unlisted || class.input == input_type(ty) || takes_strings && ty.is_text()) {
        let text = format!("operator class \"{name}\" does not accept data type {shown}");
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
    }
    Ok(default.is_some_and(|default| default.oid == class.oid))
}
