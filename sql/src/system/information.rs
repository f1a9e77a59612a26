//! `information_schema`.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::trigger::{Event, TriggerDescriptor};
use sql_catalog::descriptor::view::{CheckOption, ViewDescriptor};
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Deferral, IndexDescriptor, ObjectKind, Persistence,
    TableDescriptor, TableId, TableKind,
};
use sql_catalog::function::EvalContext;
use sql_functions::trigger_parts;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, Measure, SqlType, UserType};

use super::relations::{is_view, query_of};
use super::sequences::{identity, show_defaults};
use super::{Builder, SystemTables, all_tables, text};

impl SystemTables<'_> {
    /// Rows of a table; none if it is always empty.
    pub(super) fn information(
        &self,
        rows: &mut Builder<'_>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<()> {
        let database = text(ctx.catalog.database());
        if rows.table.name == "schemata" {
            for schema in rows.schemas.clone().into_keys() {
                let owner = rows.known.owner(&rows.known.schema(&schema));
                rows.add(&[
                    ("catalog_name", database.clone()),
                    ("schema_name", text(schema)),
                    ("schema_owner", owner),
                ]);
            }
            return Ok(());
        }
        if rows.table.name == "sequences" {
            return self.information_sequences(rows, ctx);
        }
        if rows.table.name == "columns" {
            let mut tables = all_tables(ctx)?;
            tables.retain(|table| {
                table.sequence().is_none()
                    && rows.wanted.equal.iter().all(|(column, value)| {
                        match (column.as_str(), value) {
                            ("table_name", Datum::Text(name)) => **name == *table.name,
                            ("table_schema", Datum::Text(name)) => **name == *table.schema,
                            _ => true,
                        }
                    })
            });
            let mut shown = tables.clone();
            show_defaults(&mut shown, ctx);
            for (table, shown) in tables.into_iter().zip(shown) {
                columns(rows, &database, &table, &shown, ctx)?;
            }
            return Ok(());
        }
        if rows.table.name == "views" {
            for table in all_tables(ctx)?.iter().filter(|table| is_view(table)) {
                views(rows, &database, table, ctx)?;
            }
            return Ok(());
        }
        if rows.table.name == "triggers" {
            for table in all_tables(ctx)? {
                triggers(rows, &database, &table, ctx)?;
            }
            return Ok(());
        }
        type Add = fn(&mut Builder<'_>, &Datum, &TableDescriptor, &Tables);
        let add: Add = match rows.table.name.as_str() {
            "tables" => |rows, database, table, _| tables(rows, database, table),
            "table_constraints" => |rows, database, table, _| constraints(rows, database, table),
            "key_column_usage" => key_columns,
            "constraint_column_usage" => used_columns,
            "referential_constraints" => references,
            "check_constraints" => |rows, database, table, _| checks(rows, database, table),
            _ => return Ok(()),
        };
        let tables = all_tables(ctx)?.into_iter().filter(|table| table.sequence().is_none());
        let all = Tables(tables.map(|table| (table.id, table)).collect());
        for table in all.0.values() {
            add(rows, &database, table, &all);
        }
        Ok(())
    }
}

/// Every table that is no sequence, by id.
struct Tables(BTreeMap<TableId, Arc<TableDescriptor>>);

impl Tables {
    fn table(&self, id: TableId) -> Option<&TableDescriptor> {
        self.0.get(&id).map(|table| &**table)
    }

    /// An index of a table by its oid.
    fn index(&self, id: TableId, oid: u32) -> Option<(&TableDescriptor, &IndexDescriptor)> {
        let table = self.table(id)?;
        Some((table, table.indexes.iter().find(|index| index.oid == oid)?))
    }
}

fn yes(value: bool) -> Datum {
    text(if value { "YES" } else { "NO" })
}

fn visible(table: &TableDescriptor) -> impl Iterator<Item = &ColumnDescriptor> {
    table.columns.iter().filter(|column| !column.hidden)
}

