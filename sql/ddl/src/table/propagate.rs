//! Propagates checks to descendants, and indexes, foreign keys and triggers to partitions.
//!
//! - PROPAGATE-1. A partition's copy names its `parent` and can be dropped only with it.
//! - PROPAGATE-2. A foreign key from a partitioned table has one back-reference, and referencing
//!   rows are found through the parent. A key to a partitioned table has one in every partition,
//!   where the rows live.

use sql_catalog::descriptor::foreign_key::{ForeignKeyDescriptor, ReferenceDescriptor};
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor, TableId};
use sql_catalog_store::level::Level;
use sql_exec::sink::Notice;
use sql_parse::{ConstraintKind, Name};
use sql_records::jobs::Task;
use sql_records::jobs::parts::Part;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::counterpart::{is_like, there};
use super::key::global_key;
use super::like::{self, key_of};
use super::{alter_constraint, foreign_key, index, inherit, partition_jobs, trigger, violation};
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::columns::column_name;
use crate::errors::{
    about, check_conflict, duplicate_constraint, invalid_object, invalid_table, notice, shown_key,
    undefined_object, wrong_type,
};
use crate::recursion::Propagate;
use crate::{lookup, names, zone};

impl Propagate for DataEditor<'_> {
    async fn propagate_below(&mut self, id: TableId, notices: &mut Vec<Notice>) -> SqlResult<()> {
        // The descendants must change atomically.
        self.open.alone = false;
        let above = self.begin_change(id).await?;
        for child in &above.family.children {
            Box::pin(self.propagate_to_child(id, child.table, notices)).await?;
        }
        Ok(())
    }

    async fn propagate_to_child(
        &mut self,
        parent: TableId,
        child: TableId,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()> {
        self.open.alone = false;
        let above = self.begin_change(parent).await?;
        Box::pin(propagate_checks(self, &above, child, notices)).await?;
        if above.is_partitioned() {
            Box::pin(propagate_indexes(self, &above, child)).await?;
            Box::pin(zone::inherit(&mut Catalog::of(self), &above, child)).await?;
            propagate_foreign_keys(self, &above, child).await?;
            trigger::propagate_triggers(self, &above, child).await?;
        }
        Box::pin(self.propagate_below(child, notices)).await
    }

    async fn propagate_building_below(
        &mut self,
        id: TableId,
        index: IndexId,
        parts: &mut Vec<Part>,
    ) -> SqlResult<()> {
        let above = self.begin_change(id).await?;
        parts.push(partition_jobs::part_of(self, &above, Task::Index(index.0)).await?);
        let whole = above.building.iter().find(|building| building.id == index);
        let whole = whole.ok_or_else(|| SqlError::internal("no index is being built"))?;
        for child in &above.family.children {
            let below = self.begin_change(child.table).await?;
            // The job's last step adopts such an index.
            if free_part(&above, whole, &below).is_some() {
                continue;
            }
            let create = like::statement_like(&below, &above, whole)?;
            let part = Box::pin(index::begin_part(self, below.id, &create, whole.oid)).await?;
            Box::pin(zone::inherit(&mut Catalog::of(self), &above, below.id)).await?;
            Box::pin(self.propagate_building_below(below.id, part, parts)).await?;
        }
        Ok(())
    }

    async fn propagate_write_rules_below(&mut self, id: TableId) -> SqlResult<()> {
        self.open.alone = false;
        let above = self.begin_change(id).await?;
        if !above.is_partitioned() {
            return Ok(());
        }
        for child in &above.family.children {
            propagate_foreign_keys(self, &above, child.table).await?;
            trigger::propagate_triggers(self, &above, child.table).await?;
            Box::pin(self.propagate_write_rules_below(child.table)).await?;
        }
        Ok(())
    }

    async fn propagate_checks_below(
        &mut self,
        id: TableId,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()> {
        self.open.alone = false;
        let above = self.begin_change(id).await?;
        for child in &above.family.children {
            Box::pin(propagate_checks(self, &above, child.table, notices)).await?;
            Box::pin(self.propagate_checks_below(child.table, notices)).await?;
        }
        Ok(())
    }
}

async fn propagate_checks(
    cx: &mut DataEditor<'_>,
    above: &Table,
    id: TableId,
    notices: &mut Vec<Notice>,
) -> SqlResult<()> {
    for check in inherit::checks_of(above) {
        let below = cx.begin_change(id).await?;
        let (Some(name), ConstraintKind::Check { expr, .. }) = (&check.name, &check.kind) else {
            continue;
        };
        match below.checks.iter().find(|own| own.name == *name) {
            Some(own) if own.expr == *expr => {
                if own.no_inherit {
                    return Err(check_conflict(&below, name, "non-inherited"));
                }
                if !own.validated && !own.inherited && !check.not_valid {
                    return Err(check_conflict(&below, name, "NOT VALID"));
                }
                if !own.inherited && !below.family.is_partition {
                    let text = format!("merging constraint \"{name}\" with inherited definition");
                    notices.push(notice(text));
                }
            }
            Some(_) => return Err(duplicate_constraint(&below, name)),
            None => {
                let kind = ConstraintKind::Check { column: None, expr: sql_parse::as_copied(expr) };
                let copy = sql_parse::ConstraintSpec { kind, ..check.clone() };
                alter_constraint::alter_add_constraint(cx, &below, &copy).await?;
                let now = cx.begin_change(id).await?;
                let mut table = (*now).clone();
                if let Some(own) = table.checks.iter_mut().find(|own| own.name == *name) {
                    own.inherited = true;
                }
                Catalog::of(cx).update(&now, table)?;
            }
        }
    }
    Ok(())
}

/// Returns a partition's index that could become a part of `whole`.
fn free_part(above: &Table, whole: &IndexDescriptor, below: &Table) -> Option<IndexId> {
    let mut free = below.indexes.iter().filter(|part| part.parent.is_none());
    free.find(|part| is_like(above, whole, below, part)).map(|part| part.id)
}

/// Gives a partition its parent's indexes, adopting matching ones.
async fn propagate_indexes(cx: &mut DataEditor<'_>, above: &Table, id: TableId) -> SqlResult<()> {
    for whole in above.indexes.iter().filter(|index| !index.name.is_empty()) {
        let below = cx.begin_change(id).await?;
        if below.indexes.iter().any(|part| part.parent == Some(whole.oid)) {
            continue;
        }
        if free_part(above, whole, &below).is_none() {
            match whole.constraint {
                true => {
                    alter_constraint::alter_add_constraint(cx, &below, &key_of(above, whole))
                        .await?
                }
                false => like::index_like(cx, id, above, whole).await?,
            }
        }
        let now = cx.begin_change(id).await?;
        let part = free_part(above, whole, &now);
        let part = part.ok_or_else(|| SqlError::internal("no matching index"))?;
        let mut table = (*now).clone();
        if let Some(index) = table.indexes.iter_mut().find(|index| index.id == part) {
            index.parent = Some(whole.oid);
        }
        Catalog::of(cx).update(&now, table)?;
        Box::pin(global_key::check_part(cx, above, whole, id)).await?;
    }
    Ok(())
}

async fn propagate_foreign_keys(
    cx: &mut DataEditor<'_>,
    above: &Table,
    id: TableId,
) -> SqlResult<()> {
    let gone = || SqlError::internal("a partition without a column");
    for whole in &above.foreign_keys {
        let below = cx.begin_change(id).await?;
        let root = whole.parent.unwrap_or(whole.oid);
        if below.foreign_keys.iter().any(|part| part.parent == Some(root))
            || adopt_foreign_key(cx, above, whole, &below).await?
        {
            continue;
        }
        let taken: Vec<_> = below.constraint_names().map(str::to_owned).collect();
        let name = match taken.contains(&whole.name) {
            false => whole.name.clone(),
            true => {
                let names = whole.columns.iter().map(|id| column_name(above, *id));
                let names: Vec<&str> = names.collect();
                names::free_name(&mut Catalog::of(cx), &below, &names, "fkey", &taken).await?
            }
        };
        let part = ForeignKeyDescriptor {
            oid: Catalog::of(cx).allocate(1).await?,
            name,
            columns: there(above, &whole.columns, &below).ok_or_else(gone)?,
            set_columns: there(above, &whole.set_columns, &below).ok_or_else(gone)?,
            parent: Some(root),
            ..whole.clone()
        };
        let mut table = (*below).clone();
        table.foreign_keys.push(part.clone());
        Catalog::of(cx).update(&below, table)?;
        if part.validated {
            let now = cx.begin_change(id).await?;
            // A removal of a key would not see the partition's rows, and so fail this commit.
            if change::dry_run(cx.open, id).is_none()
                && cx.first_row("1", &format!("only {}", quoted(&now))).await?.is_some()
            {
                Box::pin(foreign_key::exclude_writers(cx, part.target)).await?;
            }
            foreign_key::check_foreign_key(cx, &now, &part).await?;
        }
    }
    let below = cx.begin_change(id).await?;
    let mut table = (*below).clone();
    for reference in &above.references {
        if !table.references.iter().any(|known| known.oid == reference.oid) {
            let columns = there(above, &reference.columns, &below).ok_or_else(gone)?;
            table.references.push(ReferenceDescriptor { columns, ..reference.clone() });
        }
    }
    if table.references.len() > below.references.len() {
        // The end of its session would remove referenced rows without a check.
        if below.is_temporary() && !above.is_temporary() {
            let text =
                format!("foreign keys cannot reference temporary partition \"{}\"", below.name);
            return Err(invalid_table(text));
        }
        Catalog::of(cx).update(&below, table)?;
    }
    Ok(())
}

/// Attaches a partition's equivalent foreign key to the parent's key.
async fn adopt_foreign_key(
    cx: &mut CatalogEditor<'_>,
    above: &Table,
    whole: &ForeignKeyDescriptor,
    below: &Table,
) -> SqlResult<bool> {
    let columns = there(above, &whole.columns, below);
    let set_columns = there(above, &whole.set_columns, below);
    let definition_of = |key: &ForeignKeyDescriptor| {
        let ForeignKeyDescriptor { target, ref target_columns, match_full, .. } = *key;
        (target, target_columns.clone(), match_full, key.on_delete, key.on_update, key.deferral)
    };
    let is_same = |own: &&ForeignKeyDescriptor| {
        own.parent.is_none()
            && own.validated == whole.validated
            && columns.as_ref() == Some(&own.columns)
            && set_columns.as_ref() == Some(&own.set_columns)
            && definition_of(own) == definition_of(whole)
    };
    let Some(own) = below.foreign_keys.iter().find(is_same) else { return Ok(false) };
    let own = own.oid;
    let root = whole.parent.unwrap_or(whole.oid);
    let parts = Catalog::of(cx).tables_below(below.id).await?;
    for id in [below.id].into_iter().chain(parts) {
        let old = cx.begin_change(id).await?;
        let mut table = (*old).clone();
        for key in &mut table.foreign_keys {
            if key.oid == own || key.parent == Some(own) {
                key.parent = Some(root);
            }
        }
        Catalog::of(cx).update(&old, table)?;
    }
    // Referenced tables record only the parent's key.
    let targets = Catalog::of(cx).tables_below(whole.target).await?;
    for id in [whole.target].into_iter().chain(targets) {
        let old = foreign_key::begin_change_of_target(cx, id).await?;
        let mut table = (*old).clone();
        table.references.retain(|reference| reference.oid != own);
        Catalog::of(cx).update(&old, table)?;
    }
    Ok(true)
}

/// Makes a detached partition's foreign keys independent.
pub(super) async fn detach_foreign_keys(cx: &mut DataEditor<'_>, id: TableId) -> SqlResult<()> {
    let old = cx.begin_change(id).await?;
    let mut table = (*old).clone();
    let mut own = Vec::new();
    for key in &mut table.foreign_keys {
        if let Some(root) = key.parent.take() {
            own.push((root, key.clone()));
        }
    }
    // References to the former parent no longer apply.
    let mut refers = Vec::new();
    for reference in &table.references {
        let from = Catalog::of(cx).table_by_id(reference.table).await?;
        let keys = from.iter().flat_map(|from| &from.foreign_keys);
        let is_own = keys.clone().any(|key| key.oid == reference.oid && key.target == id);
        refers.extend(is_own.then_some(reference.oid));
    }
    table.references.retain(|reference| refers.contains(&reference.oid));
    Catalog::of(cx).update(&old, table)?;
    let below = Catalog::of(cx).tables_below(id).await?;
    for (root, key) in own {
        for part in &below {
            let old = cx.begin_change(*part).await?;
            let mut table = (*old).clone();
            for known in &mut table.foreign_keys {
                if known.parent == Some(root) {
                    known.parent = Some(key.oid);
                }
            }
            Catalog::of(cx).update(&old, table)?;
        }
        let outer = cx.open.catalog.set_change_level(Level::Writes);
        let old = cx.follow_change(key.target).await?;
        let mut target = (*old).clone();
        let oid = key.oid;
        let columns = key.target_columns.clone();
        target.references.push(ReferenceDescriptor { oid, table: id, columns });
        Catalog::of(cx).update(&old, target)?;
        cx.propagate_write_rules_below(key.target).await?;
        cx.open.catalog.set_change_level(outer);
    }
    Ok(())
}

/// Fails with 23503 if a departing partition's rows are referenced through its parent.
pub(crate) async fn check_not_referred(cx: &mut DataEditor<'_>, part: &Table) -> SqlResult<()> {
    for reference in &part.references {
        let from = Catalog::of(cx).table_by_id(reference.table).await?;
        let Some(from) = from else { continue };
        let key = from.foreign_keys.iter().find(|key| key.oid == reference.oid);
        let Some(key) = key.filter(|key| key.target != part.id) else { continue };
        let equal = key.columns.iter().zip(&reference.columns).map(|(from_id, to)| {
            let one = column_name(&from, *from_id);
            let other = column_name(part, *to);
            format!("f.{} = p.{}", quote(one), quote(other))
        });
        let equal = equal.collect::<Vec<_>>().join(" and ");
        let shown = reference.columns.iter().map(|id| quote(column_name(part, *id)));
        let shown = shown.map(|name| format!("p.{name}")).collect::<Vec<_>>().join(", ");
        let text = format!("{} f join {} p on {equal}", quoted(&from), quoted(part));
        if let Some(row) = violation::find(cx, &shown, &text).await? {
            let name = &part.name;
            let fkey = &key.name;
            let text =
                format!("removing partition \"{name}\" violates foreign key constraint \"{fkey}\"");
            let shown = shown_key(part, reference.columns.iter().copied(), &row);
            return Err(SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, text)
                .detail(format!("{shown} is still referenced from table \"{}\".", from.name))
                .about(about(&from, None, Some(fkey))));
        }
    }
    Ok(())
}

