//! A database's descriptors and schemas at the decoder's timestamp, and the tables that it follows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::publication::{self, Publication, Published};
use sql_catalog::descriptor::roles::{BOOTSTRAP_NAME, ROLES, Roles};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableDescriptor, TableId};
use sql_catalog::{CatalogView, system};
use sql_catalog_store::store::{commit_mark, schema_notes};
use sql_catalog_store::{codec, image};
use sql_rows::pages::{Pages, snapshot};
use sql_rows::{Spans, notes, row};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult};
use sql_values::extension::Extension;
use sql_values::types::SqlType;
use txn::Timestamp;
use txn::feed::Change;

use crate::options::Format;
use crate::source::Source;
use crate::{pgoutput, test_decoding};

/// A table as it was just before a commit that may have changed how it is sent.
pub(crate) struct Earlier {
    /// `None` if the commit created it.
    pub(crate) table: Option<Arc<TableDescriptor>>,
    pub(crate) was_followed: bool,
    /// If the commit dropped a followed table, the source of its last changes.
    pub(crate) dropped: Option<SqlResult<Option<Arc<Source>>>>,
}

/// The descriptors of one database.
#[derive(Clone)]
pub(crate) struct Catalog {
    format: Format,
    span: Range<Bytes>,
    /// The span of the names of the database's schemas.
    schema_span: Range<Bytes>,
    /// The span of the roles, unless it lies among the descriptors.
    role_span: Option<Range<Bytes>>,
    /// The span of the database's commit marks.
    marks: Range<Bytes>,
    /// The spans of its schema notes and of its logical messages. Each starts with its key prefix.
    pub(crate) schema_notes: Range<Bytes>,
    pub(crate) messages: Range<Bytes>,
    descriptors: BTreeMap<TableId, Descriptor>,
    /// The stored schemas, each with its OID unless it is a dropped `public`.
    schemas: BTreeMap<String, Option<u32>>,
    /// The descriptor of all publications.
    publications: Option<Descriptor>,
    /// The tables whose changes are sent. A source is built at the table's first change.
    followed: BTreeMap<TableId, Option<Arc<Source>>>,
}

impl Catalog {
    /// Reads the catalog at a timestamp that the node's clock has reached.
    pub(crate) async fn load(
        engine: &SqlEngine,
        format: &Format,
        ts: Timestamp,
    ) -> SqlResult<Self> {
        let span = image::descriptor_span(engine.database);
        let mut catalog = Catalog {
            format: format.clone(),
            schema_span: image::schema_span(engine.database),
            role_span: Some(image::role_span()).filter(|roles| !span.contains(&roles.start)),
            span,
            marks: commit_mark::span(engine.database),
            schema_notes: row::prefix_span(&schema_notes::prefix(engine.database)),
            messages: row::prefix_span(&notes::messages_prefix(engine.database)),
            descriptors: BTreeMap::new(),
            schemas: BTreeMap::new(),
            publications: None,
            followed: BTreeMap::new(),
        };
        let mut txn = snapshot(&engine.db, ts);
        for span in Vec::from_iter(catalog.own_spans().cloned()) {
            let mut pages = Pages::new(span);
            while let Some(page) = pages.next(&mut txn).await? {
                for (key, stored) in page.iter() {
                    catalog.store(engine, key, Some(stored))?;
                }
            }
        }
        let ids: Vec<_> = catalog.descriptors.keys().copied().collect();
        ids.into_iter().for_each(|id| catalog.reconsider(id));
        Ok(catalog)
    }

    /// Returns the spans of everything that the catalog holds, in order.
    fn own_spans(&self) -> impl Iterator<Item = &Range<Bytes>> {
        self.role_span.iter().chain([&self.span, &self.schema_span])
    }

    /// Takes the value of a key in [`Catalog::own_spans`]. The followed tables stay as they are.
    fn store(&mut self, engine: &SqlEngine, key: &[u8], stored: Option<&[u8]>) -> SqlResult<()> {
        if self.schema_span.start <= key && self.schema_span.end > key {
            let name = image::schema_name(key)?;
            match stored {
                Some(stored) => self.schemas.insert(name, image::schema_oid(stored)?),
                None => self.schemas.remove(&name),
            };
        } else {
            let (id, descriptor) = decode(engine, key, stored)?;
            self.put(id, descriptor);
        }
        Ok(())
    }