fn tables(rows: &mut Builder<'_>, database: &Datum, table: &TableDescriptor) {
    // Materialized views are none of the standard's.
    if table.object_kind() == ObjectKind::MaterializedView {
        return;
    }
    let stored = table.kind == TableKind::Stored;
    let is_table = stored || (table.schema == "pg_catalog" && table.id.0 < 12_000);
    let can_insert = |view: &ViewDescriptor| view.updatable && !view.written.is_empty();
    let kind = match table.persistence {
        Persistence::Temporary(_) => "LOCAL TEMPORARY",
        _ if is_table => "BASE TABLE",
        _ => "VIEW",
    };
    rows.add(&[
        ("table_catalog", database.clone()),
        ("table_schema", text(table.schema.as_str())),
        ("table_name", text(table.name.as_str())),
        ("table_type", text(kind)),
        ("is_insertable_into", yes(stored || table.view.as_ref().is_some_and(can_insert))),
        ("is_typed", yes(false)),
    ]);
}

/// What a type's measure is in the columns of the view.
#[derive(Default)]
struct Sizes {
    characters: Option<i32>,
    octets: Option<i32>,
    precision: Option<i32>,
    radix: Option<i32>,
    scale: Option<i32>,
    seconds: Option<i32>,
}

/// What the view gives for the octets of strings of any length.
const OCTETS_MAX: i32 = 1 << 30;

fn sizes(ty: SqlType) -> Sizes {
    match (ty.def().measure)(ty) {
        Measure::None => Sizes::default(),
        Measure::Number { precision, radix, scale } => {
            Sizes { precision, radix: Some(radix), scale, ..Sizes::default() }
        }
        Measure::Characters(length) => {
            let characters = length.map(|length| i32::try_from(length).unwrap_or(i32::MAX));
            let octets = characters.map_or(OCTETS_MAX, |length| length.saturating_mul(4));
            Sizes { characters, octets: Some(octets), ..Sizes::default() }
        }
        Measure::Seconds(digits) => Sizes { seconds: Some(digits.into()), ..Sizes::default() },
    }
}

fn columns(
    rows: &mut Builder<'_>,
    database: &Datum,
    table: &TableDescriptor,
    shown: &TableDescriptor,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    for ((column, shown), number) in visible(table).zip(visible(shown)).zip(1..) {
        let (ty, collation) =
            (column.ty.uncollated(), column.ty.collation().map(|known| &known.def));
        let sizes = sizes(ty);
        let or_null = |value: Option<i32>| value.map_or(Datum::Null, Datum::Int4);
        let (name, schema) = match ty {
            SqlType::Array(_) => match ty.element().and_then(UserType::of) {
                Some(ty) => ("ARRAY".into(), ty.schema()),
                None => ("ARRAY".into(), "pg_catalog"),
            },
            // Of a domain what it is over.
            ty => match UserType::of(ty.underlying()) {
                Some(ty) => ("USER-DEFINED".into(), ty.schema()),
                None => (ty.base().name(), "pg_catalog"),
            },
        };
        let domain = UserType::of(ty).filter(|_| matches!(ty, SqlType::Domain(_)));
        let default = shown.default.as_deref().filter(|_| column.identity.is_none());
        let default = match default.filter(|default| *default != "NULL") {
            Some(default) => text(ctx.catalog.shown_expression(default)?),
            None => Datum::Null,
        };
        let mut values = vec![
            ("table_catalog", database.clone()),
            ("table_schema", text(table.schema.as_str())),
            ("table_name", text(table.name.as_str())),
            ("column_name", text(column.name.as_str())),
            ("ordinal_position", Datum::Int4(number)),
            ("column_default", default),
            ("is_nullable", yes(!column.not_null)),
            ("data_type", text(name)),
            ("character_maximum_length", or_null(sizes.characters)),
            ("character_octet_length", or_null(sizes.octets)),
            ("numeric_precision", or_null(sizes.precision)),
            ("numeric_precision_radix", or_null(sizes.radix)),
            ("numeric_scale", or_null(sizes.scale)),
            ("datetime_precision", or_null(sizes.seconds)),
            ("collation_catalog", collation.map_or(Datum::Null, |_| database.clone())),
            ("collation_schema", collation.map_or(Datum::Null, |def| text(def.schema.as_str()))),
            ("collation_name", collation.map_or(Datum::Null, |def| text(def.name.as_str()))),
            ("udt_catalog", database.clone()),
            ("udt_schema", text(schema)),
            ("udt_name", text(ty.underlying().typname())),
            ("domain_catalog", domain.map_or(Datum::Null, |_| database.clone())),
            ("domain_schema", domain.map_or(Datum::Null, |domain| text(domain.schema()))),
            ("domain_name", domain.map_or(Datum::Null, |domain| text(domain.name()))),
            ("dtd_identifier", text(number.to_string())),
            ("is_self_referencing", yes(false)),
            ("is_generated", text(if column.generated.is_some() { "ALWAYS" } else { "NEVER" })),
            ("generation_expression", column.generated.as_deref().map_or(Datum::Null, text)),
            (
                "is_updatable",
                yes(match &table.view {
                    Some(view) => view.written.contains(&column.id),
                    None => table.kind == TableKind::Stored,
                }),
            ),
        ];
        values.extend(identity(ctx, column)?);
        rows.add(&values);
    }
    Ok(())
}

