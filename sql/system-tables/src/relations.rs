//! `pg_class`, `pg_attribute`, `pg_index`, `pg_constraint` and the views derived from them.

use std::cell::LazyCell;
use std::sync::Arc;

use sql_catalog::descriptor::distribution;
use sql_catalog::descriptor::family::{KeyPart, KeySource};
use sql_catalog::descriptor::method::{ExclusionOperator, IndexMethod};
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::descriptor::view::CheckOption;
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, ColumnTuning, Deferral, Descriptor, Identity, IndexDescriptor,
    Persistence, RelationKind, TableDescriptor,
};
use sql_catalog::function::{EvalContext, ParamType};
use sql_catalog::partition::bound_text;
use sql_catalog::system::{ZONE_LABEL, check_oid, default_oid, is_view, row_type};
use sql_functions::{index_options, io, registry, shown_index_definition};
use sql_settings::operator_classes::class_of;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, Form, MAX_NAME, SqlType, TypeId, UserType, cut_bytes};

use super::{Builder, SystemTables, letter, letter_or_blank, lookup, oids, text};

/// PostgreSQL's page size, the unit of `relpages`.
const PAGE_BYTES: u64 = 8_192;

/// The OIDs of the polymorphic types.
const ANY_ARRAY: u32 = 2_277;
const ANY_ENUM: u32 = 3_500;
const ANY_RANGE: u32 = 3_831;
const ANY_MULTIRANGE: u32 = 4_537;

/// The types of a table's rows, and of arrays of them.
pub(super) fn row_types(rows: &mut Builder<'_>, table: &TableDescriptor) {
    let element = row_type(table);
    let array = element | 1;
    for (oid, is_array) in [(element, false), (array, true)] {
        let functions = LazyCell::new(|| {
            io::of_type(if is_array { TypeId::Text.array() } else { SqlType::Record })
        });
        let name = || format!("{}{}", if is_array { "_" } else { "" }, table.name);
        let letter_of = |plain, array| letter(if is_array { array } else { plain });
        let oid_of = |plain, array| Datum::Oid(if is_array { array } else { plain });
        add_row!(
            rows,
            [
                ("oid", Datum::Oid(oid)),
                ("typname", text(cut_bytes(&name(), MAX_NAME))),
                ("typnamespace", rows.schema_of(table)),
                ("typowner", Datum::Oid(table.rights.own.owner)),
                ("typlen", Datum::Int2(-1)),
                ("typtype", letter_of('c', 'b')),
                ("typcategory", letter_of('C', 'A')),
                ("typisdefined", Datum::Bool(true)),
                ("typdelim", letter(',')),
                ("typrelid", oid_of(table.id.0, 0)),
                ("typelem", oid_of(0, element)),
                ("typarray", oid_of(array, 0)),
                ("typsubscript", Datum::Oid(functions.subscript)),
                ("typinput", Datum::Oid(functions.input)),
                ("typoutput", Datum::Oid(functions.output)),
                ("typreceive", Datum::Oid(functions.receive)),
                ("typsend", Datum::Oid(functions.send)),
                ("typanalyze", Datum::Oid(functions.analyze)),
                ("typalign", letter('d')),
                ("typstorage", letter('x')),
                ("typtypmod", Datum::Int4(-1)),
            ]
        );
    }
}

impl SystemTables<'_> {
    /// Fills a system table about relations. Returns false for other tables.
    pub(super) fn relations(
        &self,
        rows: &mut Builder<'_>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<bool> {
        let add: fn(&mut Builder<'_>, &TableDescriptor) = match rows.table.name.as_str() {
            "pg_class" => |rows, table| class_row(rows, table, None),
            "pg_attribute" => attributes,
            "pg_attrdef" => defaults,
            "pg_index" => indexes,
            "pg_constraint" => constraints,
            "pg_tables" => tables_view,
            "pg_indexes" => return indexes_view(rows, ctx).map(|()| true),
            "pg_rewrite" => return super::view_rules::rules(rows, ctx).map(|()| true),
            "pg_inherits" => inherits,
            "pg_partitioned_table" => partitioned,
            "pg_trigger" => triggers,
            "pg_policy" => super::policies::catalog,
            "pg_policies" => return super::policies::view(rows, ctx).map(|()| true),
            _ => return Ok(false),
        };
        let all = lookup::descriptors(rows, ctx)?;
        let mut tables: Vec<_> = all.iter().filter_map(Descriptor::relation).collect();
        tables.retain(|table| rows.may_want(table));
        for id in tables.iter().flat_map(|table| &table.family.parents) {
            if let Some(parent) = ctx.catalog.table_by_id(*id)? {
                rows.families.insert(*id, parent);
            }
        }
        if rows.table.name == "pg_index" {
            for table in tables.iter().filter(|table| named_indexes(table).next().is_some()) {
                load_partitions(rows, table, ctx)?;
            }
        }
        for table in tables {
            add(rows, table);
            if rows.table.name == "pg_class" {
                index_classes(rows, table, ctx);
            }
        }
        for descriptor in &all {
            match (rows.table.name.as_str(), descriptor.user_type()) {
                ("pg_class", Some(ty @ UserType::Composite(_))) => {
                    class_row(rows, &as_relation(descriptor), Some(ty));
                }
                ("pg_attribute", Some(UserType::Composite(_))) => {
                    attributes(rows, &as_relation(descriptor));
                }
                ("pg_constraint", Some(ty)) => domain_constraints(rows, ty),
                _ => {}
            }
        }
        Ok(true)
    }
}

