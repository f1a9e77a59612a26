//! Makes a catalog consistent again after `meridian recover` has lost some of its records.
//!
//! The surviving descriptors decide. Names, dependency links, schemas and databases are derived from
//! them, and references to lost descriptors are removed. A lost descriptor cannot be derived, so its
//! rows stay in the store, and no statement can read them.
//!
//! - DAMAGED-CATALOG-1. The next ID exceeds every ID that a surviving record or row has (IDS-1). A new
//!   table would otherwise show a lost one's rows, and a new role would get a lost one's privileges.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::colocation::REGION;
use sql_catalog::descriptor::database::{Database, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, Object, ObjectKind, RelationKind, TableId};
use sql_catalog::system::PUBLIC;
use sql_records::keys;
use sql_rows::row;
use sql_values::error::SqlResult;

use crate::codec::{self, NextId};
use crate::image::Image;
use crate::salvage::descriptor_of;
use crate::store::{DROPPED, names_of, roles_in};
use crate::{databases, links};

/// IDs that are skipped for those that no surviving record shows, such as a dropped object's.
const ID_GAP: u32 = 100_000;

type Descriptors = BTreeMap<TableId, Descriptor>;

/// What is left of a catalog, and of the tables that it described.
#[derive(Default)]
pub struct Remains {
    records: Image,
    with_rows: BTreeSet<QualifiedTableId>,
}

/// The changes that make a catalog consistent.
#[derive(Default)]
pub struct Repairs {
    /// New values and deletions.
    pub writes: BTreeMap<Bytes, Option<Bytes>>,
    /// What the operator must know, one sentence each.
    pub findings: BTreeSet<String>,
}

impl Remains {
    /// Takes a record of the system range.
    pub fn add_record(&mut self, key: &Bytes, value: Bytes) {
        self.records.0.insert(key.clone(), value);
    }

    /// Takes the key of a row.
    pub fn add_row(&mut self, key: &[u8]) {
        self.with_rows.extend(row::table_of_key(key).filter(|it| it.id.0 >= FIRST_USER_OID));
    }

    /// Computes the repairs.
    pub fn repair(&self) -> SqlResult<Repairs> {
        let known = self.records.databases()?;
        let mut all: BTreeMap<DatabaseId, Descriptors> =
            known.iter().map(|database| (database.id, Descriptors::new())).collect();
        for (key, value) in &self.records.0 {
            if let Some(QualifiedTableId { database, id }) = descriptor_of(key) {
                all.entry(database).or_default().insert(id, codec::decode_table(value)?);
            }
        }
        let next_id = self.highest_id(&all)?.saturating_add(ID_GAP);
        let mut work = Work { remains: self, repairs: Repairs::default(), next_id };
        for table in &self.with_rows {
            let is_described =
                all.get(&table.database).is_some_and(|it| it.contains_key(&table.id));
            if !is_described && !self.is_being_deleted(&row::table_prefix(*table)) {
                let id = table.id.0;
                let database = table.database.0;
                work.note(format!(
                    "OID {id} in database OID {database} has rows but no definition"
                ));
            }
        }
        for (database, mut descriptors) in all {
            if self.is_being_deleted(&keys::catalog_of(database)) {
                continue;
            }
            descriptors.remove(&ROLES);
            if known.iter().all(|known| known.id != database) {
                work.add_database(database, &descriptors);
            }
            work.repair_database(database, descriptors)?;
        }
        let next_id = codec::encode(&NextId { id: work.next_id });
        work.repairs.writes.insert(keys::next_id(), Some(next_id));
        Ok(work.repairs)
    }