    /// Returns the catalog with earlier versions of some descriptors, if it then follows the table.
    pub(crate) fn with_earlier(&self, id: TableId, earlier: Vec<Descriptor>) -> Option<Catalog> {
        let mut catalog = (!earlier.is_empty()).then(|| self.clone())?;
        earlier.into_iter().for_each(|descriptor| catalog.put(descriptor.id, Some(descriptor)));
        catalog.reconsider(id);
        catalog.follows(id).then_some(catalog)
    }

    /// Replaces or removes some descriptors, and returns the tables that this may affect.
    pub(crate) fn replace(&mut self, new: Vec<(TableId, Option<Descriptor>)>) -> BTreeSet<TableId> {
        let affected = self.affected(&new);
        new.into_iter().for_each(|(id, descriptor)| self.put(id, descriptor));
        affected.iter().for_each(|id| self.reconsider(*id));
        affected
    }

    fn put(&mut self, id: TableId, descriptor: Option<Descriptor>) {
        let Some(descriptor) = descriptor else {
            self.publications.take_if(|known| known.id == id);
            self.descriptors.remove(&id);
            return;
        };
        if matches!(descriptor.definition(), Some(ObjectDefinition::Publications(_))) {
            self.publications = Some(descriptor.clone());
        }
        self.descriptors.insert(id, descriptor);
    }

    /// Returns whether a key of [`Catalog::spans`] is that of a descriptor, a schema or the roles.
    pub(crate) fn has_key(&self, key: &Bytes) -> bool {
        *key < self.schema_span.end
    }

    pub(crate) fn stored(&self, id: TableId) -> Option<&Descriptor> {
        self.descriptors.get(&id)
    }

    pub(crate) fn stored_table(&self, id: TableId) -> Option<&Arc<TableDescriptor>> {
        self.descriptors.get(&id)?.relation()
    }

    pub(crate) fn follows(&self, id: TableId) -> bool {
        self.followed.contains_key(&id)
    }

    fn all_publications(&self) -> &[Publication] {
        self.publications.as_ref().map_or(&[], Descriptor::publications)
    }

    /// Returns the ID under which the catalog has its publications, if `other` lists publications too.
    /// A transaction's own list may have been merged into one with another ID.
    pub(crate) fn list_like(&self, other: &Descriptor) -> Option<TableId> {
        let is_list =
            |it: &Descriptor| matches!(it.definition(), Some(ObjectDefinition::Publications(_)));
        if !is_list(other) {
            return None;
        }
        self.descriptors.iter().find(|(_, own)| is_list(own)).map(|(id, _)| *id)
    }

    pub(crate) fn has_publications_in(&self, id: TableId) -> bool {
        self.publications.as_ref().is_some_and(|descriptor| descriptor.id == id)
    }

    /// Returns the requested publications that do not exist.
    pub(crate) fn missing_publications(&self) -> Vec<String> {
        let Format::PgOutput(options) = &self.format else { return Vec::new() };
        let is_missing =
            |name: &&String| self.all_publications().iter().all(|it| it.name != **name);
        options.publications.iter().filter(is_missing).cloned().collect()
    }

    /// Returns the table whose commit mark has this key, if any.
    pub(crate) fn marked_by(&self, key: &Bytes) -> Option<TableId> {
        self.marks.contains(key).then(|| commit_mark::table_of(key)).flatten()
    }

    /// Returns the spans of a table's notes and rows.
    pub(crate) fn spans_of(&self, id: TableId) -> impl Iterator<Item = Range<Bytes>> {
        self.stored_table(id).into_iter().flat_map(|table| {
            let notes = row::prefix_span(&row::notes_prefix(table.place()));
            std::iter::once(notes).chain(Spans::of_rows(table))
        })
    }

    /// Returns all spans that a feed must follow.
    pub(crate) fn spans(&self) -> Vec<Range<Bytes>> {
        let rows = self.followed.keys().flat_map(|id| self.spans_of(*id));
        let general = [&self.marks, &self.schema_notes, &self.messages];
        self.own_spans().chain(general).cloned().chain(rows).collect()
    }