/// Returns a composite type as a relation without storage, whose columns are its attributes.
fn as_relation(composite: &Descriptor) -> TableDescriptor {
    let mut columns = Vec::new();
    if let Some(UserType::Composite(ty)) = composite.user_type() {
        for (field, id) in ty.get().fields.iter().zip(1..) {
            columns.push(ColumnDescriptor::new(ColumnId(id), &*field.name, field.ty));
        }
    }
    let id = composite.id;
    let kind = RelationKind::Virtual;
    let mut table = TableDescriptor::new(id, &composite.schema, &composite.name, kind);
    table.rights = composite.rights.clone();
    table.with_columns(columns)
}

/// Returns the highest `attnum`.
fn last_attribute(table: &TableDescriptor) -> u16 {
    visible(table).map(|column| column.id.0).max().unwrap_or(0)
}

fn option_array(options: &[(String, String)]) -> Datum {
    let all = options.iter().map(|(name, value)| text(format!("{name}={value}")));
    if options.is_empty() { Datum::Null } else { Datum::Array(all.collect()) }
}

/// `typstorage`: how long values would be stored.
pub(super) fn storage(ty: SqlType) -> char {
    match ty.underlying() {
        SqlType::Numeric(_) | SqlType::Inet | SqlType::Cidr => 'm',
        ty if ty.typlen() < 0 => 'x',
        _ => 'p',
    }
}

/// The query of a view, as the catalog shows it.
pub(super) fn query_of(table: &TableDescriptor, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
    Ok(ctx.catalog.display_query(table, false)?.map_or(Datum::Null, text))
}

/// `relpersistence`.
fn persistence(table: &TableDescriptor) -> Datum {
    letter(match table.persistence {
        Persistence::Permanent => 'p',
        Persistence::Unlogged => 'u',
        Persistence::Temporary(_) => 't',
    })
}

/// Returns `reloptions`, including a view's security and check options.
fn options(table: &TableDescriptor) -> Datum {
    let Some(view) = table.view().filter(|_| !table.is_stored()) else {
        // PostgreSQL would refuse it in a dump.
        let shown = table.options.iter().filter(|(name, _)| name != distribution::PARAMETER);
        return option_array(&shown.cloned().collect::<Vec<_>>());
    };
    let switches = view.options.iter().map(|(name, is)| text(format!("{name}={is}")));
    let check = view.check.map(|check| match check {
        CheckOption::Local => text("check_option=local"),
        CheckOption::Cascaded => text("check_option=cascaded"),
    });
    let all: Vec<Datum> = switches.chain(check).collect();
    if all.is_empty() { Datum::Null } else { Datum::Array(all.into()) }
}

pub(super) fn named_indexes(table: &TableDescriptor) -> impl Iterator<Item = &IndexDescriptor> {
    table.indexes.iter().filter(|index| !index.name.is_empty())
}

pub(super) fn visible(table: &TableDescriptor) -> impl Iterator<Item = &ColumnDescriptor> {
    table.columns.iter().filter(|column| !column.hidden)
}

/// Also true for the constraints that PostgreSQL enforces with triggers.
fn has_triggers(table: &TableDescriptor) -> bool {
    let is_deferrable = |index: &IndexDescriptor| index.deferral != Deferral::Never;
    !table.foreign_keys.is_empty()
        || !table.references.is_empty()
        || !table.triggers.is_empty()
        || !table.is_partitioned() && table.indexes.iter().any(is_deferrable)
}