    fn within(&self, (start, end): (Bytes, Bytes)) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.records.0.range(start..end)
    }

    /// Whether the keys at `prefix` belong to something that was dropped.
    fn is_being_deleted(&self, prefix: &[u8]) -> bool {
        let is_pending = |len| self.records.0.contains_key(&keys::pending_drops(&prefix[..len]));
        (1..=prefix.len()).any(is_pending)
    }

    /// See DAMAGED-CATALOG-1.
    fn highest_id(&self, all: &BTreeMap<DatabaseId, Descriptors>) -> SqlResult<u32> {
        let mut ids = vec![FIRST_USER_OID];
        ids.extend(
            self.with_rows.iter().flat_map(|table| [table.id.0, table.database.allocated()]),
        );
        ids.extend(self.records.roles()?.roles.iter().map(|role| role.oid));
        for (database, descriptors) in all {
            ids.push(database.allocated());
            for descriptor in descriptors.values() {
                ids.extend(names_of(descriptor).values().map(|object| object.oid));
                ids.extend(roles_in(descriptor));
                ids.extend(descriptor.subobject_oids.values());
            }
            for (_, name) in self.within(keys::all_own(*database, b'n', &[])) {
                ids.push(codec::decode_object(name)?.oid);
            }
        }
        // A colocated table's ID was reserved as an ordinary one (COLOCATION-1).
        let reserved = |id: u32| if REGION.contains(&id) { id - REGION.start } else { id };
        let stored = self.records.0.get(&keys::next_id()).map(|it| codec::decode::<NextId>(it));
        let stored = stored.transpose()?.map_or(0, |next| next.id);
        Ok(ids.into_iter().map(reserved).fold(stored, u32::max))
    }
}

struct Work<'a> {
    remains: &'a Remains,
    repairs: Repairs,
    next_id: u32,
}

impl Work<'_> {
    fn note(&mut self, finding: String) {
        self.repairs.findings.insert(finding);
    }

    /// Records a write, unless it changes nothing.
    fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        if self.remains.records.0.get(&key) != value.as_ref() {
            self.repairs.writes.insert(key, value);
        }
    }

    fn add_database(&mut self, id: DatabaseId, descriptors: &Descriptors) {
        let mut database = Database::new(id, &recovered_name(id.0));
        let mut locales = descriptors.values().filter_map(|it| Some(&it.relation()?.locale));
        database.locale = locales.next().cloned().unwrap_or_default();
        self.note(format!("a database has lost its name, and is now {}", database.name));
        self.write(keys::database(&database.name), Some(databases::encode(&database)));
    }

    fn repair_database(&mut self, database: DatabaseId, found: Descriptors) -> SqlResult<()> {
        let mut descriptors = self.settle_names(database, &found)?;
        let ids: BTreeSet<TableId> = descriptors.keys().copied().collect();
        for descriptor in descriptors.values_mut() {
            if forget_lost_relations(descriptor, &ids) {
                self.note(format!("{} has lost a related table", shown(descriptor)));
            }
        }
        for (id, before) in &found {
            let after = descriptors.get(id);
            if after != Some(before) {
                self.write(keys::descriptor(database, *id), after.map(codec::encode_table));
            }
        }
        self.add_schemas(database, &descriptors)?;
        self.repair_links(database, &descriptors);
        Ok(())
    }

    /// Makes the names agree with the descriptors, and returns those. A lost record can reveal an
    /// earlier descriptor whose name another has taken since.
    fn settle_names(
        &mut self,
        database: DatabaseId,
        found: &Descriptors,
    ) -> SqlResult<Descriptors> {
        let mut stored = BTreeMap::new();
        let (_, after_schemas) = keys::schemas(database);
        let (_, end) = keys::all_own(database, b'n', &[]);
        for (key, value) in self.remains.within((after_schemas, end)) {
            stored.insert(key.clone(), codec::decode_object(value)?);
        }
        let key_of = |(schema, name): &(String, String)| keys::name(database, schema, name);
        let has_name = |it: &Descriptor| {
            let object = stored.get(&keys::name(database, &it.schema, &it.name));
            object.is_some_and(|object| object.table == it.id)
        };
        // A surviving name decides, and otherwise the newer object wins.
        let (named, unnamed): (Vec<_>, Vec<_>) = found.values().rev().partition(|it| has_name(it));
        let mut names = BTreeMap::new();
        let mut settled = Descriptors::new();
        for mut descriptor in named.into_iter().chain(unnamed).cloned() {
            if names_of(&descriptor).keys().any(|name| names.contains_key(&key_of(name))) {
                let earlier = shown(&descriptor);
                // Only a relation has data that a new name can save.
                let Some(relation) = descriptor.relation_mut() else { continue };
                relation.name = recovered_name(relation.id.0);
                let indexes = relation.indexes.iter_mut().chain(&mut relation.building);
                for index in indexes.filter(|index| !index.name.is_empty()) {
                    index.name = recovered_name(index.oid);
                }
                self.note(format!("an earlier {earlier} is now {}", shown(&descriptor)));
            }
            names.extend(names_of(&descriptor).iter().map(|(name, it)| (key_of(name), *it)));
            settled.insert(descriptor.id, descriptor);
        }
        for (key, object) in stored.iter().filter(|(key, _)| !names.contains_key(*key)) {
            if object.kind.has_descriptor() && !settled.contains_key(&object.table) {
                let name = &key[keys::own(database, b'n', &[]).len()..];
                let parts: Vec<_> = name.split(|byte| *byte == 0).take(2).collect();
                let name = String::from_utf8_lossy(&parts.join(&b'.')).escape_debug().to_string();
                self.note(format!("the definition of {name} is lost"));
            }
            self.write(key.clone(), None);
        }
        for (key, object) in names {
            self.write(key, Some(codec::encode_object(object)));
        }
        Ok(settled)
    }

    fn add_schemas(&mut self, database: DatabaseId, descriptors: &Descriptors) -> SqlResult<()> {
        let schemas: BTreeSet<&str> = descriptors.values().map(|it| it.schema.as_str()).collect();
        // The others are built in or temporary.
        for name in schemas.into_iter().filter(|name| !name.starts_with("pg_")) {
            let key = keys::schema(database, name);
            let stored = self.remains.records.0.get(&key).map(|it| codec::decode_object(it));
            if stored.transpose()?.is_some_and(|schema| schema.oid != DROPPED) {
                continue;
            }
            let oid = self.next_id;
            self.next_id = oid.saturating_add(1);
            let schema = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
            self.write(key, (name != PUBLIC).then(|| codec::encode_object(schema)));
        }
        Ok(())
    }

    fn repair_links(&mut self, database: DatabaseId, descriptors: &Descriptors) {
        let remains = self.remains;
        let links = |kind| remains.within(keys::all_own(database, kind, &[])).map(|(key, _)| key);
        let owned = links(b'o').filter_map(|key| Some((key, keys::owned_in(key)?.1)));
        let used = links(b'u').filter_map(|key| Some((key, keys::used_in(key)?.0)));
        // Commit marks and schema notes precede the links of this kind.
        let (first, _) = keys::all_viewed(database, TableId(FIRST_USER_OID));
        let viewed = links(b'v').filter(|key| **key >= first);
        let viewed = viewed.filter_map(|key| Some((key, keys::viewed_in(key)?)));
        for (key, dependent) in owned.chain(used).chain(viewed) {
            if !descriptors.contains_key(&dependent) {
                self.write(key.clone(), None);
            }
        }
        for link in descriptors.values().flat_map(links::links_of) {
            self.write(link, Some(codec::encode(&codec::Link {})));
        }
    }
}

