//! Validates the storage parameters that a statement sets, by PostgreSQL's rules.
//!
//! A stored descriptor may hold invalid ones, so readers of parameters must expect any value.

use sql_catalog::descriptor::method::IndexMethod;
use sql_catalog::descriptor::ttl::is_reserved;
use sql_parse::{ConstraintKind, ConstraintSpec, CreateTable};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat};

use super::index_method;

/// The values of a parameter.
#[derive(Clone, Copy)]
enum Values {
    Integer(i32, i32),
    Real(f64, f64),
    Boolean,
    BooleanOrAuto,
}

use Values::{Boolean, BooleanOrAuto, Integer, Real};

use crate::errors::{invalid_value, not_supported};

const FILLFACTOR: (&str, Values) = ("fillfactor", Integer(10, 100));

/// The parameters of tables that also exist with the prefix `toast.`.
const VACUUM: &[(&str, Values)] = &[
    ("autovacuum_enabled", Boolean),
    ("autovacuum_freeze_max_age", Integer(100_000, 2_000_000_000)),
    ("autovacuum_freeze_min_age", Integer(0, 1_000_000_000)),
    ("autovacuum_freeze_table_age", Integer(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", Integer(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", Integer(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", Integer(0, 2_000_000_000)),
    ("autovacuum_vacuum_cost_delay", Real(0.0, 100.0)),
    ("autovacuum_vacuum_cost_limit", Integer(1, 10_000)),
    ("autovacuum_vacuum_insert_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_vacuum_insert_threshold", Integer(-1, i32::MAX)),
    ("autovacuum_vacuum_max_threshold", Integer(-1, i32::MAX)),
    ("autovacuum_vacuum_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_vacuum_threshold", Integer(0, i32::MAX)),
    ("log_autovacuum_min_duration", Integer(-1, i32::MAX)),
    ("vacuum_index_cleanup", BooleanOrAuto),
    ("vacuum_max_eager_freeze_failure_rate", Real(0.0, 1.0)),
    ("vacuum_truncate", Boolean),
];

/// The other parameters of tables.
const TABLE: &[(&str, Values)] = &[
    ("autovacuum_analyze_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_analyze_threshold", Integer(0, i32::MAX)),
    FILLFACTOR,
    ("parallel_workers", Integer(0, 1_024)),
    ("toast_tuple_target", Integer(128, 8_160)),
    ("user_catalog_table", Boolean),
];

const COLUMN: &[(&str, Values)] =
    &[("n_distinct", Real(-1.0, f64::MAX)), ("n_distinct_inherited", Real(-1.0, f64::MAX))];

fn of_method(method: IndexMethod) -> &'static [(&'static str, Values)] {
    match method {
        IndexMethod::Btree => &[
            FILLFACTOR,
            ("deduplicate_items", Boolean),
            ("vacuum_cleanup_index_scale_factor", Real(0.0, 1e10)),
        ],
        IndexMethod::Hash | IndexMethod::Spgist => &[FILLFACTOR],
        IndexMethod::Gin => {
            &[("fastupdate", Boolean), ("gin_pending_list_limit", Integer(64, i32::MAX))]
        }
        IndexMethod::Gist => &[FILLFACTOR, ("buffering", BooleanOrAuto)],
        IndexMethod::Brin => {
            &[("autosummarize", Boolean), ("pages_per_range", Integer(1, 131_072))]
        }
        IndexMethod::Hnsw => &[("m", Integer(2, 100)), ("ef_construction", Integer(4, 1_000))],
        IndexMethod::Ivfflat => &[("lists", Integer(1, 32_768))],
        IndexMethod::Bloom => &[("length", Integer(1, 4_096)), ("col1", Integer(1, 4_095))],
    }
}

pub(crate) fn boolean(text: &str) -> Option<bool> {
    let value = Datum::parse_text(SqlType::Bool, text, &TextFormat::UTC).ok()?;
    Some(value == Datum::Bool(true))
}

fn check_value(name: &str, value: &str, values: Values) -> SqlResult<()> {
    let malformed =
        |kind: &str| invalid_value(format!("invalid value for {kind} option \"{name}\": {value}"));
    let number = value.trim().parse::<f64>().ok().filter(|number| !number.is_nan());
    let (is_within, bounds) = match values {
        Boolean => return boolean(value).map(|_| ()).ok_or_else(|| malformed("boolean")),
        BooleanOrAuto if value.eq_ignore_ascii_case("auto") => return Ok(()),
        BooleanOrAuto => return boolean(value).map(|_| ()).ok_or_else(|| malformed("enum")),
        Integer(min, max) => {
            let number = number.ok_or_else(|| malformed("integer"))?.round_ties_even();
            (
                (f64::from(min)..=f64::from(max)).contains(&number),
                [min, max].map(|it| it.to_string()),
            )
        }
        Real(min, max) => {
            let number = number.ok_or_else(|| malformed("floating point"))?;
            ((min..=max).contains(&number), [min, max].map(|it| format!("{it:.6}")))
        }
    };
    if is_within {
        return Ok(());
    }
    Err(invalid_value(format!("value {value} out of bounds for option \"{name}\""))
        .detail(format!("Valid values are between \"{}\" and \"{}\".", bounds[0], bounds[1])))
}

/// Checks each parameter against the values that `find` returns for its name. `is_own` selects
/// Meridian's parameters, which other code checks.
fn check(
    parameters: &[(String, String)],
    is_own: impl Fn(&str) -> bool,
    find: impl Fn(&str) -> Option<Values>,
) -> SqlResult<()> {
    for (at, (name, value)) in parameters.iter().enumerate().filter(|(_, it)| !is_own(&it.0)) {
        let bare = name.strip_prefix("toast.").unwrap_or(name);
        let values = find(name).ok_or_else(|| match bare.split_once('.') {
            Some((prefix, _)) => {
                invalid_value(format!("unrecognized parameter namespace \"{prefix}\""))
            }
            None => invalid_value(format!("unrecognized parameter \"{bare}\"")),
        })?;
        if parameters[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(invalid_value(format!("parameter \"{bare}\" specified more than once")));
        }
        check_value(bare, value, values)?;
    }
    Ok(())
}

fn find_in(known: &[(&str, Values)], name: &str) -> Option<Values> {
    known.iter().find(|(known, _)| *known == name).map(|(_, values)| *values)
}

/// The parameter of release 0.3.0's colocation groups.
const COLOCATE: &str = "colocate";
const INSTEAD_OF_COLOCATE: &str =
    "Remove it, and keep each tenant's rows together with ALTER DATABASE ... DISTRIBUTE BY.";

/// Returns a warning if CREATE TABLE names a colocation group, as the dumps of release 0.3.0 do.
pub(super) fn colocation_warning(create: &CreateTable) -> Option<SqlError> {
    create.options.iter().find(|(name, _)| name == COLOCATE)?;
    let warning = SqlError::new(SqlState::WARNING, "parameter \"colocate\" has no effect");
    Some(warning.hint(INSTEAD_OF_COLOCATE))
}

/// Checks parameters of a table or materialized view.
pub(super) fn check_table(parameters: &[(String, String)], is_partitioned: bool) -> SqlResult<()> {
    if parameters.iter().any(|(name, _)| name == COLOCATE) {
        return Err(invalid_value("unrecognized parameter \"colocate\"").hint(INSTEAD_OF_COLOCATE));
    }
    let is_own = |name: &str| is_reserved(name) || super::locality::is_parameter(name);
    check(parameters, is_own, |name| match name.strip_prefix("toast.") {
        Some(name) => find_in(VACUUM, name),
        None if is_partitioned => None,
        None => find_in(TABLE, name).or_else(|| find_in(VACUUM, name)),
    })
}

/// Checks parameters of a column.
pub(super) fn check_column(parameters: &[(String, String)]) -> SqlResult<()> {
    check(parameters, |_| false, |name| find_in(COLUMN, name))
}

/// Checks parameters of an index.
pub(super) fn check_index(method: IndexMethod, parameters: &[(String, String)]) -> SqlResult<()> {
    let find = |name: &str| {
        // `col1` to `col32` have the same bounds.
        let column = name.strip_prefix("col").and_then(|number| number.parse::<u8>().ok());
        find_in(of_method(method), if matches!(column, Some(1..=32)) { "col1" } else { name })
    };
    check(parameters, |name| name == "zone", find)
}

/// Checks the parameters of the indexes behind constraints.
pub(super) fn check_keys<'c>(
    constraints: impl IntoIterator<Item = &'c ConstraintSpec>,
) -> SqlResult<()> {
    constraints.into_iter().try_for_each(|constraint| {
        let method = match &constraint.kind {
            ConstraintKind::Exclusion(exclusion) => exclusion.method.as_deref(),
            _ => None,
        };
        check_index(index_method::named(method)?, &constraint.options)
    })
}

/// Checks all parameters in CREATE TABLE, and returns those that the table keeps.
pub(super) fn of_new_table(create: &CreateTable) -> SqlResult<Vec<(String, String)>> {
    let mut parameters = create.options.clone();
    for (_, value) in parameters.extract_if(.., |(name, _)| name == "oids") {
        if boolean(&value) != Some(false) {
            return Err(not_supported("tables declared WITH OIDS are not supported"));
        }
    }
    parameters.retain(|(name, _)| name != COLOCATE);
    check_table(&parameters, create.partition_by.is_some())?;
    check_keys(&create.constraints)?;
    // There are no TOAST tables to hold parameters.
    parameters.retain(|(name, _)| !name.starts_with("toast."));
    Ok(parameters)
}
