//! Detects changes of the source's schema. The stream does not carry them, and most of them do not
//! even change a Relation message.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context, ensure};

use crate::connection::{Connection, Interruption};
use crate::scope::{Excluded, oids};
use crate::state::{DEFINITIONS, PARTITIONS, State};
use crate::text::{list, shown};

/// How many changed objects an error names.
const NAMED_OBJECTS: usize = 10;

/// How often a comparison starts again because the ignored objects have changed.
const MAX_TRIES: u32 = 10;

/// The source's schema at one time.
#[derive(Default)]
pub(crate) struct Definitions {
    /// A hash for each object, by the OIDs of its catalog and of itself.
    hashes: BTreeMap<String, String>,
    /// The tables that are or were partitions, by their OIDs.
    pub partitions: BTreeMap<u32, Partition>,
}

pub(crate) struct Partition {
    /// Zero once it is detached.
    pub parent: u32,
    /// The qualified and quoted name.
    pub name: String,
}

/// The OIDs of the partitions that differ between the source and its [`Definitions`].
#[derive(Default, PartialEq)]
pub(crate) struct PartitionChanges {
    pub new: BTreeSet<u32>,
    /// The source has dropped, detached or altered these, or their ancestors.
    pub outdated: BTreeSet<u32>,
}

impl PartitionChanges {
    /// Ends the attempt if the next one must drop partitions.
    pub(crate) fn ensure_none_outdated(&self) -> anyhow::Result<()> {
        let cause = "the source has dropped, detached or altered a partition";
        ensure!(self.outdated.is_empty(), Interruption(cause.to_owned()));
        Ok(())
    }
}

/// Says what has changed.
#[derive(Debug)]
pub(crate) struct SchemaChange(pub String);

impl fmt::Display for SchemaChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the source's schema has changed, which a migration cannot follow: {}. If an object was \
             added, drop it and resume. Otherwise run the command with --abandon, and start again",
            shown(&self.0)
        )
    }
}

impl std::error::Error for SchemaChange {}

impl Definitions {
    /// Reads the source's. The tables in `earlier` still count as partitions.
    pub(crate) async fn of_source(
        source: &mut Connection,
        publication: &str,
        excluded: &Excluded,
        earlier: &Definitions,
    ) -> anyhow::Result<Definitions> {
        let mut partitions = partitions(source, earlier).await?;
        partitions.retain(|oid, _| !excluded.relations.contains(oid));
        let hashes = hashes(source, publication, excluded, &partitions).await?;
        Ok(Definitions { hashes, partitions })
    }

    /// Reads those that the target has stored.
    pub(crate) async fn stored(target: &mut Connection) -> anyhow::Result<Definitions> {
        let mut partitions = BTreeMap::new();
        for (oid, value) in PARTITIONS.read(target).await? {
            let (parent, name) = value.split_once(' ').context("invalid record of a partition")?;
            let partition = Partition { parent: parent.parse()?, name: name.to_owned() };
            partitions.insert(oid.parse()?, partition);
        }
        Ok(Definitions { hashes: DEFINITIONS.read(target).await?, partitions })
    }

    /// Replaces the stored ones, within the target's open transaction.
    pub(crate) async fn store(&self, target: &mut Connection) -> anyhow::Result<()> {
        DEFINITIONS.replace(target, self.hashes.clone()).await?;
        let partitions = self.partitions.iter();
        let items =
            partitions.map(|(oid, it)| (oid.to_string(), format!("{} {}", it.parent, it.name)));
        PARTITIONS.replace(target, items).await
    }

    pub(crate) fn has_relation(&self, oid: u32) -> bool {
        self.hashes.contains_key(&relation_key(oid))
    }

    pub(crate) fn forget_relation(&mut self, oid: u32) {
        self.hashes.remove(&relation_key(oid));
    }

    /// Adds the partitions of those in `oids`, at any depth.
    fn with_descendants(&self, mut oids: BTreeSet<u32>) -> BTreeSet<u32> {
        loop {
            let is_missing = |(oid, it): &(&u32, &Partition)| {
                oids.contains(&it.parent) && !oids.contains(oid) && self.has_relation(**oid)
            };
            match self.partitions.iter().find(is_missing) {
                Some((oid, _)) => oids.insert(*oid),
                None => return oids,
            };
        }
    }
}

