//! Publications and replica identities, which decide what logical replication sends.
//!
//! One descriptor holds all publications of a database, so a reader needs no search. It is created
//! with the first publication and never dropped. A table that a publication names records that in
//! its own descriptor, with its column list and row filter.

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{
    ColumnDescriptor, ColumnId, Deferral, Descriptor, IndexDescriptor, ObjectDefinition,
    Persistence, RelationKind, TableDescriptor, TableId,
};

/// The name of the descriptor of all publications, in [`super::unscoped::NO_SCHEMA`].
pub const DESCRIPTOR_NAME: &str = "publications\0k";

/// The OID of `pg_publication`.
pub const PG_PUBLICATION: u32 = 6_104;
/// The OID of `pg_publication_rel`.
pub const PG_PUBLICATION_REL: u32 = 6_106;
/// The OID of `pg_publication_namespace`.
pub const PG_PUBLICATION_NAMESPACE: u32 = 6_237;

/// A kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the statement of that name")]
pub enum Action {
    Insert,
    Update,
    Delete,
    Truncate,
}

impl Action {
    /// All actions, in the order of their stored bits.
    pub const ALL: [Action; 4] = [Action::Insert, Action::Update, Action::Delete, Action::Truncate];

    /// Returns the word for the action in the `publish` parameter.
    pub fn word(self) -> &'static str {
        ["insert", "update", "delete", "truncate"][self as usize]
    }
}

/// A set of actions, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Actions(pub u8);

impl Actions {
    /// Every action.
    pub const ALL: Actions = Actions(0b1111);

    /// Returns whether the set contains an action.
    pub fn has(self, action: Action) -> bool {
        self.0 & (1 << action as u8) != 0
    }

    /// Adds an action.
    pub fn with(self, action: Action) -> Actions {
        Actions(self.0 | (1 << action as u8))
    }
}

/// A publication. The tables that it names are not listed here: see [`PublicationEntry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The OID in `pg_publication`.
    pub oid: u32,
    /// The name, which is unique within the database.
    pub name: String,
    /// The owning role.
    pub owner: u32,
    /// FOR ALL TABLES.
    pub all_tables: bool,
    /// FOR TABLES IN SCHEMA.
    pub schemas: Vec<PublishedSchema>,
    /// The `publish` parameter.
    pub actions: Actions,
    /// The `publish_via_partition_root` parameter.
    pub via_root: bool,
}

/// A schema whose tables are all published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedSchema {
    /// The OID in `pg_publication_namespace`.
    pub oid: u32,
    /// The schema's current name.
    pub name: String,
}

/// Records in a table's descriptor that a publication names the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicationEntry {
    /// The OID in `pg_publication_rel`.
    pub oid: u32,
    /// The publication's OID.
    pub publication: u32,
    /// The column list in ascending order. Empty if there is none.
    pub columns: Vec<ColumnId>,
    /// The row filter as bound SQL. It uses only immutable built-in functions and built-in types.
    pub filter: Option<String>,
    /// The columns that the filter reads.
    pub filter_columns: Vec<ColumnId>,
}

impl PublicationEntry {
    /// Returns whether there is a column list or a row filter.
    pub fn is_restricted(&self) -> bool {
        !self.columns.is_empty() || self.filter.is_some()
    }
}

/// What identifies the old row of an update or a delete.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ReplicaIdentity<'t> {
    /// Nothing. A hidden row ID and a deferrable primary key are no identity.
    Nothing,
    /// All columns.
    Full,
    /// The key of the primary key, or of the index of USING INDEX.
    Index(&'t IndexDescriptor),
}

impl ReplicaIdentity<'_> {
    /// Returns whether a column belongs to the identity.
    pub fn has_column(self, column: ColumnId) -> bool {
        match self {
            ReplicaIdentity::Nothing => false,
            ReplicaIdentity::Full => true,
            ReplicaIdentity::Index(index) => index.key.iter().any(|(id, _)| *id == column),
        }
    }
}

impl TableDescriptor {
    /// Returns the replica identity that is in effect.
    pub fn identity(&self) -> ReplicaIdentity<'_> {
        let index = match self.replica_identity.unwrap_or('d') {
            'f' => return ReplicaIdentity::Full,
            'd' => self.primary_key().filter(|key| key.deferral == Deferral::Never),
            'i' => self.indexes.iter().find(|index| self.replica_index == Some(index.oid)),
            _ => None,
        };
        index.map_or(ReplicaIdentity::Nothing, ReplicaIdentity::Index)
    }

    /// Returns whether a publication can include the relation: a permanent, logged table.
    pub fn is_publishable(&self) -> bool {
        matches!(self.kind, RelationKind::Table) && self.persistence == Persistence::Permanent
    }

    /// True for a table that holds rows, and is publishable or may become so.
    pub fn is_recordable(&self) -> bool {
        matches!(self.kind, RelationKind::Table) && !self.is_temporary() && !self.is_partitioned()
    }

    /// Returns the table's entry for a publication that names it.
    pub fn entry_for(&self, publication: &Publication) -> Option<&PublicationEntry> {
        self.publications.iter().find(|entry| entry.publication == publication.oid)
    }

    /// Returns the columns that are published without a column list.
    pub fn publishable_columns(&self) -> impl Iterator<Item = &ColumnDescriptor> {
        self.columns.iter().filter(|column| !column.hidden && column.generated.is_none())
    }
}

