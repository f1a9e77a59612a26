//! Partition keys, bounds and ATTACH.
//!
//! A partition is a table with its own key span. Its parent's descriptor records its bound
//! (`sql_catalog::descriptor::family`). The parent's indexes and foreign keys are created on every
//! partition (`sql_ddl::table::propagate`).

use std::sync::Arc;

use sql_catalog::descriptor::family::{
    Bound, BoundValue, KeyPart, KeySource, Partitioning, Strategy,
};
use sql_catalog::descriptor::method::IndexMethod;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::partition;
use sql_catalog_store::level::Level;
use sql_catalog_store::store::concurrent_change;
use sql_parse::{
    ColumnSpec, CreateTable, Name, PartitionBound, PartitionBy, PartitionEdge, PartitionKeyPart,
    PartitionOf,
};
use sql_planner::bind::{self, Environment};
use sql_settings::operator_classes;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::quoted;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Derivation};
use txn::Mutant;

use super::key::{check_ordered, global_key};
use super::online;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::checks::partition::{check_apart, check_attachable};
use crate::columns::{MAX_KEY, column_name, columns_in};
use crate::definition;
use crate::errors::{
    about, invalid_object, invalid_table, invalid_value, not_supported, type_mismatch,
    undefined_object, wrong_type,
};
use crate::recursion::Propagate;
use crate::rows;

/// Binds a PARTITION BY clause.
pub(super) async fn partitioning_of(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    by: &PartitionBy,
) -> SqlResult<Partitioning> {
    let strategy = match by.strategy.as_str() {
        "range" => Strategy::Range,
        "list" => Strategy::List,
        "hash" => Strategy::Hash,
        other => {
            return Err(invalid_value(format!("unrecognized partitioning strategy \"{other}\"")));
        }
    };
    if strategy == Strategy::List && by.parts.len() > 1 {
        let text = "cannot use \"list\" partition strategy with more than one column";
        return Err(invalid_object(text));
    }
    if by.parts.len() > MAX_KEY {
        let text = format!("cannot partition using more than {MAX_KEY} columns");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    let whole = Arc::new(table.clone());
    let locale = cx.open.catalog.locale();
    let follows_locale = strategy == Strategy::Range && locale.collation().is_some();
    let mut key = Vec::with_capacity(by.parts.len());
    for part in &by.parts {
        let class = part.class.as_deref();
        let mut part = match &part.collated {
            // The clause matters only where the default is not bytewise too.
            Some(expr) if follows_locale => {
                let whole_part =
                    PartitionKeyPart { column: None, expr: expr.clone(), ..part.clone() };
                key_part(cx, &whole, &whole_part).await?
            }
            _ => key_part(cx, &whole, part).await?,
        };
        let method =
            if strategy == Strategy::Hash { IndexMethod::Hash } else { IndexMethod::Btree };
        // The class has no effect, because each type has only one order.
        if class.is_some() {
            operator_classes::is_default(method, class, part.ty)?;
        }
        if part.ty.ignores_case() {
            return Err(SqlError::unsupported("a partition key of type citext"));
        }
        if part.ty.text_order().is_some() {
            return Err(SqlError::unsupported("a partition key with a collation of ICU's"));
        }
        if strategy != Strategy::Hash {
            check_ordered(part.ty)?;
        } else if !part.ty.is_hashed() {
            let ty = part.ty.name();
            let text =
                format!("data type {ty} has no default operator class for access method \"hash\"");
            return Err(undefined_object(text).hint("You must specify a hash operator class or define a default hash operator class for the data type."));
        }
        if follows_locale && locale.affects(part.ty) {
            let collation =
                locale.collation().filter(|_| part.ty.is_collatable()).ok_or_else(|| {
                    let ty = part.ty.name();
                    SqlError::unsupported(format!(
                        "a range partition key of type {ty} under the locale \"{locale}\""
                    ))
                })?;
            part.ty = part.ty.collated(Some(Derivation::Implicit(collation.handle())))?;
        }
        key.push(part);
    }
    Ok(Partitioning { strategy, key, has_key_order: false })
}

async fn key_part(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    part: &PartitionKeyPart,
) -> SqlResult<KeyPart> {
    let at = |error: SqlError| error.at_if(part.position);
    let generated = |name: &str| {
        invalid_object("cannot use generated column in partition key")
            .detail(format!("Column \"{name}\" is a generated column."))
    };
    if let Some(name) = &part.column {
        let found = table.columns.iter().find(|column| column.name == *name && !column.hidden);
        let found = found.ok_or_else(|| {
            let text = format!("column \"{name}\" named in partition key does not exist");
            at(SqlError::new(SqlState::UNDEFINED_COLUMN, text))
        })?;
        if found.generated.is_some() {
            return Err(at(generated(name)));
        }
        return Ok(KeyPart { of: KeySource::Column(found.id), ty: found.ty });
    }
    let expression = sql_parse::parse_written_expression(&part.expr)?;
    let bind =
        |environment: &Environment<'_>| bind::bind_partition_key(&expression, table, environment);
    let expr = cx.bind_with(&[], bind).await?;
    if !expr.is_immutable() {
        return Err(invalid_object(
            "functions in partition key expression must be marked IMMUTABLE",
        ));
    }
    let read = columns_in(&expr, table);
    if read.is_empty() {
        return Err(invalid_object("cannot use constant expression as partition key"));
    }
    for at in read.iter().filter_map(|id| table.position(*id)) {
        if table.columns[at].generated.is_some() {
            return Err(generated(&table.columns[at].name));
        }
    }
    let of = KeySource::Expression(
        definition::expression(cx, &part.expr, bind::Usage::Index(table)).await?,
    );
    Ok(KeyPart { of, ty: expr.ty() })
}

/// The value of a constant in a bound.
async fn bound_value(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
    part: usize,
    text: &str,
) -> SqlResult<Datum> {
    let Some(by) = &table.family.partitioning else {
        return Err(SqlError::internal("missing partition key"));
    };
    let part = &by.key[part];
    let expression = sql_parse::parse_written_expression(text)?;
    let bind = |environment: &Environment<'_>| {
        bind::bind_expression(&expression, None, part.ty, environment)
    };
    let expr = cx.bind_with(&[], bind).await.map_err(|error| match error.state {
        SqlState::DATATYPE_MISMATCH => {
            let name = match &part.of {
                KeySource::Column(id) => column_name(table, *id).to_owned(),
                KeySource::Expression(text) => text.clone(),
            };
            let ty = part.ty.base().name();
            let text = format!("specified value cannot be cast to type {ty} for column \"{name}\"");
            type_mismatch(text)
        }
        SqlState::FEATURE_NOT_SUPPORTED if error.message.contains("DEFAULT") => SqlError {
            message: error
                .message
                .replace("subquery in DEFAULT expression", "subquery in partition bound")
                .replace("DEFAULT expressions", "partition bound")
                .replace("DEFAULT expression", "partition bound expression"),
            ..error
        },
        _ => error,
    })?;
    cx.value_of(expr, part.ty).await
}