/// Adds a `pg_class` row. `composite` is the type for which `table` stands, if any.
fn class_row(rows: &mut Builder<'_>, table: &TableDescriptor, composite: Option<UserType>) {
    let parents = rows.parents(table);
    let bound = parents.first().and_then(|parent| {
        let by = parent.family.partitioning.as_ref()?;
        Some(bound_text(by, parent.family.bound_of(table.id)?))
    });
    let is_partition = table.family.is_partition && !rows.is_detached(table);
    let is_view = is_view(table);
    let is_sequence = table.sequence().is_some();
    let kind = match () {
        () if composite.is_some() => 'c',
        () if is_sequence => 'S',
        () if is_view => 'v',
        () if table.view().is_some() => 'm',
        () if table.is_partitioned() => 'p',
        () => 'r',
    };
    let summary = rows.summary(table);
    let (tuples, pages) = match summary.analyzed_rows {
        _ if is_sequence => (1.0, 1),
        Some(count) => (count as f32, summary.bytes.div_ceil(PAGE_BYTES)),
        None => (-1.0, 0),
    };
    add_row!(
        rows,
        [
            ("oid", Datum::Oid(table.id.0)),
            ("relname", text(table.name.as_str())),
            ("relnamespace", rows.schema_of(table)),
            (
                "reltype",
                Datum::Oid(if is_sequence {
                    0
                } else {
                    composite.map_or(row_type(table), UserType::oid)
                }),
            ),
            ("relowner", Datum::Oid(table.rights.own.owner)),
            ("relacl", rows.known.grants(&table.rights.own)),
            (
                "relam",
                Datum::Oid(
                    match is_view || is_sequence || table.is_partitioned() || composite.is_some() {
                        true => 0,
                        false => oids::HEAP,
                    },
                ),
            ),
            (
                "relfilenode",
                Datum::Oid(if matches!(kind, 'c' | 'p' | 'v') { 0 } else { table.id.0 })
            ),
            ("reltuples", Datum::Float4(tuples)),
            ("relpages", Datum::Int4(i32::try_from(pages).unwrap_or(i32::MAX))),
            ("relhasindex", Datum::Bool(named_indexes(table).next().is_some())),
            ("relpersistence", persistence(table)),
            ("reloptions", options(table)),
            ("relkind", letter(kind)),
            ("relnatts", Datum::Int2(last_attribute(table) as i16)),
            ("relhastriggers", Datum::Bool(has_triggers(table))),
            ("relchecks", Datum::Int2(table.checks.len() as i16)),
            ("relhasrules", Datum::Bool(table.view().is_some())),
            ("relrowsecurity", Datum::Bool(table.row_security.is_enabled)),
            ("relforcerowsecurity", Datum::Bool(table.row_security.is_forced)),
            ("relispopulated", Datum::Bool(table.view().is_none_or(|view| view.populated))),
            (
                "relreplident",
                letter(if table.is_stored() { table.replica_identity.unwrap_or('d') } else { 'n' }),
            ),
            ("relhassubclass", Datum::Bool(table.has_family())),
            ("relispartition", Datum::Bool(is_partition)),
            ("relpartbound", bound.map_or(Datum::Null, text)),
        ]
    );
}

fn index_classes(rows: &mut Builder<'_>, table: &TableDescriptor, ctx: &EvalContext<'_>) {
    for index in named_indexes(table) {
        if !rows.may_have("oid", index.oid) {
            continue;
        }
        let options = || index_options(index, ctx.catalog.comment(index.oid, ZONE_LABEL));
        add_row!(
            rows,
            [
                ("oid", Datum::Oid(index.oid)),
                ("relname", text(index.name.as_str())),
                ("reloptions", option_array(&options())),
                ("relnamespace", rows.schema_of(table)),
                ("relowner", Datum::Oid(table.rights.own.owner)),
                ("relam", Datum::Oid(index.method.oid())),
                ("relfilenode", Datum::Oid(if table.is_partitioned() { 0 } else { index.oid })),
                (
                    "relhassubclass",
                    Datum::Bool(table.is_partitioned() && !table.family.children.is_empty()),
                ),
                ("reltuples", Datum::Float4(rows.summary(table).analyzed_rows.unwrap_or(0) as f32)),
                ("relpersistence", persistence(table)),
                ("relkind", letter(if table.is_partitioned() { 'I' } else { 'i' })),
                ("relispartition", Datum::Bool(index.parent.is_some())),
                ("relnatts", Datum::Int2((index.declared().len() + index.include.len()) as i16)),
                ("relispopulated", Datum::Bool(true)),
                ("relreplident", letter('n')),
            ]
        );
    }
}