    /// Returns a table as it was before the last commit.
    pub(crate) fn table_before<'c>(
        &'c self,
        earlier: &'c BTreeMap<TableId, Earlier>,
        id: TableId,
    ) -> Option<&'c Arc<TableDescriptor>> {
        earlier.get(&id).map_or_else(|| self.stored_table(id), |earlier| earlier.table.as_ref())
    }

    /// Applies one commit's changes of the catalog, and returns the tables that they may affect.
    pub(crate) fn apply(
        &mut self,
        engine: &SqlEngine,
        changes: &[Change],
    ) -> SqlResult<BTreeMap<TableId, Earlier>> {
        let mut decoded = Vec::new();
        for Change { key, value, .. } in changes {
            match self.span.contains(key) {
                true => decoded.push(decode(engine, key, value.as_deref())?),
                false => self.store(engine, key, value.as_deref())?,
            }
        }
        let mut earlier = BTreeMap::new();
        for id in self.affected(&decoded) {
            let table = self.stored_table(id).cloned();
            let was_followed = self.follows(id);
            // The changes are in key order, which is that of the IDs.
            let change = decoded.binary_search_by_key(&id, |(id, _)| *id);
            let is_dropped = was_followed && change.is_ok_and(|at| decoded[at].1.is_none());
            let dropped = is_dropped.then(|| self.source(id));
            earlier.insert(id, Earlier { table, was_followed, dropped });
        }
        decoded.into_iter().for_each(|(id, descriptor)| self.put(id, descriptor));
        earlier.keys().for_each(|id| self.reconsider(*id));
        Ok(earlier)
    }

    /// Returns whether the last commit gave a followed table a span that was not followed before.
    pub(crate) fn has_new_rows(&self, earlier: &BTreeMap<TableId, Earlier>, id: TableId) -> bool {
        let Some(earlier) = earlier.get(&id).filter(|_| self.follows(id)) else { return false };
        let versions = [earlier.table.as_ref(), self.stored_table(id)];
        let [before, after] = versions.map(|it| it.map(|table| Spans::of_rows(table)));
        !earlier.was_followed || before != after
    }

    /// Returns whether the last commit changed [`Catalog::spans`].
    pub(crate) fn has_new_spans(&self, earlier: &BTreeMap<TableId, Earlier>) -> bool {
        earlier.iter().any(|(id, table)| {
            table.was_followed && !self.follows(*id) || self.has_new_rows(earlier, *id)
        })
    }

    /// Returns the changed objects and their partitions, or all objects if publications or the
    /// schemas of extensions' types may have changed.
    fn affected(&self, changes: &[(TableId, Option<Descriptor>)]) -> BTreeSet<TableId> {
        let mut affected: BTreeSet<_> = changes.iter().map(|(id, _)| *id).collect();
        let mut definitions = changes.iter().filter_map(|(_, new)| new.as_ref()?.definition());
        let is_general = |definition: &ObjectDefinition| {
            matches!(
                definition,
                ObjectDefinition::Publications(_) | ObjectDefinition::Extension(..)
            )
        };
        if definitions.any(is_general) || affected.iter().any(|id| self.has_publications_in(*id)) {
            affected.extend(self.descriptors.keys());
            return affected;
        }
        // A partition that joins or leaves changes too, so the old lists of children suffice.
        let mut unvisited: Vec<_> = affected.iter().copied().collect();
        while let Some(id) = unvisited.pop() {
            let parent = self.stored_table(id).filter(|table| table.is_partitioned());
            let children = parent.into_iter().flat_map(|table| &table.family.children);
            unvisited.extend(children.map(|child| child.table).filter(|id| affected.insert(*id)));
        }
        affected
    }

    fn reconsider(&mut self, id: TableId) {
        // Conflicting column lists are an error only if the table changes while they conflict.
        let is_followed = self.stored_table(id).is_some_and(|table| {
            table.is_publishable()
                && match &self.format {
                    Format::PgOutput(options) => {
                        !matches!(self.published(&options.publications, table), Ok(None))
                    }
                    Format::TestDecoding(_) => true,
                }
        });
        match is_followed {
            true => self.followed.insert(id, None),
            false => self.followed.remove(&id),
        };
    }

    fn published(&self, names: &[String], table: &TableDescriptor) -> SqlResult<Option<Published>> {
        let requested = self.all_publications().iter().filter(|it| names.contains(&it.name));
        let lineage = std::iter::successors(Some(table), |table| {
            let parent = table.family.parents.first().filter(|_| table.family.is_partition)?;
            self.stored_table(*parent).map(Arc::as_ref)
        });
        publication::published(&Vec::from_iter(requested), &Vec::from_iter(lineage))
    }

    /// Returns the source of a table's current version, if the table is followed.
    pub(crate) fn source(&mut self, id: TableId) -> SqlResult<Option<Arc<Source>>> {
        let (Some(None), Some(table)) = (self.followed.get(&id), self.stored_table(id)) else {
            return Ok(self.followed.get(&id).cloned().flatten());
        };
        let source = self.source_of(table)?;
        self.followed.insert(id, source.clone());
        Ok(source)
    }

    /// Builds the source of a table's current version, or of one from within the last commit.
    pub(crate) fn source_of(&self, table: &Arc<TableDescriptor>) -> SqlResult<Option<Arc<Source>>> {
        let versions = (table, &**self.stored_table(table.id).unwrap_or(table));
        let Format::PgOutput(options) = &self.format else {
            let mut source = Source::new(versions, table, None)?;
            source.labels = test_decoding::labels(&source, self)?;
            return Ok(Some(Arc::new(source)));
        };
        let Some(published) = self.published(&options.publications, table)? else {
            return Ok(None);
        };
        let ancestor = self.stored_table(published.relation).filter(|it| it.id != table.id);
        let mut source = Source::new(versions, ancestor.unwrap_or(table), Some(&published))?;
        source.descriptions = pgoutput::descriptions(&source, self)?;
        Ok(Some(Arc::new(source)))
    }

    fn named(&self, schema: Option<&str>, name: &str) -> impl Iterator<Item = &Descriptor> {
        let schema = schema.unwrap_or("public");
        self.descriptors.values().filter(move |it| it.name == name && it.schema == schema)
    }
}