async fn edges(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
    edges: &[PartitionEdge],
    word: &str,
) -> SqlResult<Vec<BoundValue>> {
    let parts = table.family.partitioning.as_ref().map_or(0, |by| by.key.len());
    if edges.len() != parts {
        let text = format!("{word} must specify exactly one value per partitioning column");
        return Err(invalid_table(text));
    }
    let mut found: Vec<BoundValue> = Vec::with_capacity(edges.len());
    for (at, edge) in edges.iter().enumerate() {
        let edge = match edge {
            PartitionEdge::Least => BoundValue::Least,
            PartitionEdge::Greatest => BoundValue::Greatest,
            PartitionEdge::Value(text) => match bound_value(cx, table, at, text).await? {
                Datum::Null => {
                    return Err(invalid_object("cannot specify NULL in range bound"));
                }
                value => BoundValue::Value(value),
            },
        };
        let infinite = match found.last() {
            Some(BoundValue::Least) if edge != BoundValue::Least => "MINVALUE",
            Some(BoundValue::Greatest) if edge != BoundValue::Greatest => "MAXVALUE",
            _ => {
                found.push(edge);
                continue;
            }
        };
        let text = format!("every bound following {infinite} must also be {infinite}");
        return Err(type_mismatch(text));
    }
    Ok(found)
}

