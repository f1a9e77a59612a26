//! Follows the source's changes of partitions.
//!
//! The comparison of schemas and the follower ignore a new one until it is *adopted*. One commit then
//! creates it in the target and stores the new definitions, which makes it a table without a copy.
//! The target drops an *outdated* one. If the source still has that table, it is then new.
//!
//! Drops precede all copying and following, because a default partition takes over their rows. An
//! adoption first follows the stream to its snapshot, so that a default partition has lost the rows
//! that were moved out of it.

use std::fmt;

use anyhow::{Context, bail};

use crate::connection::{Connection, Interruption, is_transient};
use crate::definitions::{Definitions, Partition};
use crate::dump::{self, Selection};
use crate::follow::Follower;
use crate::migration::Migration;
use crate::slot::{self, Snapshot};
use crate::state::{COPIES, FINAL, LATE, Phase, SET_ASIDE, VALIDATIONS};
use crate::text::{literal, shown};
use crate::{copy, definitions, tables};

/// Names an outdated partition that the target cannot drop.
#[derive(Debug)]
pub(crate) struct InUse(String);

impl fmt::Display for InUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the source has detached or altered {}, and the migration cannot replace its copy. Run \
             the command with --abandon, and start again",
            shown(&self.0)
        )
    }
}

/// Drops the outdated partitions from the target, with all that the state has of them.
pub(crate) async fn drop_outdated(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { job, target, state, definitions, partitions, .. } = migration;
    let outdated = &partitions.outdated;
    let mut late = LATE.read_list(target).await?;
    let mut last = FINAL.read_list(target).await?;
    let checks = SET_ASIDE.read(target).await?;
    state.begin(target).await?;
    for oid in outdated {
        definitions.forget_relation(*oid);
        COPIES.remove(target, &oid.to_string()).await?;
        let Partition { parent, name } = &definitions.partitions[oid];
        // A partition of another outdated one goes with that.
        if !outdated.contains(parent) {
            eprintln!("Dropping the copy of {}, which has changed in the source.", shown(name));
            let parent = parent_of(target, name).await?;
            match drop_table(target, name, parent).await {
                Err(error) if !is_transient(&error) => {
                    return Err(error.context(InUse(name.clone())));
                }
                outcome => outcome?,
            }
        }
        let is_own = |sql: &String| dump::subject(sql).as_ref() == Some(name);
        if state.phase == Phase::Constraints {
            state.step -= late.iter().take(state.step).filter(|sql| is_own(sql)).count();
        }
        late.retain(|sql| !is_own(sql));
        last.retain(|sql| !is_own(sql));
        for check in checks.keys().filter(|check| check.ends_with(&format!(" ON {name}"))) {
            SET_ASIDE.remove(target, check).await?;
            VALIDATIONS.remove(target, check).await?;
        }
    }
    definitions.store(target).await?;
    LATE.write_list(target, late).await?;
    FINAL.write_list(target, last).await?;
    job.is_verified.set(false);
    state.commit(target).await?;
    migration.note_progress();
    Ok(())
}

async fn parent_of(target: &mut Connection, name: &str) -> anyhow::Result<Option<String>> {
    let name = literal(name);
    let sql =
        format!("SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = {name}::regclass");
    Ok(target.column(&sql).await?.pop())
}

async fn drop_table(
    target: &mut Connection,
    name: &str,
    parent: Option<String>,
) -> anyhow::Result<()> {
    // A foreign key to the parent prevents dropping an attached partition.
    if let Some(parent) = parent {
        let detach = format!("ALTER TABLE {parent} DETACH PARTITION {name}");
        // Rows may still reference it until the stream deletes them. A replica does not check that.
        if target.attempt(&detach).await?.is_some() {
            target.run(&format!("DELETE FROM {name}; {detach}")).await?;
        }
    }
    target.run(&format!("DROP TABLE {name}")).await
}

pub(crate) async fn adopt(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let new = migration.partitions.new.clone();
    let Migration { job, source, target, state, definitions: known, .. } = migration;
    let mut added = tables::read(source, &state.scope).await?;
    added.retain(|table| new.contains(&table.oid));
    added.iter().for_each(|table| eprintln!("Adding the new partition {}.", table.shown()));
    copy::identify_rows(source, target, state, &added).await?;
    for table in added.iter().filter(|table| table.is_logged) {
        slot::publish(source, &state.name(), table).await?;
    }

    let mut snapshot = Snapshot::take(&job.source).await?;
    let holder = &mut snapshot.holder;
    let mut present = tables::read(holder, &state.scope).await?;
    present.retain(|table| new.contains(&table.oid));
    let changes = definitions::compare(holder, state, known).await?;
    changes.ensure_none_outdated()?;
    if changes.new != new || !copy::is_ready(&added, &present) {
        bail!(Interruption("the source's partitions changed while they were being added".into()));
    }
    let excluded = state.scope.resolve(holder).await?;
    let definitions = Definitions::of_source(holder, &state.name(), &excluded, known).await?;
    let selection = Selection::only(holder, &new, &excluded).await?;
    let schema = dump::read(&job.options.pg_dump, &job.source, Some(&snapshot.name), &selection);
    let schema = schema.await?;
    let position = snapshot.position;
    drop(snapshot);
    // A default partition must first lose the rows that the source has moved out of it.
    Follower::start(migration).await?.reach(migration, position).await?;

    let Migration { job, target, state, .. } = migration;
    state.begin(target).await?;
    for sql in dump::attach_last(&schema.early) {
        target.run(sql).await.with_context(|| format!("cannot run {}", dump::summary(sql)))?;
    }
    definitions.store(target).await?;
    let late = LATE.read_list(target).await?;
    let last = FINAL.read_list(target).await?;
    if state.phase == Phase::Follow {
        state.phase = Phase::Constraints;
        state.step = late.len();
    }
    LATE.write_list(target, [late, schema.late].concat()).await?;
    FINAL.write_list(target, [last, schema.last].concat()).await?;
    job.is_verified.set(false);
    state.commit(target).await
}