fn attribute(
    rows: &mut Builder<'_>,
    relation: u32,
    number: i16,
    column: &ColumnDescriptor,
    above: usize,
    rights: Option<&Rights>,
) {
    let ty = column.ty;
    let identity = column.identity.map(|it| if matches!(it, Identity::Always) { 'a' } else { 'd' });
    let generated =
        column.generated.as_ref().map(|_| if column.is_computed_on_read { 'v' } else { 's' });
    add_row!(
        rows,
        [
            ("attrelid", Datum::Oid(relation)),
            ("attname", text(column.name.as_str())),
            ("atttypid", Datum::Oid(ty.oid())),
            ("attstattarget", Datum::Int4(column.tuning.statistics.unwrap_or(-1))),
            ("attlen", Datum::Int2(ty.typlen())),
            ("attnum", Datum::Int2(number)),
            ("attndims", Datum::Int4(i32::from(matches!(ty.uncollated(), SqlType::Array(_))))),
            ("attcacheoff", Datum::Int4(-1)),
            ("atttypmod", Datum::Int4(ty.typmod())),
            ("attbyval", Datum::Bool(ty.is_by_value())),
            ("attalign", letter(ty.def().align)),
            ("attstorage", letter(column.tuning.storage.unwrap_or_else(|| storage(ty)))),
            ("attcompression", letter_or_blank(column.tuning.compression)),
            ("attoptions", option_array(&column.tuning.options)),
            ("attnotnull", Datum::Bool(column.not_null)),
            ("atthasdef", Datum::Bool(shown_default(column).is_some())),
            ("attidentity", letter_or_blank(identity)),
            ("attgenerated", letter_or_blank(generated)),
            ("attislocal", Datum::Bool(!column.inherited)),
            ("attinhcount", Datum::Int4(above as i32)),
            ("attcollation", Datum::Oid(ty.collation_oid())),
            ("attacl", rights.map_or(Datum::Null, |rights| rows.known.grants(rights))),
        ]
    );
}

fn dropped_attribute(rows: &mut Builder<'_>, table: &TableDescriptor, number: u16) {
    rows.add(&[
        ("attrelid", Datum::Oid(table.id.0)),
        ("attname", text(format!("........pg.dropped.{number}........"))),
        ("attnum", Datum::Int2(number as i16)),
        ("attlen", Datum::Int2(-1)),
        ("attcacheoff", Datum::Int4(-1)),
        ("atttypmod", Datum::Int4(-1)),
        ("attalign", letter('i')),
        ("attstorage", letter('p')),
        ("attisdropped", Datum::Bool(true)),
        ("attislocal", Datum::Bool(true)),
    ]);
}

fn attributes(rows: &mut Builder<'_>, table: &TableDescriptor) {
    let parents = rows.parents(table);
    let mut next = 1;
    let is_wanted = rows.may_have("attrelid", table.id.0);
    for column in visible(table).filter(|_| is_wanted) {
        // Clients expect a row for every number. Hidden columns leave gaps too.
        (next..column.id.0).for_each(|number| dropped_attribute(rows, table, number));
        next = column.id.0 + 1;
        let above = parents.iter().filter(|parent| parent.counterpart(column).is_some()).count();
        let rights = table.rights.parts.get(&column.id.0.into());
        attribute(rows, table.id.0, column.id.0 as i16, column, above, rights);
    }
    for index in named_indexes(table) {
        if !rows.may_have("attrelid", index.oid) {
            continue;
        }
        let mut names = Vec::new();
        for (id, number) in index.declared().iter().map(|(id, _)| id).chain(&index.include).zip(1..)
        {
            if let Some(at) = table.position(*id) {
                // Naming an expression means parsing it.
                let name =
                    rows.slot("attname").map(|_| index_attribute_name(&table.columns[at], &names));
                let name = name.unwrap_or_default();
                names.push(name.clone());
                let column = ColumnDescriptor {
                    name,
                    default: None,
                    generated: None,
                    identity: None,
                    inherited: false,
                    tuning: ColumnTuning {
                        statistics: None,
                        options: Vec::new(),
                        ..table.columns[at].tuning
                    },
                    ..table.columns[at].clone()
                };
                attribute(rows, index.oid, number, &column, 0, None);
            }
        }
    }
}