/// Removes a relation's foreign keys, partitions, parents and owner that are not `known`. Returns
/// whether it had any.
fn forget_lost_relations(descriptor: &mut Descriptor, known: &BTreeSet<TableId>) -> bool {
    let before = descriptor.clone();
    let Some(table) = descriptor.relation_mut() else { return false };
    table.foreign_keys.retain(|key| known.contains(&key.target));
    table.references.retain(|reference| known.contains(&reference.table));
    table.family.children.retain(|child| known.contains(&child.table));
    table.family.parents.retain(|parent| known.contains(parent));
    if table.family.is_partition && table.family.parents.is_empty() {
        table.family.is_partition = false;
        table.indexes.iter_mut().for_each(|index| index.parent = None);
        table.foreign_keys.iter_mut().for_each(|key| key.parent = None);
        table.triggers.iter_mut().for_each(|trigger| trigger.parent = None);
    }
    if let RelationKind::Sequence(sequence) = &mut table.kind {
        sequence.owner.take_if(|owner| !known.contains(&owner.table));
    }
    *descriptor != before
}

fn recovered_name(id: u32) -> String {
    format!("recovered_{id}")
}

fn shown(descriptor: &Descriptor) -> String {
    format!("{}.{}", descriptor.schema, descriptor.name).escape_debug().to_string()
}
