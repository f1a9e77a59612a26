//! `meridian recover`: builds a single-node cluster from the stores that survived a disaster.
//!
//! `kv::store::salvage` finds the newest replica of each key, and `txn::salvage` cuts them at one
//! timestamp. This module handles the directories. It works on copies and publishes the result by
//! one rename, so an interruption changes neither the survivors nor the destination.

mod engine;
mod plan;
mod source;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use kv::ids::NodeId;
use kv::log::raft_engine::RaftEngineLog;
use kv::mutant::Mutant;
use kv::range::bootstrap::{DATA_PREFIX, KEYSPACE_END, SYSTEM_PREFIX, StoreIdent};
use kv::store::salvage::{NewStore, Survey};
use kv_fjall::FjallEngine;
use sql::catalog::damaged_catalog::{Remains, Repairs};
use sql::catalog::salvage::{SalvagedCatalog, is_needed};
pub use txn::salvage::Mode;
use txn::salvage::{Copied, Cut};

use crate::offline::rebuild_error::{Result, refuse, within};
use crate::offline::staging::Staging;
use crate::real::os_rng;
use crate::setup::{Membership, StoreFile};
use plan::Plan;
use source::Sources;

/// The file in the new store that keeps the plan.
const PLAN_FILE: &str = "recovery.txt";
const NEW_NODE: NodeId = NodeId(1);

/// The operator's choices.
#[derive(Clone, Debug)]
pub struct RecoverOptions {
    /// The surviving stores, or directories that hold them.
    pub stores: Vec<PathBuf>,
    /// The store to create.
    pub destination: PathBuf,
    /// Whether to stop after the plan.
    pub dry_run: bool,
    /// How the timestamp is chosen.
    pub mode: Mode,
    /// Whether table data without a surviving replica may be left out.
    pub allow_missing_data: bool,
    /// The number of values that each sequence skips if commits may be lost.
    pub sequence_gap: u64,
}

/// The new store.
#[derive(Clone, Copy, Debug)]
pub struct Recovered {
    /// The ID of its cluster.
    pub cluster_id: u64,
    /// Whether it requires TLS.
    pub is_secure: bool,
    /// What it holds.
    pub copied: Copied,
}

/// Passes the plan to `show` and carries it out. Returns `None` after a dry run.
pub async fn recover(
    options: &RecoverOptions,
    show: impl FnOnce(&str) -> io::Result<()>,
) -> Result<Option<Recovered>> {
    let RecoverOptions { stores, destination, .. } = options;
    let paths = source::find_all(stores)?;
    let staging = Staging::create(destination, &paths, "recovery").map_err(within(destination))?;
    let mut sources = Sources::open(&paths, &staging, options)?;
    let no_mutation = |_: Mutant| false;
    let survey = Survey::take(&mut sources.survivors, &no_mutation)?;
    let cut = Cut::choose(&survey, options.mode, is_needed, &no_mutation)?;
    let mut catalog = read_catalog(&cut, options.sequence_gap)?;
    if cut.oldest.is_none() && !survey.pieces.iter().any(|piece| piece.is_damaged) {
        // The survivors have seen every allocation.
        catalog.counters.clear();
    }
    let repairs = &repair_catalog(&survey, &cut)?;
    let plan =
        Plan { options, sources: &sources, survey: &survey, cut: &cut, catalog: &catalog, repairs };
    let text = plan.to_string();
    show(&text)?;
    plan.check()?;
    if options.dry_run {
        return Ok(None);
    }
    let recovered = write_store(&staging.output(), &plan).await?;
    fs::write(staging.output().join(PLAN_FILE), text)?;
    staging.publish().map_err(within(destination))?;
    Ok(Some(recovered))
}

fn read_catalog(cut: &Cut<'_>, sequence_gap: u64) -> Result<SalvagedCatalog> {
    let mut catalog = SalvagedCatalog::default();
    let mut failure = None;
    let mut read = |catalog: &mut SalvagedCatalog, span| {
        cut.scan(&span, |key, value, later| {
            if let Err(error) = catalog.add(key, value.as_ref(), &later, sequence_gap) {
                failure = Some(format!("catalog key {}: {}", key.escape_ascii(), error.message));
            }
        })
    };
    read(&mut catalog, sql::row::prefix_span(&[SYSTEM_PREFIX]))?;
    for span in catalog.state_spans() {
        read(&mut catalog, span)?;
    }
    failure.map_or(Ok(catalog), refuse)
}

fn repair_catalog(survey: &Survey, cut: &Cut<'_>) -> Result<Repairs> {
    let mut damaged = survey.pieces.iter().filter(|it| it.is_damaged && is_needed(&it.span));
    if !damaged.any(|piece| piece.span.start.first() < Some(&DATA_PREFIX)) {
        return Ok(Repairs::default());
    }
    let mut remains = Remains::default();
    let all = Bytes::from_static(&[SYSTEM_PREFIX])..Bytes::from_static(KEYSPACE_END);
    cut.scan(&all, |key, value, _| match value {
        Some(value) if key.first() == Some(&SYSTEM_PREFIX) => remains.add_record(key, value),
        Some(_) => remains.add_row(key),
        None => {}
    })?;
    remains.repair().or_else(|error| refuse(format!("the catalog: {}", error.message)))
}

async fn write_store(directory: &Path, plan: &Plan<'_>) -> Result<Recovered> {
    let rng = os_rng()?;
    let sources = plan.sources;
    let cluster_id = rng.next_u64().max(1);
    let version = sources.version();
    let engine = FjallEngine::open(directory.join("data"))?;
    let ident = StoreIdent::first(cluster_id, NEW_NODE).at_version(version);
    let mut store = NewStore::new(&engine, ident, plan.survey);
    let advanced = plan.catalog.counters.iter().chain(&plan.catalog.slots);
    let advanced = advanced.map(|(key, value)| (key.clone(), Some(value.clone())));
    let replaced = advanced.chain(plan.repairs.writes.clone()).collect();
    let copied = plan.cut.write(&mut store, &replaced)?;
    store.finish(copied.newest, sources.clock_bound()).await?;
    RaftEngineLog::open(directory.join("log"))?;

    let mut file = StoreFile::open(directory, &*rng)?;
    let is_secure = sources.directories.iter().any(|source| source.is_secure);
    if is_secure {
        file.set_secure()?;
        sources.copy_certificates(directory)?;
    }
    // The node replaces this address with its own when it starts.
    let members = BTreeMap::from([(sources.directories[0].address, file.store_id())]);
    file.join(NEW_NODE, Membership { version, ..Membership::number(cluster_id, members) })?;
    file.founded()?;
    Ok(Recovered { cluster_id, is_secure, copied })
}