/// Names a column of an index. A number sets it apart from the `earlier` ones.
fn index_attribute_name(column: &ColumnDescriptor, earlier: &[String]) -> String {
    let base = match column.generated.as_deref().filter(|_| column.hidden) {
        Some(expression) => sql_parse::index_column_name(expression),
        None => column.name.clone(),
    };
    let mut name = base.clone();
    let mut number = 0;
    while earlier.contains(&name) {
        number += 1;
        name = format!("{base}{number}");
    }
    name
}

/// Returns a column's default or generation expression for `pg_attrdef`.
pub(super) fn shown_default(column: &ColumnDescriptor) -> Option<&str> {
    let default = column.default.as_deref().filter(|_| column.identity.is_none());
    column.generated.as_deref().or(default.filter(|default| *default != "NULL"))
}

fn defaults(rows: &mut Builder<'_>, table: &TableDescriptor) {
    for column in visible(table) {
        if let Some(default) = shown_default(column) {
            add_row!(
                rows,
                [
                    ("oid", Datum::Oid(default_oid(table, column.id))),
                    ("adrelid", Datum::Oid(table.id.0)),
                    ("adnum", Datum::Int2(column.id.0 as i16)),
                    ("adbin", text(default)),
                ]
            );
        }
    }
}

fn numbers(table: &TableDescriptor, index: &IndexDescriptor) -> Vec<Datum> {
    // Expressions have no column.
    let number = |id: ColumnId| {
        let is_expression = table.position(id).is_some_and(|at| table.columns[at].hidden);
        Datum::Int2(if is_expression { 0 } else { id.0 as i16 })
    };
    let key = index.declared().iter().map(|(id, _)| *id);
    key.chain(index.include.iter().copied()).map(number).collect()
}

/// The expressions among an index's parts.
fn expressions(table: &TableDescriptor, index: &IndexDescriptor) -> Datum {
    let columns = index.declared().iter().filter_map(|(id, _)| table.position(*id));
    let columns = columns.map(|at| &table.columns[at]).filter(|column| column.hidden);
    let texts: Vec<_> = columns.filter_map(|column| column.generated.as_deref()).collect();
    if texts.is_empty() { Datum::Null } else { text(texts.join(", ")) }
}

/// Adds the partitions at all levels below a table to `rows.families`.
fn load_partitions(
    rows: &mut Builder<'_>,
    table: &TableDescriptor,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    for child in table.family.present().filter(|_| table.is_partitioned()) {
        if let Some(partition) = ctx.catalog.table_by_id(child.table)? {
            load_partitions(rows, &partition, ctx)?;
            rows.families.insert(child.table, partition);
        }
    }
    Ok(())
}

/// Returns false for an index `ON ONLY` a table of which some partition has no part of it yet.
fn is_complete(rows: &Builder<'_>, table: &TableDescriptor, index: u32) -> bool {
    let mut partitions = table.family.present().filter_map(|it| rows.families.get(&it.table));
    !table.is_partitioned()
        || partitions.all(|partition| {
            let part = partition.indexes.iter().find(|part| part.parent == Some(index));
            part.is_some_and(|part| is_complete(rows, partition, part.oid))
        })
}