/// ALTER INDEX … ATTACH PARTITION.
pub(super) async fn attach_index(
    cx: &mut DataEditor<'_>,
    whole: &Name,
    part: &Name,
) -> SqlResult<()> {
    let missing = |name: &Name| undefined_object(format!("index \"{}\" does not exist", name.name));
    let (above, whole_index) =
        lookup::find_index(cx, whole).await?.ok_or_else(|| missing(whole))?;
    let (below, index) = lookup::find_index(cx, part).await?.ok_or_else(|| missing(part))?;
    let cannot = format!(
        "cannot attach index \"{}\" as a partition of index \"{}\"",
        index.name, whole_index.name
    );
    if above.family.bound_of(below.id).is_none() {
        return Err(invalid_object(cannot).detail(format!(
            "Index \"{}\" is not an index on any partition of table \"{}\".",
            index.name, above.name
        )));
    }
    let has = |known: &&IndexDescriptor| known.parent == Some(whole_index.oid);
    if let Some(known) = below.indexes.iter().find(has) {
        if known.id == index.id {
            return Ok(());
        }
        let text = format!("Another index is already attached for partition \"{}\".", below.name);
        return Err(invalid_object(cannot).detail(text));
    }
    if !is_like(&above, &whole_index, &below, &index) {
        return Err(invalid_object(cannot).detail("The index definitions do not match."));
    }
    // Two parts that joined a global key at once would not be compared with each other.
    let above = if above.has_global_keys() { cx.begin_change(above.id).await? } else { above };
    let old = cx.begin_change(below.id).await?;
    let mut table = (*old).clone();
    if let Some(part) = table.indexes.iter_mut().find(|known| known.id == index.id) {
        part.parent = Some(whole_index.oid);
    }
    Catalog::of(cx).update(&old, table)?;
    Box::pin(zone::inherit(&mut Catalog::of(cx), &above, below.id)).await?;
    Box::pin(global_key::check_part(cx, &above, &whole_index, below.id)).await
}

/// Fails with 42809 for TRUNCATE ONLY on a partitioned table.
pub(super) fn check_only(table: &TableDescriptor, only: bool) -> SqlResult<()> {
    if only && table.is_partitioned() {
        return Err(wrong_type("cannot truncate only a partitioned table").hint(
            "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.",
        ));
    }
    Ok(())
}
