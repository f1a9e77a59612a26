//! Restores tables into a database with another locale.
//!
//! `rekey` builds their indexes in the new order. A table is refused if the locale also decides
//! which rows it may hold, where they lie, or what it has computed from them.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::family::{KeySource, Strategy};
use sql_statement::generation::may_differ_under;
use sql_values::error::SqlResult;
use sql_values::types::DatabaseLocale;

use crate::errors::refused;

/// Names a part of the table whose meaning may change with the locale.
fn dependent_part(table: &TableDescriptor, locale: &DatabaseLocale) -> Option<String> {
    let differs = |text: &str| may_differ_under(table, text, locale);
    for by in table.family.partitioning.iter() {
        let is_reordered = by.strategy == Strategy::Range && !table.locale.orders_like(locale);
        if by.key.iter().any(|part| {
            let ty = part.ty;
            let has_default = [&table.locale, locale]
                .iter()
                .any(|it| it.reordered(ty).is_some() || it.affects(ty));
            is_reordered && has_default
                || matches!(&part.of, KeySource::Expression(text) if differs(text))
        }) {
            return Some("its partition key".to_owned());
        }
    }
    if let Some(check) = table.checks.iter().find(|check| differs(&check.expr)) {
        return Some(format!("its constraint \"{}\"", check.name));
    }
    let mut columns = table.columns.iter();
    let column = columns.find(|it| table.generation(it).is_some_and(|text| differs(&text)))?;
    Some(match table.index_computing(column.id) {
        Some(index) => format!("its index \"{}\"", index.name),
        None => format!("its column \"{}\"", column.name),
    })
}

/// Gives a restored relation the locale of its new database.
pub(crate) fn adopt(table: &mut TableDescriptor, locale: &DatabaseLocale) -> SqlResult<()> {
    let is_alike =
        table.locale.orders_like(locale) && table.locale.case_rules() == locale.case_rules();
    if !is_alike && let Some(part) = dependent_part(table, locale) {
        let (name, own) = (&table.name, &table.locale);
        let text = format!(
            "cannot restore table \"{name}\" into a database with the locale \"{locale}\": {part} may depend on the locale \"{own}\""
        );
        return Err(refused(text).hint("Restore it into a database with its own locale."));
    }
    table.locale.clone_from(locale);
    Ok(())
}
