//! Takes the source's new partitions into the migration.
//!
//! Until then the comparison of schemas and the follower ignore them. One commit creates them in the
//! target and stores the new definitions. They are then tables without a copy.

use anyhow::{Context, bail};

use super::connection::Interruption;
use super::dump::{self, Selection};
use super::follow::Follower;
use super::migration::Migration;
use super::slot::{self, Snapshot};
use super::state::{DEFINITIONS, FINAL, LATE, Phase};
use super::{copy, definitions, tables};

pub(super) async fn adopt(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let new = migration.new_partitions.clone();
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
    if definitions::compare(holder, state, known).await? != new || !copy::is_ready(&added, &present)
    {
        bail!(Interruption("the source's partitions changed while they were being added".into()));
    }
    let excluded = state.scope.resolve(holder).await?;
    let definitions = definitions::read(holder, &state.name(), &excluded).await?;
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
    DEFINITIONS.write(target, definitions).await?;
    let (late, last) = (LATE.read_list(target).await?, FINAL.read_list(target).await?);
    if state.phase == Phase::Follow {
        (state.phase, state.step) = (Phase::Constraints, late.len());
    }
    LATE.write_list(target, [late, schema.late].concat()).await?;
    FINAL.write_list(target, [last, schema.last].concat()).await?;
    job.is_verified.set(false);
    state.commit(target).await
}