/// Evaluates a partition's bound and checks it for overlap.
pub(super) async fn bound_for(
    cx: &mut DataEditor<'_>,
    table: &Table,
    name: &str,
    spec: &PartitionBound,
) -> SqlResult<Bound> {
    let by = table.family.partitioning.as_ref();
    let by = by.ok_or_else(|| wrong_type(format!("\"{}\" is not partitioned", table.name)))?;
    let (fits, kind) = match by.strategy {
        Strategy::Range => (matches!(spec, PartitionBound::Range(..)), "a range"),
        Strategy::List => (matches!(spec, PartitionBound::List(_)), "a list"),
        Strategy::Hash => (matches!(spec, PartitionBound::Hash { .. }), "a hash"),
    };
    if matches!(spec, PartitionBound::Default) {
        if by.strategy == Strategy::Hash {
            return Err(invalid_table("a hash-partitioned table may not have a default partition"));
        }
    } else if !fits {
        return Err(invalid_table(format!("invalid bound specification for {kind} partition")));
    }
    let bound = match spec {
        PartitionBound::Default => Bound::Default,
        PartitionBound::List(texts) => {
            let mut values: Vec<Datum> = Vec::new();
            for text in texts {
                let value = bound_value(cx, table, 0, text).await?;
                if !values.contains(&value) {
                    values.push(value);
                }
            }
            Bound::List(values)
        }
        PartitionBound::Range(from, to) => {
            let from = edges(cx, table, from, "FROM").await?;
            let to = edges(cx, table, to, "TO").await?;
            if by.compare_edges(&from, &to).is_ge() {
                let shown = |edges: &[BoundValue]| {
                    let edges = edges.iter().zip(&by.key).map(|(edge, part)| match edge {
                        BoundValue::Least => "MINVALUE".to_owned(),
                        BoundValue::Greatest => "MAXVALUE".to_owned(),
                        BoundValue::Value(value) => partition::constant(value, part.ty),
                    });
                    edges.collect::<Vec<_>>().join(", ")
                };
                let text = format!("empty range bound specified for partition \"{name}\"");
                return Err(invalid_object(text).detail(format!(
                    "Specified lower bound ({}) is greater than or equal to upper bound ({}).",
                    shown(&from),
                    shown(&to)
                )));
            }
            Bound::Range(from, to)
        }
        PartitionBound::Hash { modulus, remainder } => {
            let text = "modulus for hash partition must be an integer value greater than zero";
            let modulus = u32::try_from(*modulus).ok().filter(|modulus| *modulus > 0);
            let modulus = modulus.ok_or_else(|| invalid_table(text))?;
            let text = "remainder for hash partition must be an integer value greater than or equal to zero";
            let remainder = u32::try_from(*remainder).map_err(|_| invalid_table(text))?;
            if remainder >= modulus {
                return Err(invalid_table(
                    "remainder for hash partition must be less than modulus",
                ));
            }
            Bound::Hash { modulus, remainder }
        }
    };
    Catalog::of(cx).check(|objects| check_apart(objects, table, name, &bound)).await?;
    Ok(bound)
}

/// Merges the parent's columns with a new partition's column options.
pub(super) async fn columns_of_partition(
    cx: &mut CatalogEditor<'_>,
    create: &CreateTable,
    of: &PartitionOf,
) -> SqlResult<(Table, Vec<ColumnSpec>)> {
    let parent = cx.stored_table(&of.parent).await?;
    let parent = cx.begin_change(parent.id).await?;
    if !parent.is_partitioned() {
        return Err(invalid_object(format!("\"{}\" is not partitioned", parent.name)));
    }
    let mut columns: Vec<ColumnSpec> = super::inherit::columns_of(&parent);
    for own in &create.columns {
        let found = columns.iter_mut().find(|column| column.name == own.name);
        let column = found.ok_or_else(|| {
            let text = format!("column \"{}\" does not exist", own.name);
            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
        })?;
        if !own.generated.is_empty() {
            return Err(not_supported("identity columns are not supported on partitions"));
        }
        if own.computed.is_some() && column.computed.is_none() {
            let text = format!("child column \"{}\" specifies generation expression", own.name);
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, text)
                .hint("A child table column cannot be generated unless its parent column is."));
        }
        super::inherit::merge_column(column, own.clone())?;
    }
    Ok((parent, columns))
}

/// Registers an existing table as a partition and gives it the parent's definitions.
pub(super) async fn enter_partition(
    cx: &mut DataEditor<'_>,
    parent: TableId,
    child: TableId,
    bound: Bound,
) -> SqlResult<()> {
    let old = cx.begin_change(parent).await?;
    // The default partition must hold no row within the new bound.
    if let Some(default) = old.family.default_partition()
        && let Some(condition) = partition::condition(&old, &bound)
    {
        let default = Catalog::of(cx).table_by_id(default).await?;
        let default = default.ok_or_else(|| SqlError::internal("partition not found"))?;
        let text = format!("{} where {condition}", quoted(&default));
        if cx.first_row("1", &text).await?.is_some() {
            let text = format!(
                "updated partition constraint for default partition \"{}\" would be violated by some row",
                default.name
            );
            let about = about(&default, None, None);
            return Err(SqlError::new(SqlState::CHECK_VIOLATION, text).about(about));
        }
    }
    let mut table = (*old).clone();
    table.family.add_partition(child, bound);
    Catalog::of(cx).update(&old, table)?;
    let above = old;
    let old = cx.begin_change(child).await?;
    global_key::check_new_partition(&Catalog::of(cx), &above, &old)?;
    let mut table = (*old).clone();
    table.family.parents = vec![parent];
    table.family.is_partition = true;
    Catalog::of(cx).update(&old, table)?;
    cx.propagate_to_child(parent, child, &mut Vec::new()).await
}

