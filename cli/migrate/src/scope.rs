//! What the migration leaves out.

use std::collections::BTreeSet;

use anyhow::ensure;

use crate::connection::Connection;
use crate::options::Migrate;
use crate::text::{list, literal, shown};

const KINDS: [&str; 3] = ["schema", "table", "extension"];

/// A pattern for LIKE. A migration's name ends in 16 digits.
const MARK_SCHEMAS: &str = r"meridian\_migrate\_________________";

/// The patterns of the flags, each after its kind and a space. They are resolved at each use, so that
/// they also cover later objects.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Scope(pub BTreeSet<String>);

/// The OIDs of excluded objects.
#[derive(Default, PartialEq)]
pub(crate) struct Excluded {
    pub schemas: BTreeSet<u32>,
    /// These include the relations of excluded schemas, partitions and owned sequences.
    pub relations: BTreeSet<u32>,
    pub extensions: BTreeSet<u32>,
}

impl Scope {
    pub(crate) fn of(options: &Migrate) -> Scope {
        let flags = [&options.exclude_schema, &options.exclude_table, &options.exclude_extension];
        let mut scope = Scope::default();
        for (kind, patterns) in KINDS.into_iter().zip(flags) {
            scope.0.extend(patterns.iter().map(|pattern| format!("{kind} {pattern}")));
        }
        scope
    }

    pub(crate) fn shown(&self) -> String {
        if self.0.is_empty() { "nothing".to_owned() } else { shown(&list(&self.0)) }
    }

    /// Returns what the patterns name, and the schemas that hold the marks of this
    /// and other migrations.
    pub(crate) async fn resolve(&self, source: &mut Connection) -> anyhow::Result<Excluded> {
        self.matches(source, Some(MARK_SCHEMAS)).await
    }

    /// Returns what the patterns name, and the schemas that are LIKE `schemas`.
    async fn matches(
        &self,
        source: &mut Connection,
        schemas: Option<&str>,
    ) -> anyhow::Result<Excluded> {
        let mut excluded = Excluded::default();
        let patterns = KINDS.map(|kind| {
            let own = self.0.iter().filter_map(|it| it.strip_prefix(kind)?.strip_prefix(' '));
            let all = own.map(like).chain(schemas.filter(|_| kind == "schema").map(str::to_owned));
            format!("ARRAY[{}]::text[]", list(all.map(|pattern| literal(&pattern))))
        });
        let sql = include_str!("excluded.sql").replace("$PATTERNS", &list(patterns));
        for [kind, oid] in source.rows(&sql).await? {
            let Excluded { schemas, relations, extensions } = &mut excluded;
            let set = match kind.as_str() {
                "schema" => schemas,
                "table" => relations,
                _ => extensions,
            };
            set.insert(oid.parse()?);
        }
        Ok(excluded)
    }

    /// Returns the patterns that match nothing.
    pub(crate) async fn unmatched(&self, source: &mut Connection) -> anyhow::Result<Vec<&str>> {
        let mut unmatched = Vec::new();
        for pattern in &self.0 {
            if Scope([pattern.clone()].into()).matches(source, None).await? == Excluded::default() {
                unmatched.push(pattern.as_str());
            }
        }
        Ok(unmatched)
    }
}

/// Returns the OIDs of the relations that a pattern names, as for `--exclude-table`.
pub(crate) async fn relations(
    source: &mut Connection,
    pattern: &str,
) -> anyhow::Result<BTreeSet<u32>> {
    let found = Scope([format!("table {pattern}")].into()).matches(source, None).await?.relations;
    ensure!(!found.is_empty(), "the source has no table {}", shown(pattern));
    Ok(found)
}

/// Turns a pattern, in which only `*` is special, into one for LIKE.
fn like(pattern: &str) -> String {
    pattern.replace('\\', r"\\").replace('%', r"\%").replace('_', r"\_").replace('*', "%")
}

/// Returns a constant array.
pub(crate) fn oids<'a>(oids: impl IntoIterator<Item = &'a u32>) -> String {
    format!("'{{{}}}'::oid[]", list(oids.into_iter().map(u32::to_string)))
}

impl Excluded {
    /// Replaces `$SCHEMAS`, `$RELATIONS` and `$EXTENSIONS` by arrays.
    pub(crate) fn fill(&self, sql: &str) -> String {
        sql.replace("$SCHEMAS", &oids(&self.schemas))
            .replace("$RELATIONS", &oids(&self.relations))
            .replace("$EXTENSIONS", &oids(&self.extensions))
    }
}
