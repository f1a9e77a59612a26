//! Detects changes of the source's schema. The stream does not carry them, and most of them do not
//! even change a Relation message.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::connection::Connection;
use super::text::{list, shown};

/// How many changed objects an error names.
const NAMED_OBJECTS: usize = 10;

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
) -> anyhow::Result<Definitions> {
    let sql = include_str!("definitions.sql").replace("$PUBLICATION", publication);
    Ok(source.rows(&sql).await?.into_iter().map(|[object, hash]| (object, hash)).collect())
}

/// Fails with [`SchemaChange`] unless the source has the expected definitions.
pub(super) async fn compare(
    source: &mut Connection,
    publication: &str,
    expected: &Definitions,
) -> anyhow::Result<()> {
    let found = read(source, publication).await?;
    if found == *expected {
        return Ok(());
    }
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
