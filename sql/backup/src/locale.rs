//! Restores tables into a database with another locale.
//!
//! `rekey` builds their indexes in the new order. A table is refused if the locale also decides
//! which rows it may hold, where they lie, or what it has computed from them.

use sql_catalog::descriptor::family::{KeySource, Strategy};
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_statement::generation::may_differ_under;
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{DatabaseLocale, SqlType};

use crate::errors::refused;

/// Names a domain check within `ty` whose result may change with the locale.
fn dependent_check(
    table: &TableDescriptor,
    ty: SqlType,
    locale: &DatabaseLocale,
) -> Option<String> {
    let within = |ty| grow_stack(|| dependent_check(table, ty, locale));
    match ty.uncollated() {
        SqlType::Domain(domain) => {
            let domain = domain.get();
            // A domain's check reads like that of a table with the one column VALUE.
            let mut single =
                TableDescriptor::new(table.id, &table.schema, &table.name, table.kind.clone());
            single.columns.push(ColumnDescriptor::new(ColumnId(1), "value", ty.underlying()));
            single.locale.clone_from(&table.locale);
            let check = domain.checks.iter().find(|it| may_differ_under(&single, &it.expr, locale));
            check.map(|it| it.name.to_string()).or_else(|| within(domain.over))
        }
        SqlType::Array(_) => within(ty.element()?),
        SqlType::Range(range) | SqlType::Multirange(range) => within(range.get().subtype),
        SqlType::Composite(row) => row.get().fields.iter().find_map(|field| within(field.ty)),
        _ => None,
    }
}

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
    let mut stored = table.columns.iter().filter(|_| table.is_stored());
    if let Some(name) = stored.find_map(|it| dependent_check(table, it.ty, locale)) {
        return Some(format!("the domain constraint \"{name}\""));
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
        let name = &table.name;
        let own = &table.locale;
        let text = format!(
            "cannot restore table \"{name}\" into a database with the locale \"{locale}\": {part} may depend on the locale \"{own}\""
        );
        return Err(refused(text).hint("Restore it into a database with its own locale."));
    }
    table.locale.clone_from(locale);
    Ok(())
}
