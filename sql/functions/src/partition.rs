//! Partition information functions.

use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::partition::{condition, key_text};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, as_key, partition_hash};

use super::signature::*;
use super::system::index_of_oid;
use super::{EvalContext, Function, SetRows};

/// Maximum number of partition levels to follow.
const MAX_DEPTH: usize = 100;

fn table(ctx: &EvalContext<'_>, id: u32) -> SqlResult<Option<Arc<TableDescriptor>>> {
    ctx.catalog.table_by_id(TableId(id))
}

fn key_definition(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = table(ctx, oid(args, 0)?)?.and_then(|table| {
        key_text(&table, |text| {
            let printed = ctx.catalog.printed(&Descriptor::from(&table), text, false);
            printed.unwrap_or_else(|| ctx.catalog.with_names(text))
        })
    });
    Ok(text.map_or(Datum::Null, Datum::text))
}

/// Returns a partition followed by its ancestors.
fn line(ctx: &EvalContext<'_>, id: u32) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    let mut line: Vec<_> = table(ctx, id)?.into_iter().collect();
    while let Some(last) = line.last().filter(|last| last.family.is_partition)
        && line.len() < MAX_DEPTH
    {
        let parent = last.family.parents.first().map_or(0, |id| id.0);
        match table(ctx, parent)? {
            Some(parent) => line.push(parent),
            None => break,
        }
    }
    Ok(line)
}

/// Returns the partition constraints of all levels, outermost first.
fn constraint_definition(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let line = line(ctx, oid(args, 0)?)?;
    let levels = line.iter().zip(line.iter().skip(1)).rev();
    let conditions: Vec<String> = levels
        .filter_map(|(child, parent)| condition(parent, parent.family.bound_of(child.id)?))
        .map(|text| ctx.catalog.with_names(&text))
        .collect();
    Ok(match conditions.as_slice() {
        [] => Datum::Null,
        [only] => Datum::text(only.as_str()),
        all => {
            // Flatten nested conjunctions.
            let inner = |text: &String| match text.strip_prefix("((") {
                Some(_) if !text.contains(" OR ") && text.contains(" AND ") => {
                    text[1..text.len() - 1].to_owned()
                }
                _ => text.clone(),
            };
            Datum::text(format!("({})", all.iter().map(inner).collect::<Vec<_>>().join(" AND ")))
        }
    })
}

/// A table in a partition tree, or one of its indexes.
#[derive(Clone)]
struct Member {
    table: Arc<TableDescriptor>,
    oid: u32,
    /// The OID of the table or index of which this is a partition.
    parent: Option<u32>,
}

impl Member {
    fn of_table(table: Arc<TableDescriptor>) -> Member {
        let parent = table.family.parents.first().filter(|_| table.family.is_partition);
        Member { oid: table.id.0, parent: parent.map(|id| id.0), table }
    }

    /// Returns `None` unless the relation is partitioned or a partition.
    fn find(ctx: &EvalContext<'_>, oid: u32) -> SqlResult<Option<Member>> {
        let found = match table(ctx, oid)? {
            Some(table) => Some(Member::of_table(table)),
            None => index_of_oid(ctx, oid)?.map(|(table, at)| Member {
                oid,
                parent: table.indexes[at].parent,
                table,
            }),
        };
        Ok(found.filter(|member| member.table.is_partitioned() || member.parent.is_some()))
    }

    /// Returns the part of this member that lies in one of its table's partitions.
    fn part_in(&self, partition: Arc<TableDescriptor>) -> Option<Member> {
        if self.oid == self.table.id.0 {
            return Some(Member::of_table(partition));
        }
        let oid = partition.indexes.iter().find(|index| index.parent == Some(self.oid))?.oid;
        Some(Member { table: partition, oid, parent: Some(self.oid) })
    }
}

