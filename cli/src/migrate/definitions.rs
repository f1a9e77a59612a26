//! Detects changes of the source's schema. The stream does not carry them, and most of them do not
//! even change a Relation message.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::connection::Connection;
use super::scope::Excluded;
use super::state::State;
use super::text::{list, shown};

/// How many changed objects an error names.
const NAMED_OBJECTS: usize = 10;

/// How often a comparison starts again because the ignored objects have changed.
const MAX_TRIES: u32 = 10;

/// A hash for each object, by the OIDs of its catalog and of itself.
pub(super) type Definitions = BTreeMap<String, String>;

/// Says what has changed.
#[derive(Debug)]
pub(super) struct SchemaChange(pub String);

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

pub(super) async fn read(
    source: &mut Connection,
    publication: &str,
    excluded: &Excluded,
) -> anyhow::Result<Definitions> {
    let sql = excluded.fill(include_str!("definitions.sql")).replace("$PUBLICATION", publication);
    Ok(source.rows(&sql).await?.into_iter().map(|[object, hash]| (object, hash)).collect())
}

pub(super) fn has_relation(definitions: &Definitions, oid: u32) -> bool {
    // The first number is the OID of `pg_class`.
    definitions.contains_key(&format!("1259/{oid}"))
}

/// Returns what a comparison ignores, and the new partitions among that.
async fn ignored(
    source: &mut Connection,
    state: &State,
    expected: &Definitions,
) -> anyhow::Result<(Excluded, BTreeSet<u32>)> {
    let sql = "SELECT oid FROM pg_class \
        WHERE relispartition AND relkind IN ('r', 'p') AND relpersistence <> 't'";
    let partitions = source.column(sql).await?;
    let (mut excluded, mut new) = (state.scope.resolve(source).await?, BTreeSet::new());
    for oid in partitions {
        let oid = oid.parse()?;
        if !has_relation(expected, oid) && excluded.relations.insert(oid) {
            new.insert(oid);
        }
    }
    Ok((excluded, new))
}

/// Returns the OIDs of the source's new partitions. Fails with [`SchemaChange`] unless it otherwise
/// has the expected definitions.
pub(super) async fn compare(
    source: &mut Connection,
    state: &State,
    expected: &Definitions,
) -> anyhow::Result<BTreeSet<u32>> {
    let (mut before, mut tries) = (ignored(source, state, expected).await?, 1);
    let found = loop {
        let found = read(source, &state.name(), &before.0).await?;
        if found == *expected {
            return Ok(before.1);
        }
        // The difference may be a partition or an excluded table that has only just been created.
        let after = ignored(source, state, expected).await?;
        if after == before || tries == MAX_TRIES {
            break found;
        }
        (before, tries) = (after, tries + 1);
    };
    let objects = found.keys().chain(expected.keys());
    let changed: BTreeSet<_> = objects.filter(|it| found.get(*it) != expected.get(*it)).collect();
    let mut changes = Vec::new();
    for object in changed.iter().take(NAMED_OBJECTS) {
        let (class, oid) = object.split_once('/').unwrap_or_default();
        let (class, oid): (u32, u32) = (class.parse()?, oid.parse()?);
        let sql = format!(
            "SELECT coalesce(pg_describe_object({class}, {oid}, 0), \
             'object {oid} of ' || {class}::regclass)"
        );
        let verb = match (expected.contains_key(*object), found.contains_key(*object)) {
            (false, _) => "added",
            (_, false) => "dropped",
            _ => "altered",
        };
        changes.push(format!("{} was {verb}", source.value(&sql).await?));
    }
    changes.extend((changed.len() > NAMED_OBJECTS).then(|| "and more".to_owned()));
    Err(SchemaChange(list(changes)).into())
}