/// Whose a constraint is: its own names, then its table's.
fn constraint<'t>(
    database: &Datum,
    table: &'t TableDescriptor,
    name: &'t str,
) -> Vec<(&'t str, Datum)> {
    let mut values = named("constraint", database, table, name);
    values.extend(of_table(database, table));
    values
}

fn of_table<'t>(database: &Datum, table: &'t TableDescriptor) -> [(&'t str, Datum); 3] {
    [
        ("table_catalog", database.clone()),
        ("table_schema", text(table.schema.as_str())),
        ("table_name", text(table.name.as_str())),
    ]
}

/// A constraint's name in full, as `constraint` or `unique_constraint`.
fn named<'t>(
    what: &str,
    database: &Datum,
    table: &'t TableDescriptor,
    name: &'t str,
) -> Vec<(&'t str, Datum)> {
    let columns = match what {
        "constraint" => ["constraint_catalog", "constraint_schema", "constraint_name"],
        _ => ["unique_constraint_catalog", "unique_constraint_schema", "unique_constraint_name"],
    };
    let values = [database.clone(), text(table.schema.as_str()), text(name)];
    columns.into_iter().zip(values).collect()
}

fn constraints(rows: &mut Builder<'_>, database: &Datum, table: &TableDescriptor) {
    let keys = table.indexes.iter().filter(|index| index.constraint).map(|index| {
        let kind = if index.primary { "PRIMARY KEY" } else { "UNIQUE" };
        (index.name.as_str(), kind, index.deferral)
    });
    let checks = table.checks.iter().map(|check| (check.name.as_str(), "CHECK", Deferral::Never));
    let foreign =
        table.foreign_keys.iter().map(|key| (key.name.as_str(), "FOREIGN KEY", key.deferral));
    for (name, kind, deferral) in keys.chain(checks).chain(foreign) {
        let mut values = constraint(database, table, name);
        values.push(("constraint_type", text(kind)));
        values.push(("is_deferrable", yes(deferral != Deferral::Never)));
        values.push(("initially_deferred", yes(deferral == Deferral::Initially)));
        values.push(("enforced", yes(true)));
        if kind == "UNIQUE" {
            let index = table.indexes.iter().find(|index| index.name == name);
            let nulls_equal = index.is_some_and(|index| index.nulls_equal);
            values.push(("nulls_distinct", yes(!nulls_equal)));
        }
        rows.add(&values);
    }
}

fn column_text(table: &TableDescriptor, id: ColumnId) -> Datum {
    table.position(id).map_or(Datum::Null, |at| text(table.columns[at].name.as_str()))
}

/// `key_column_usage`: the columns of keys, and those that refer to others.
fn key_columns(rows: &mut Builder<'_>, database: &Datum, table: &TableDescriptor, all: &Tables) {
    for index in table.indexes.iter().filter(|index| index.constraint) {
        for ((id, _), number) in index.key.iter().zip(1..) {
            let mut values = constraint(database, table, &index.name);
            values.push(("column_name", column_text(table, *id)));
            values.push(("ordinal_position", Datum::Int4(number)));
            rows.add(&values);
        }
    }
    for key in &table.foreign_keys {
        let unique = all.index(key.target, key.target_index);
        for ((id, to), number) in key.columns.iter().zip(&key.target_columns).zip(1..) {
            let place = unique.and_then(|(_, index)| index.key.iter().position(|(id, _)| id == to));
            let place = place.map_or(Datum::Null, |place| Datum::Int4(place as i32 + 1));
            let mut values = constraint(database, table, &key.name);
            values.push(("column_name", column_text(table, *id)));
            values.push(("ordinal_position", Datum::Int4(number)));
            values.push(("position_in_unique_constraint", place));
            rows.add(&values);
        }
    }
}