/// Returns the OIDs of a member of a partition tree and of its ancestors.
fn ancestry(ctx: &EvalContext<'_>, first: u32) -> SqlResult<Vec<u32>> {
    let mut all = Vec::new();
    let mut next = Some(first);
    while let Some(oid) = next.filter(|_| all.len() < MAX_DEPTH)
        && let Some(member) = Member::find(ctx, oid)?
    {
        all.push(oid);
        next = member.parent;
    }
    Ok(all)
}

fn root(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(ancestry(ctx, oid(args, 0)?)?.pop().map_or(Datum::Null, Datum::Oid))
}

fn ancestors(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    Ok(Box::new(ancestry(ctx, oid(args, 0)?)?.into_iter().map(|oid| Ok(vec![Datum::Oid(oid)]))))
}

fn tree(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let mut all: Vec<(Member, i32)> = Vec::new();
    all.extend(Member::find(ctx, oid(args, 0)?)?.map(|member| (member, 0)));
    let mut at = 0;
    while let Some((parent, level)) = all.get(at).cloned() {
        ctx.spend(1)?;
        at += 1;
        for child in parent.table.family.children.iter().filter(|_| parent.table.is_partitioned()) {
            let part = table(ctx, child.table.0)?.and_then(|table| parent.part_in(table));
            all.extend(part.map(|part| (part, level + 1)));
        }
    }
    let row = |(member, level): (Member, i32)| {
        Ok(vec![
            Datum::Oid(member.oid),
            member.parent.map_or(Datum::Null, Datum::Oid),
            Datum::Bool(!member.table.is_partitioned()),
            Datum::Int4(level),
        ])
    };
    Ok(Box::new(all.into_iter().map(row)))
}

/// Tests whether a key belongs to the hash partition with this modulus and remainder.
fn satisfies_hash(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (Some(modulus), Some(remainder)) =
        (args.get(1).and_then(Datum::as_i64), args.get(2).and_then(Datum::as_i64))
    else {
        return Ok(Datum::Bool(false));
    };
    if args.first().is_none_or(Datum::is_null) {
        return Ok(Datum::Bool(false));
    }
    let invalid = |text: &str| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text);
    let modulus = u64::try_from(modulus).ok().filter(|modulus| *modulus > 0).ok_or_else(|| {
        invalid("modulus for hash partition must be an integer value greater than zero")
    })?;
    let remainder = u64::try_from(remainder).map_err(|_| {
        invalid(
            "remainder for hash partition must be an integer value greater than or equal to zero",
        )
    })?;
    if remainder >= modulus {
        return Err(invalid("remainder for hash partition must be less than modulus"));
    }
    Ok(Datum::Bool(partition_hash(args.get(3..).unwrap_or_default()) % modulus == remainder))
}

/// Compares a part of a partition key with a bound's value, for types whose operators disagree.
fn key_order(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let [key, bound] = args else { return Ok(Datum::Null) };
    Ok(Datum::Int4(as_key(key).compare(&as_key(bound)) as i32))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3352, "pg_get_partkeydef", &[OID], TEXT, key_definition).stable(),
    scalar(3408, "pg_get_partition_constraintdef", &[OID], TEXT, constraint_definition).stable(),
    set(3423, "pg_partition_tree", &[REGCLASS], RECORD, tree, &["relid", "parentrelid", "isleaf", "level"]).columns(&[SqlType::RegClass, SqlType::RegClass, SqlType::Bool, SqlType::Int4]).stable(),
    scalar(3424, "pg_partition_root", &[REGCLASS], REGCLASS, root).stable(),
    set(3425, "pg_partition_ancestors", &[REGCLASS], REGCLASS, ancestors, &["relid"]).stable(),
    scalar(5028, "satisfies_hash_partition", &[OID, INT4, INT4, ANY], BOOL, satisfies_hash).variadic().lenient(),
    scalar(90_027, "partition_key_cmp", &[ANY_ELEMENT, ANY_ELEMENT], INT4, key_order),
];