fn relation_key(oid: u32) -> String {
    // The first number is the OID of `pg_class`.
    format!("1259/{oid}")
}

async fn hashes(
    source: &mut Connection,
    publication: &str,
    excluded: &Excluded,
    partitions: &BTreeMap<u32, Partition>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let sql = excluded.fill(include_str!("definitions.sql")).replace("$PUBLICATION", publication);
    let sql = sql.replace("$PARTITIONS", &oids(partitions.keys()));
    Ok(source.rows(&sql).await?.into_iter().map(|[object, hash]| (object, hash)).collect())
}

/// Returns the source's partitions, and those in `earlier` that it has detached.
async fn partitions(
    source: &mut Connection,
    earlier: &Definitions,
) -> anyhow::Result<BTreeMap<u32, Partition>> {
    let sql = format!(
        "SELECT c.oid, coalesce(inhparent, 0), format('%s.%I', relnamespace::regnamespace, relname) \
         FROM pg_class c LEFT JOIN pg_inherits ON inhrelid = c.oid AND relispartition \
         WHERE (relispartition OR c.oid = ANY ({})) AND relkind IN ('r', 'p') AND relpersistence <> 't'",
        oids(earlier.partitions.keys())
    );
    let mut all = BTreeMap::new();
    for [oid, parent, name] in source.rows(&sql).await? {
        all.insert(oid.parse()?, Partition { parent: parent.parse()?, name });
    }
    Ok(all)
}

/// Returns what a comparison ignores, and the new partitions among that.
async fn ignored(
    source: &mut Connection,
    state: &State,
    expected: &Definitions,
) -> anyhow::Result<(Excluded, BTreeSet<u32>)> {
    let partitions = partitions(source, expected).await?;
    let mut excluded = state.scope.resolve(source).await?;
    let mut new = BTreeSet::new();
    for oid in partitions.into_keys() {
        if !expected.has_relation(oid) && excluded.relations.insert(oid) {
            new.insert(oid);
        }
    }
    Ok((excluded, new))
}

/// Returns how the source's partitions have changed. Fails with [`SchemaChange`] unless it otherwise
/// has the expected definitions.
pub(crate) async fn compare(
    source: &mut Connection,
    state: &State,
    known: &Definitions,
) -> anyhow::Result<PartitionChanges> {
    let mut before = ignored(source, state, known).await?;
    let mut tries = 1;
    let expected = &known.hashes;
    let (found, changed) = loop {
        let found = hashes(source, &state.name(), &before.0, &known.partitions).await?;
        let objects = found.keys().chain(expected.keys());
        let mut changed: BTreeSet<String> =
            objects.filter(|it| found.get(*it) != expected.get(*it)).cloned().collect();
        let partitions = known.partitions.keys().copied();
        let outdated: BTreeSet<u32> = partitions
            .filter(|oid| known.has_relation(*oid) && changed.remove(&relation_key(*oid)))
            .collect();
        if changed.is_empty() {
            return Ok(PartitionChanges {
                new: before.1,
                outdated: known.with_descendants(outdated),
            });
        }
        // The difference may be a partition or an excluded table that has only just been created.
        let after = ignored(source, state, known).await?;
        if after == before || tries == MAX_TRIES {
            break (found, changed);
        }
        (before, tries) = (after, tries + 1);
    };
    let mut changes = Vec::new();
    for object in changed.iter().take(NAMED_OBJECTS) {
        let (class, oid) = object.split_once('/').unwrap_or_default();
        let (class, oid): (u32, u32) = (class.parse()?, oid.parse()?);
        let sql = format!(
            "SELECT coalesce(pg_describe_object({class}, {oid}, 0), \
             'object {oid} of ' || {class}::regclass)"
        );
        let verb = match (expected.contains_key(object), found.contains_key(object)) {
            (false, _) => "added",
            (_, false) => "dropped",
            _ => "altered",
        };
        changes.push(format!("{} was {verb}", source.value(&sql).await?));
    }
    changes.extend((changed.len() > NAMED_OBJECTS).then(|| "and more".to_owned()));
    Err(SchemaChange(list(changes)).into())
}