/// `constraint_column_usage`: the columns that constraints are about, of foreign keys those that they refer to.
fn used_columns(rows: &mut Builder<'_>, database: &Datum, table: &TableDescriptor, all: &Tables) {
    let mut add = |of: &TableDescriptor, name: &str, ids: &[ColumnId]| {
        for id in ids {
            let mut values = named("constraint", database, table, name);
            values.extend(of_table(database, of));
            values.push(("column_name", column_text(of, *id)));
            rows.add(&values);
        }
    };
    for index in table.indexes.iter().filter(|index| index.constraint) {
        let ids: Vec<_> = index.key.iter().map(|(id, _)| *id).collect();
        add(table, &index.name, &ids);
    }
    for check in &table.checks {
        add(table, &check.name, &check.columns);
    }
    for key in &table.foreign_keys {
        if let Some(target) = all.table(key.target) {
            add(target, &key.name, &key.target_columns);
        }
    }
}

fn references(rows: &mut Builder<'_>, database: &Datum, table: &TableDescriptor, all: &Tables) {
    for key in &table.foreign_keys {
        let mut values = named("constraint", database, table, &key.name);
        if let Some((target, index)) = all.index(key.target, key.target_index)
            && index.constraint
        {
            values.extend(named("unique_constraint", database, target, &index.name));
        }
        values.push(("match_option", text(if key.match_full { "FULL" } else { "NONE" })));
        values.push(("update_rule", text(key.on_update.keyword())));
        values.push(("delete_rule", text(key.on_delete.keyword())));
        rows.add(&values);
    }
}

fn views(
    rows: &mut Builder<'_>,
    database: &Datum,
    table: &TableDescriptor,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    let mut values = of_table(database, table).to_vec();
    let view = table.view.as_ref();
    let check = match view.and_then(|view| view.check) {
        None => "NONE",
        Some(CheckOption::Local) => "LOCAL",
        Some(CheckOption::Cascaded) => "CASCADED",
    };
    let is_updatable = yes(view.is_some_and(|view| view.updatable && !view.written.is_empty()));
    values.push(("view_definition", query_of(table, ctx)?));
    values.push(("check_option", text(check)));
    values.push(("is_updatable", is_updatable.clone()));
    values.push(("is_insertable_into", is_updatable));
    for (column, event) in [
        ("is_trigger_updatable", Event::Update),
        ("is_trigger_deletable", Event::Delete),
        ("is_trigger_insertable_into", Event::Insert),
    ] {
        values.push((column, yes(table.has_instead(event))));
    }
    rows.add(&values);
    Ok(())
}

/// One row for each event of a trigger.
fn triggers(
    rows: &mut Builder<'_>,
    database: &Datum,
    table: &TableDescriptor,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    for (at, trigger) in table.triggers.iter().enumerate() {
        let (action, condition) = trigger_parts(ctx, trigger)?;
        for event in trigger.events.iter().filter(|event| *event != Event::Truncate) {
            let is_alike = |other: &&TriggerDescriptor| {
                other.events.has(event)
                    && other.is_row == trigger.is_row
                    && other.timing == trigger.timing
            };
            let order = table.triggers[..=at].iter().filter(is_alike).count();
            let name = |name: &Option<String>| name.as_deref().map_or(Datum::Null, text);
            rows.add(&[
                ("trigger_catalog", database.clone()),
                ("trigger_schema", text(table.schema.as_str())),
                ("trigger_name", text(trigger.name.as_str())),
                ("event_manipulation", text(event.keyword())),
                ("event_object_catalog", database.clone()),
                ("event_object_schema", text(table.schema.as_str())),
                ("event_object_table", text(table.name.as_str())),
                ("action_order", Datum::Int4(order as i32)),
                (
                    "action_condition",
                    condition.as_ref().map_or(Datum::Null, |text| Datum::text(format!("({text})"))),
                ),
                ("action_statement", text(action.as_str())),
                ("action_orientation", text(if trigger.is_row { "ROW" } else { "STATEMENT" })),
                ("action_timing", text(trigger.timing.keyword())),
                ("action_reference_old_table", name(&trigger.old_table)),
                ("action_reference_new_table", name(&trigger.new_table)),
            ]);
        }
    }
    Ok(())
}

fn checks(rows: &mut Builder<'_>, database: &Datum, table: &TableDescriptor) {
    for check in &table.checks {
        let mut values = constraint(database, table, &check.name);
        values.push(("check_clause", text(format!("({})", check.expr))));
        rows.add(&values);
    }
}