fn indexes(rows: &mut Builder<'_>, table: &TableDescriptor) {
    for index in named_indexes(table) {
        if !rows.may_have("indexrelid", index.oid) {
            continue;
        }
        let key = index.declared().iter();
        let types = key.clone().filter_map(|(id, _)| table.position(*id));
        let collations = types.clone().map(|at| Datum::Oid(table.columns[at].ty.collation_oid()));
        let classes = types.enumerate().map(|(nth, at)| {
            Datum::Oid(class_of(index.method, index.class(nth), table.columns[at].ty))
        });
        // Bit 0: descending; bit 1: NULLs first.
        let options = key.enumerate().map(|(at, (_, descending))| {
            Datum::Int2(i16::from(*descending) | i16::from(index.has_nulls_first(at)) << 1)
        });
        add_row!(
            rows,
            [
                ("indexrelid", Datum::Oid(index.oid)),
                ("indrelid", Datum::Oid(table.id.0)),
                ("indnatts", Datum::Int2((index.declared().len() + index.include.len()) as i16)),
                ("indnkeyatts", Datum::Int2(index.declared().len() as i16)),
                ("indisunique", Datum::Bool(index.demands_unique())),
                ("indnullsnotdistinct", Datum::Bool(index.nulls_equal)),
                ("indisprimary", Datum::Bool(index.primary)),
                ("indisexclusion", Datum::Bool(index.is_exclusion())),
                ("indimmediate", Datum::Bool(index.deferral == Deferral::Never)),
                ("indisclustered", Datum::Bool(table.clustered_index == Some(index.oid))),
                ("indisreplident", Datum::Bool(table.replica_index == Some(index.oid))),
                ("indisvalid", Datum::Bool(is_complete(rows, table, index.oid))),
                ("indisready", Datum::Bool(true)),
                ("indislive", Datum::Bool(true)),
                ("indkey", Datum::Array(numbers(table, index).into())),
                ("indcollation", Datum::Array(collations.collect::<Vec<_>>().into())),
                ("indclass", Datum::Array(classes.collect::<Vec<_>>().into())),
                ("indexprs", expressions(table, index)),
                ("indpred", table.predicate(index).map_or(Datum::Null, text)),
                ("indoption", Datum::Array(options.collect::<Vec<_>>().into())),
            ]
        );
    }
}

fn constraints(rows: &mut Builder<'_>, table: &TableDescriptor) {
    let schema = rows.schema_of(table);
    let parents = rows.parents(table);
    let common = |oid: u32, name: &str, kind: char, deferral: Deferral| {
        vec![
            ("oid", Datum::Oid(oid)),
            ("conname", text(name)),
            ("connamespace", schema.clone()),
            ("contype", letter(kind)),
            ("condeferrable", Datum::Bool(deferral != Deferral::Never)),
            ("condeferred", Datum::Bool(deferral == Deferral::Initially)),
            ("convalidated", Datum::Bool(true)),
            ("conrelid", Datum::Oid(table.id.0)),
            ("confupdtype", letter(' ')),
            ("confdeltype", letter(' ')),
            ("confmatchtype", letter(' ')),
            ("conislocal", Datum::Bool(true)),
        ]
    };
    for index in named_indexes(table).filter(|index| index.constraint) {
        let kind = if index.primary {
            'p'
        } else if index.is_exclusion() {
            'x'
        } else {
            'u'
        };
        // The constraint and its index are one thing here, and share their oid.
        let mut values = common(index.oid, &index.name, kind, index.deferral);
        values.push(("conindid", Datum::Oid(index.oid)));
        if index.is_exclusion() {
            values.push(("conexclop", exclusion_operators(table, index)));
        }
        values.push(("connoinherit", Datum::Bool(!table.is_partitioned())));
        let mut above = parents.iter().flat_map(|parent| &parent.indexes);
        let is_below_plain_index =
            above.any(|whole| index.parent == Some(whole.oid) && !whole.constraint);
        part_of(&mut values, index.parent.filter(|_| !is_below_plain_index));
        values.push((
            "conkey",
            Datum::Array(numbers(table, index).into_iter().take(index.declared().len()).collect()),
        ));
        rows.add(&values);
    }
    for (number, check) in table.checks.iter().enumerate() {
        let mut values = common(check_oid(table, number), &check.name, 'c', Deferral::Never);
        set(&mut values, "convalidated", Datum::Bool(check.validated));
        let is_there = |parent: &&Arc<TableDescriptor>| {
            parent.checks.iter().any(|above| above.name == check.name && !above.no_inherit)
        };
        let above = parents.iter().filter(is_there).count();
        set(&mut values, "conislocal", Datum::Bool(!check.inherited));
        values.push(("coninhcount", Datum::Int4(above as i32)));
        values.push(("connoinherit", Datum::Bool(check.no_inherit)));
        values.push(("conkey", column_numbers(&check.columns)));
        values.push(("conbin", text(check.expr.as_str())));
        rows.add(&values);
    }
    for key in table.declared_foreign_keys() {
        let mut values = common(key.oid, &key.name, 'f', key.deferral);
        set(&mut values, "convalidated", Datum::Bool(key.validated));
        set(&mut values, "confupdtype", letter(key.on_update.letter()));
        set(&mut values, "confdeltype", letter(key.on_delete.letter()));
        set(&mut values, "confmatchtype", letter(if key.match_full { 'f' } else { 's' }));
        values.push(("connoinherit", Datum::Bool(!table.is_partitioned())));
        part_of(&mut values, key.parent);
        values.push(("conindid", Datum::Oid(key.target_index)));
        values.push(("confrelid", Datum::Oid(key.target.0)));
        values.push(("conkey", column_numbers(&key.columns)));
        values.push(("confkey", column_numbers(&key.target_columns)));
        if !key.set_columns.is_empty() {
            values.push(("confdelsetcols", column_numbers(&key.set_columns)));
        }
        rows.add(&values);
    }
    for trigger in &table.triggers {
        if let Some(deferral) = trigger.constraint {
            rows.add(&common(trigger.oid, &trigger.name, 't', deferral));
        }
    }
}