/// Keeps writers from a default partition that is about to become narrower, and from its own
/// partitions. New versions stop the writers that have no lease (CHILDREN-4).
async fn narrow_default(cx: &mut CatalogEditor<'_>, default: TableId) -> SqlResult<()> {
    let outer = cx.open.catalog.set_change_level(Level::Writes);
    let mut pending = vec![default];
    while let Some(id) = pending.pop() {
        let old = cx.follow_change(id).await?;
        pending.extend(old.family.children.iter().map(|child| child.table));
        Catalog::of(cx).update(&old, (*old).clone())?;
    }
    cx.open.catalog.set_change_level(outer);
    Ok(())
}

/// Keeps all users from a table and its partitions, whatever the level of the parent's change.
async fn begin_change_of_new_partition(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
) -> SqlResult<Table> {
    let outer = cx.open.catalog.set_change_level(Level::Structure);
    let table = cx.begin_change(id).await?;
    if table.is_partitioned() {
        for below in Catalog::of(cx).tables_below(id).await? {
            let old = cx.begin_change(below).await?;
            // A new version stops a direct writer that has given up its lease, and has none on
            // the parent (PRUNED-2).
            if !cx.open.txn.gateway().mutation(Mutant::ParentBoundUnchecked) {
                Catalog::of(cx).update(&old, (*old).clone())?;
            }
        }
    }
    cx.open.catalog.set_change_level(outer);
    Ok(table)
}

/// Fails with 23514 if a row of `child` lies outside its new bound or the bound of an ancestor.
///
/// DDL counts as a writer of the ancestors that it loads, so none that is a default partition can
/// become narrower before this transaction ends.
async fn check_rows_fit(
    cx: &mut DataEditor<'_>,
    parent: &Table,
    child: &Table,
    bound: &Bound,
) -> SqlResult<()> {
    let mut conditions = Vec::from_iter(partition::condition(parent, bound));
    let mut below = parent.clone();
    while let Some(above) = Catalog::of(cx).parents(&below).await?.pop() {
        let bound = above.family.bound_of(below.id);
        if bound == Some(&Bound::Default) {
            let open = &mut *cx.open;
            let known = above.family.generation();
            if !open.catalog.keeps_default_bound(&mut open.txn, above.id, known).await? {
                return Err(concurrent_change());
            }
        }
        conditions.extend(bound.and_then(|bound| partition::condition(&above, bound)));
        below = above;
    }
    if conditions.is_empty() {
        return Ok(());
    }
    let condition = conditions.join(" and ");
    let text = format!("{} where not ({condition})", quoted(child));
    if cx.first_row("1", &text).await?.is_none() {
        return Ok(());
    }
    let name = &child.name;
    let text = format!("partition constraint of relation \"{name}\" is violated by some row");
    Err(SqlError::new(SqlState::CHECK_VIOLATION, text).about(about(child, None, None)))
}

/// ATTACH PARTITION.
pub(super) async fn attach(
    cx: &mut DataEditor<'_>,
    parent: &Table,
    name: &Name,
    spec: &PartitionBound,
) -> SqlResult<()> {
    if !parent.is_partitioned() {
        let text = format!(
            "ALTER action ATTACH PARTITION cannot be performed on relation \"{}\"",
            parent.name
        );
        return Err(wrong_type(text).detail("This operation is not supported for tables."));
    }
    let child = cx.stored_table(name).await?;
    let child = begin_change_of_new_partition(cx, child.id).await?;
    // Otherwise the parent's lock already keeps all users away.
    if let Some(default) = parent.family.default_partition()
        && !cx.open.catalog.has_exclusive_use(parent.id)
    {
        narrow_default(cx, default).await?;
    }
    rows::check_no_index_build(&child)?;
    online::check_no_validation(cx, child.id).await?;
    let name = &child.name;
    Catalog::of(cx).check(|objects| check_attachable(objects, parent, &child)).await?;
    let bound = bound_for(cx, parent, name, spec).await?;
    check_rows_fit(cx, parent, &child, &bound).await?;
    let mut table = (*child).clone();
    table.columns.iter_mut().filter(|column| !column.hidden).for_each(|c| c.inherited = true);
    for check in &mut table.checks {
        check.inherited = parent.checks.iter().any(|above| above.name == check.name);
    }
    Catalog::of(cx).update(&child, table)?;
    Box::pin(super::inherit::validate_checks(cx, parent, &child)).await?;
    enter_partition(cx, parent.id, child.id, bound).await
}