impl Descriptor {
    /// Returns a database's publications if this is their descriptor, and otherwise none.
    pub fn publications(&self) -> &[Publication] {
        match self.definition() {
            Some(ObjectDefinition::Publications(all)) => all,
            _ => &[],
        }
    }
}

impl Publication {
    /// Returns whether the publication has all tables of a schema, by TABLES IN SCHEMA.
    pub fn has_schema(&self, name: &str) -> bool {
        self.schemas.iter().any(|schema| schema.name == name)
    }

    /// Returns whether the publication includes a table, other than through an ancestor.
    pub fn includes(&self, table: &TableDescriptor) -> bool {
        table.is_publishable()
            && (self.all_tables
                || self.has_schema(&table.schema)
                || table.entry_for(self).is_some())
    }

    /// Returns the position in `lineage` of the relation as which the first one is published, if it
    /// is published. See [`published`] for `lineage`.
    pub fn level_in(&self, lineage: &[&TableDescriptor]) -> Option<usize> {
        lineage.first().filter(|table| table.is_publishable())?;
        let topmost = lineage.iter().rposition(|table| self.includes(table))?;
        Some(if self.via_root { topmost } else { 0 })
    }
}

/// How the changes of a table are published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The relation that the changes appear as: the table, or a partitioned ancestor.
    pub relation: TableId,
    /// The published columns of `relation`, in its order. A partition's have the same names.
    pub columns: Vec<ColumnId>,
    /// The published actions.
    pub actions: Actions,
    /// The row filters for inserts, updates and deletes.
    filters: [Option<String>; 3],
}

impl Published {
    /// Returns the condition that rows must satisfy, as bound SQL over [`Self::relation`]. `None`
    /// admits all rows.
    pub fn filter(&self, action: Action) -> Option<&str> {
        self.filters.get(action as usize)?.as_deref()
    }
}

/// Returns how a table is published to a subscriber of `publications`, by PostgreSQL 15's rules.
///
/// `lineage` is the table and, if it is a partition, its ancestors up to the root. Fails with 0A000
/// if the publications have different column lists.
pub fn published(
    publications: &[&Publication],
    lineage: &[&TableDescriptor],
) -> SqlResult<Option<Published>> {
    // A partitioned table has only truncations, which its partitions otherwise report.
    let is_partitioned = lineage.first().is_some_and(|table| table.is_partitioned());
    let relevant = publications.iter().filter(|it| it.via_root || !is_partitioned);
    let levels: Vec<_> = relevant.filter_map(|it| Some((*it, it.level_in(lineage)?))).collect();
    let Some(top) = levels.iter().map(|(_, level)| *level).max() else { return Ok(None) };
    let relation = lineage[top];
    let actions = Actions(levels.iter().fold(0, |all, (it, _)| all | it.actions.0));
    // Only the publications of the topmost relation supply column lists and filters.
    let deciding = || levels.iter().filter(|(_, level)| *level == top).map(|(it, _)| *it);

    let mut lists = deciding().map(|publication| match relation.entry_for(publication) {
        Some(entry) if !entry.columns.is_empty() => entry.columns.clone(),
        _ => relation.publishable_columns().map(|column| column.id).collect(),
    });
    let columns = lists.next().unwrap_or_default();
    if lists.any(|other| other != columns) {
        let schema = &relation.schema;
        let name = &relation.name;
        let text = format!(
            "cannot use different column lists for table \"{schema}.{name}\" in different publications"
        );
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }

    let filters = [Action::Insert, Action::Update, Action::Delete].map(|action| {
        let each = deciding().filter(|it| it.actions.has(action)).map(|publication| {
            let entry = relation.entry_for(publication);
            let filter = entry.filter(|_| !publication.has_schema(&relation.schema));
            Some(format!("({})", filter?.filter.as_ref()?))
        });
        // One publication without a filter admits all rows.
        let each: Vec<String> = each.collect::<Option<_>>()?;
        (!each.is_empty()).then(|| each.join(" OR "))
    });
    Ok(Some(Published { relation: relation.id, columns, actions, filters }))
}