/// Returns the OIDs of an exclusion constraint's operators.
fn exclusion_operators(table: &TableDescriptor, index: &IndexDescriptor) -> Datum {
    let oid = |((id, _), operator): (&(ColumnId, bool), &ExclusionOperator)| {
        let ty = table.columns[table.position(*id)?].ty.underlying().base();
        // The operand type of a column whose own type has no such operator.
        let shared = match ty.form() {
            Form::Range => ANY_RANGE,
            Form::Multirange => ANY_MULTIRANGE,
            Form::Enum => ANY_ENUM,
            Form::Array => ANY_ARRAY,
            Form::Record => SqlType::Record.oid(),
            _ if ty == SqlType::Cidr => SqlType::Inet.oid(),
            _ => SqlType::Text.oid(),
        };
        let all = registry().operators(operator.name());
        let over = |operand: u32| {
            let takes = |param: ParamType| param.oid() == operand;
            all.iter().find(|it| it.left.is_some_and(takes) && takes(it.right)).map(|it| it.oid)
        };
        over(ty.oid()).or_else(|| over(shared))
    };
    let oids = index.key.iter().zip(&index.exclusion).map(oid);
    Datum::Array(oids.map(|oid| Datum::Oid(oid.unwrap_or_default())).collect())
}

/// Adds a domain's checks.
fn domain_constraints(rows: &mut Builder<'_>, ty: UserType) {
    let UserType::Domain(domain) = ty else { return };
    let schema = rows.schemas.get(&ty.schema()).copied().unwrap_or_default();
    for check in domain.get().checks.iter() {
        rows.add(&[
            ("oid", Datum::Oid(check.oid)),
            ("conname", text(&*check.name)),
            ("connamespace", Datum::Oid(schema)),
            ("contype", letter('c')),
            ("convalidated", Datum::Bool(check.validated)),
            ("contypid", Datum::Oid(ty.oid())),
            ("confupdtype", letter(' ')),
            ("confdeltype", letter(' ')),
            ("confmatchtype", letter(' ')),
            ("conislocal", Datum::Bool(true)),
            ("conbin", text(&*check.expr)),
        ]);
    }
}

/// Adds user-defined triggers. Foreign keys use no triggers in Meridian.
fn triggers(rows: &mut Builder<'_>, table: &TableDescriptor) {
    for trigger in &table.triggers {
        let deferral = trigger.constraint.unwrap_or_default();
        let name = |name: &Option<String>| name.as_deref().map_or(Datum::Null, text);
        // Each argument is zero-terminated.
        let arguments = trigger.arguments.iter().flat_map(|text| [text.as_bytes(), &[0]].concat());
        rows.add(&[
            ("oid", Datum::Oid(trigger.oid)),
            ("tgrelid", Datum::Oid(table.id.0)),
            ("tgparentid", Datum::Oid(trigger.parent.unwrap_or_default())),
            ("tgname", text(trigger.name.as_str())),
            ("tgfoid", Datum::Oid(trigger.function.oid)),
            ("tgtype", Datum::Int2(trigger.type_bits())),
            ("tgenabled", letter(trigger.enabled.letter())),
            ("tgisinternal", Datum::Bool(false)),
            ("tgconstrrelid", Datum::Oid(trigger.about.unwrap_or_default())),
            ("tgconstraint", Datum::Oid(trigger.constraint.map_or(0, |_| trigger.oid))),
            ("tgdeferrable", Datum::Bool(deferral != Deferral::Never)),
            ("tginitdeferred", Datum::Bool(deferral == Deferral::Initially)),
            ("tgnargs", Datum::Int2(trigger.arguments.len() as i16)),
            ("tgattr", column_numbers(&trigger.columns)),
            ("tgargs", Datum::Bytea(arguments.collect::<Vec<u8>>().into())),
            ("tgqual", name(&trigger.condition)),
            ("tgoldtable", name(&trigger.old_table)),
            ("tgnewtable", name(&trigger.new_table)),
        ]);
    }
}

