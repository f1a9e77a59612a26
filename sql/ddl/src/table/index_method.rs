//! Checks that an access method supports an index's clauses and operators.

use sql_catalog::descriptor::method::{ExclusionOperator, IndexMethod};
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::row::key_column;
use sql_settings::operator_classes;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::errors::{invalid_value, not_supported, undefined_object, wrong_type};

/// Resolves the name in a USING clause.
pub(super) fn named(name: Option<&str>) -> SqlResult<IndexMethod> {
    let Some(name) = name else { return Ok(IndexMethod::Btree) };
    let found = IndexMethod::ALL.into_iter().find(|method| method.name() == name);
    found.ok_or_else(|| undefined_object(format!("access method \"{name}\" does not exist")))
}

/// Resolves the operator of an exclusion constraint's column.
pub(super) fn operator(name: &str) -> SqlResult<ExclusionOperator> {
    let found = ExclusionOperator::ALL.into_iter().find(|operator| operator.name() == name);
    found
        .ok_or_else(|| SqlError::unsupported(format!("operator {name} in an exclusion constraint")))
}

/// Checks the parameters of an operator class. Returns the class with them as SQL.
pub(super) fn class_clause(
    method: IndexMethod,
    class: &str,
    options: &[(String, String)],
) -> SqlResult<String> {
    let mut shown = Vec::new();
    for (name, value) in options {
        let has_signature = matches!(class, "gist_trgm_ops" | "gist_hstore_ops" | "tsvector_ops");
        let valid = match name.as_str() {
            "siglen" if method == IndexMethod::Gist && has_signature => 1.0..=2_024.0,
            "values_per_range" if class.ends_with("_multi_ops") => 8.0..=256.0,
            "n_distinct_per_range" if class.ends_with("_bloom_ops") => -1.0..=f64::from(i32::MAX),
            "false_positive_rate" if class.ends_with("_bloom_ops") => 0.0001..=0.25,
            _ => return Err(invalid_value(format!("unrecognized parameter \"{name}\""))),
        };
        if !value.parse::<f64>().is_ok_and(|value| valid.contains(&value)) {
            return Err(invalid_value(format!(
                "value {value} out of bounds for option \"{name}\""
            )));
        }
        shown.push(format!("{name}='{value}'"));
    }
    Ok(if shown.is_empty() { class.to_owned() } else { format!("{class} ({})", shown.join(", ")) })
}

/// Checks a new index.
pub(super) fn check(table: &TableDescriptor, index: &IndexDescriptor) -> SqlResult<()> {
    check_clauses(index)?;
    check_columns(table, index)
}

/// Checks the types of an index's key columns.
pub(super) fn check_columns(table: &TableDescriptor, index: &IndexDescriptor) -> SqlResult<()> {
    for at in 0..index.declared().len() {
        check_column(index, at, key_column(table, index, at)?.0)?;
    }
    Ok(())
}

/// Checks that the extensions of a new index's operator classes are installed.
pub(super) async fn check_extensions(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    for (at, ty, extension) in operator_classes::extensions_of(table, index) {
        if cx.bind_with(&[], |it| it.catalog.installed(extension)).await?.is_none() {
            let hint = format!("Run CREATE EXTENSION {}.", extension.name());
            return Err(operator_classes::undefined(index.method, index.class(at), ty).hint(hint));
        }
    }
    Ok(())
}

fn check_clauses(index: &IndexDescriptor) -> SqlResult<()> {
    use IndexMethod::{Btree, Gist, Hash, Spgist};
    let method = index.method;
    let is_tree = matches!(index.method, Gist | Spgist);
    let feature = match () {
        () if method == Btree => return Ok(()),
        () if index.unique => "unique indexes",
        () if !index.include.is_empty() && !is_tree => "included columns",
        () if index.declared().len() > 1
            && (matches!(method, Hash | Spgist) || method.is_vector()) =>
        {
            "multicolumn indexes"
        }
        () if index.is_exclusion() && !is_tree && method != Hash => "exclusion constraints",
        () if index.key.iter().any(|(_, descending)| *descending) => "ASC/DESC options",
        () if !index.other_nulls.is_empty() => "NULLS FIRST/LAST options",
        () if index.buckets > 0 && method != Hash => "hash sharding",
        () => return Ok(()),
    };
    Err(not_supported(format!("access method \"{}\" does not support {feature}", method.name())))
}

/// Checks that the key column at a position can have a type.
pub(super) fn check_column(index: &IndexDescriptor, at: usize, ty: SqlType) -> SqlResult<()> {
    operator_classes::is_default(index.method, index.class(at), ty)?;
    if index.method.is_vector() && ty.underlying().typmod() < 0 {
        return Err(invalid_value("column does not have dimensions"));
    }
    let Some(operator) = index.exclusion.get(at) else { return Ok(()) };
    let name = operator.name();
    let method = index.method.name();
    let is_range = ty.underlying().subtype().is_some()
        || *operator == ExclusionOperator::Overlaps && ty.is_network();
    if operator.takes_ranges() && !is_range || !ty.is_ordered() {
        let ty = ty.name();
        return Err(SqlError::unsupported(format!(
            "an exclusion constraint with {ty} {name} {ty}"
        )));
    }
    if *operator != ExclusionOperator::Equal
        && matches!(index.method, IndexMethod::Btree | IndexMethod::Hash)
    {
        let text = format!("operator {name} is not supported by access method \"{method}\"");
        return Err(wrong_type(text).hint("Add USING gist."));
    }
    Ok(())
}