fn decode(
    engine: &SqlEngine,
    key: &[u8],
    stored: Option<&[u8]>,
) -> SqlResult<(TableId, Option<Descriptor>)> {
    let id = key.last_chunk().map(|id| TableId(u32::from_be_bytes(*id)));
    let id = id.ok_or_else(|| SqlError::internal("a descriptor's key has no ID"))?;
    Ok((id, stored.map(|stored| codec::read_table(stored, engine.db.version())).transpose()?))
}

/// Names the objects in `reg` values as of the commit, under the default search path.
impl CatalogView for Catalog {
    fn table(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let own = || self.named(schema, name).find_map(Descriptor::relation).cloned();
        Ok(system::table(schema.unwrap_or("pg_catalog"), name).or_else(own))
    }

    fn search(
        &self,
        schema: Option<&str>,
        name: &str,
        is_wanted: &dyn Fn(&Descriptor) -> bool,
    ) -> SqlResult<Option<Descriptor>> {
        let built_in = system::table(schema.unwrap_or("pg_catalog"), name).map(Descriptor::from);
        Ok(built_in.into_iter().chain(self.named(schema, name).cloned()).find(is_wanted))
    }

    fn installed(&self, extension: Extension) -> SqlResult<Option<Descriptor>> {
        let is_it = |descriptor: &&Descriptor| matches!(descriptor.definition(), Some(ObjectDefinition::Extension(it, _)) if *it == extension);
        Ok(self.descriptors.values().find(is_it).cloned())
    }

    fn descriptor_by_id(&self, id: TableId) -> SqlResult<Option<Descriptor>> {
        Ok(self.descriptors.get(&id).cloned().or_else(|| system::table_by_id(id).map(Into::into)))
    }

    fn descriptors(&self, schema: &str) -> SqlResult<Vec<Descriptor>> {
        Ok(self.descriptors.values().filter(|it| it.schema == schema).cloned().collect())
    }

    fn schemas(&self) -> Vec<(String, u32)> {
        let built_in = system::SCHEMAS.iter().filter(|(name, _)| !self.schemas.contains_key(*name));
        let stored = self.schemas.iter().filter_map(|(name, oid)| Some((name.clone(), (*oid)?)));
        built_in.map(|(name, oid)| ((*name).to_owned(), *oid)).chain(stored).collect()
    }

    fn roles(&self) -> Option<&Roles> {
        self.descriptors.get(&ROLES)?.roles()
    }

    fn type_named(&self, text: &str) -> SqlResult<SqlType> {
        Err(SqlError::internal(format!("logical decoding cannot look up the type {text}")))
    }

    fn search_path(&self) -> Vec<String> {
        vec!["pg_catalog".to_owned(), "public".to_owned()]
    }

    fn database(&self) -> &str {
        ""
    }

    fn user(&self) -> &str {
        BOOTSTRAP_NAME
    }
}