/// Records a partition constraint's parent.
fn part_of(values: &mut Vec<(&str, Datum)>, parent: Option<u32>) {
    if let Some(parent) = parent {
        set(values, "conislocal", Datum::Bool(false));
        values.push(("conparentid", Datum::Oid(parent)));
        values.push(("coninhcount", Datum::Int4(1)));
    }
}

/// Adds the parents of a table and its indexes.
fn inherits(rows: &mut Builder<'_>, table: &TableDescriptor) {
    if rows.is_detached(table) {
        return;
    }
    let tables = table.family.parents.iter().zip(1..).map(|(id, at)| (table.id.0, id.0, at));
    let indexes = table.indexes.iter().filter_map(|index| Some((index.oid, index.parent?, 1)));
    let is_leaving = rows.parents(table).iter().any(|it| it.family.leaving() == Some(table.id));
    for (child, parent, number) in tables.chain(indexes) {
        rows.add(&[
            ("inhdetachpending", Datum::Bool(is_leaving && child == table.id.0)),
            ("inhrelid", Datum::Oid(child)),
            ("inhparent", Datum::Oid(parent)),
            ("inhseqno", Datum::Int4(number)),
        ]);
    }
}

fn partitioned(rows: &mut Builder<'_>, table: &TableDescriptor) {
    let Some(by) = &table.family.partitioning else { return };
    let number = |part: &KeyPart| match &part.of {
        KeySource::Column(id) => Datum::Int2(id.0 as i16),
        KeySource::Expression(_) => Datum::Int2(0),
    };
    let expressions = by.key.iter().filter_map(|part| match &part.of {
        KeySource::Expression(text) => Some(text.as_str()),
        KeySource::Column(_) => None,
    });
    let expressions: Vec<&str> = expressions.collect();
    let oids = |oid: fn(SqlType) -> u32| {
        Datum::Array(by.key.iter().map(|part| Datum::Oid(oid(part.ty))).collect())
    };
    rows.add(&[
        ("partrelid", Datum::Oid(table.id.0)),
        ("partstrat", letter(by.strategy.letter())),
        ("partnatts", Datum::Int2(by.key.len() as i16)),
        ("partdefid", Datum::Oid(table.family.default_partition().map_or(0, |id| id.0))),
        ("partattrs", Datum::Array(by.key.iter().map(number).collect())),
        ("partclass", oids(|ty| class_of(IndexMethod::Btree, None, ty))),
        ("partcollation", oids(SqlType::collation_oid)),
        (
            "partexprs",
            match expressions.as_slice() {
                [] => Datum::Null,
                all => text(all.join(", ")),
            },
        ),
    ]);
}

/// Replaces a column's value.
fn set(values: &mut [(&str, Datum)], name: &str, value: Datum) {
    if let Some(known) = values.iter_mut().find(|(known, _)| *known == name) {
        known.1 = value;
    }
}

fn column_numbers(columns: &[ColumnId]) -> Datum {
    Datum::Array(columns.iter().map(|id| Datum::Int2(id.0 as i16)).collect())
}

fn tables_view(rows: &mut Builder<'_>, table: &TableDescriptor) {
    let is_table = table.is_stored() || table.is_virtual() && !is_view(table);
    if !is_table || table.view().is_some() {
        return;
    }
    rows.add(&[
        ("schemaname", text(table.schema.as_str())),
        ("tablename", text(table.name.as_str())),
        ("tableowner", rows.known.owner(&table.rights.own)),
        ("hasindexes", Datum::Bool(named_indexes(table).next().is_some())),
        ("hasrules", Datum::Bool(false)),
        ("hastriggers", Datum::Bool(has_triggers(table))),
        ("rowsecurity", Datum::Bool(table.row_security.is_enabled)),
    ]);
}

fn indexes_view(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let mut tables = lookup::relations(rows, ctx)?;
    tables.retain(|table| rows.may_want(table));
    for table in tables {
        for index in named_indexes(&table) {
            rows.add(&[
                ("schemaname", text(table.schema.as_str())),
                ("tablename", text(table.name.as_str())),
                ("indexname", text(index.name.as_str())),
                ("indexdef", text(shown_index_definition(ctx, &table, index, false)?)),
            ]);
        }
    }
    Ok(())
}
