//! Moves rows and index entries to their tables' new IDs.
//!
//! Only the key prefix changes, except in tables with `regclass` and similar columns. Their rows
//! are rewritten, and the generated values and entries that depend on such values are derived again.
//! So are all entries of a table that moves to a database with another collation.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_exec::bulk;
use sql_exec::large_object::{self, Header};
use sql_parse::mentions_column;
use sql_rows::large::{Chunks, Loader};
use sql_rows::row;
use sql_statement::generation::Generation;
use sql_values::error::SqlResult;
use txn::rows::Rows;
use txn::{Env, Mutant};

use crate::large_objects::{CATALOGS, ingests, mark, restored};
use crate::placement::Placement;
use crate::rewrite::Rewriter;
use crate::source::Source;
use crate::spans;
use crate::state::RestorePlan;

struct Mapping<'t> {
    /// The keys of an index outside the slots. The mapping applies in every slot too.
    source: Range<Bytes>,
    /// The new prefix of the index or, if it is rewritten, of its table.
    target: Vec<u8>,
    /// Set for the primary index of a table whose rows hold OIDs.
    rewritten: Option<RowChange<'t>>,
    /// The values are headers of large objects, which name roles.
    has_headers: bool,
}

pub(crate) struct Rekeyer<'t> {
    /// Maps the roles.
    rewriter: &'t Rewriter,
    /// The new writer of large objects.
    mark: u64,
    /// In the order of their sources.
    mappings: Vec<Mapping<'t>>,
}

/// The changes to the rows of a table.
struct RowChange<'t> {
    rewriter: &'t Rewriter,
    table: &'t TableDescriptor,
    /// The columns whose values may change.
    columns: Vec<&'t ColumnDescriptor>,
    /// The positions and expressions of those that are computed from OIDs.
    computed: Vec<(usize, Generation)>,
    /// The table with the order of its new keys, if they cannot be those that it had.
    reordered: Option<Box<TableDescriptor>>,
}

impl<'t> RowChange<'t> {
    fn new(rewriter: &'t Rewriter, table: &'t TableDescriptor, new: &TableDescriptor) -> Self {
        let mut columns: Vec<_> =
            table.columns.iter().filter(|it| rewriter.changes(it.ty)).collect();
        let mut computed = Vec::new();
        for (at, column) in table.columns.iter().enumerate() {
            let Some(text) = table.generation(column) else { continue };
            let has_new_constant = new.generation(&new.columns[at]).is_some_and(|it| it != text);
            if (has_new_constant || columns.iter().any(|it| mentions_column(&text, &it.name)))
                && let Some(generation) = Generation::of(new, at)
            {
                columns.push(column);
                computed.push((at, generation));
            }
        }
        let has_other_keys = |index: &IndexDescriptor| {
            index.key.iter().enumerate().any(|(at, (id, _))| {
                table.position(*id).map(|place| table.columns[place].ty).is_some_and(|ty| {
                    !table.key_type(index, at, ty).orders_like(new.key_type(index, at, ty))
                })
            })
        };
        // This build cannot derive some entries of an outdated index and keep the others.
        let is_reordered = table.indexes.iter().any(has_other_keys)
            || table.has_outdated_index() && !columns.is_empty();
        let reordered = is_reordered.then(|| {
            let mut reordered = TableDescriptor { locale: new.locale.clone(), ..table.clone() };
            reordered.renew_collation_version();
            Box::new(reordered)
        });
        RowChange { rewriter, table, columns, computed, reordered }
    }

    /// Returns whether an index's entries may change.
    fn affects(&self, index: &IndexDescriptor) -> bool {
        self.reordered.is_some()
            || self.columns.iter().any(|column| {
                let mut keys =
                    self.table.primary().into_iter().chain([index]).flat_map(|index| &index.key);
                self.table.holds_rows(index)
                    || index.include.contains(&column.id)
                    || keys.any(|(id, _)| *id == column.id)
            })
    }
}

impl<'t> Rekeyer<'t> {
    pub(crate) fn new(env: &Env, placement: &'t Placement, plan: &RestorePlan) -> Self {
        let mut mappings = Vec::new();
        for database in plan.databases.iter().filter(|it| ingests(it)) {
            for catalog in CATALOGS {
                let [source, target] = [database.source, database.target]
                    .map(|id| large_object::span(DatabaseId(id), catalog, None));
                let target = target.start.to_vec();
                let has_headers = catalog == LARGE_OBJECT_HEADERS;
                mappings.push(Mapping { source, target, rewritten: None, has_headers });
            }
        }
        for (old, new) in placement.tables() {
            let change = RowChange::new(placement.rewriter_of(old.database), old, new);
            for index in old.indexes.iter().filter(|index| !change.affects(index)) {
                if old.holds_rows(index) || !env.mutation(Mutant::RestoreSkipsIndexes) {
                    // What else lies beside an index holds old IDs, and is made again when needed.
                    let has_values = old.holds_rows(index) || old.has_copies(index);
                    for id in old.span_ids(index.id).filter(|id| *id == index.id || has_values) {
                        let source = row::index_span(old.place(), id);
                        let target = row::index_prefix(new.place(), id);
                        mappings.push(Mapping {
                            source,
                            target,
                            rewritten: None,
                            has_headers: false,
                        });
                    }
                }
            }
            if !change.columns.is_empty() || change.reordered.is_some() {
                let source = row::index_span(old.place(), old.primary_id());
                let target = row::table_prefix(new.place());
                let rewritten = Some(change);
                mappings.push(Mapping { source, target, rewritten, has_headers: false });
            }
        }
        mappings.sort_by(|a, b| a.source.start.cmp(&b.source.start));
        Rekeyer { rewriter: &placement.rewriter, mark: mark(plan), mappings }
    }

    /// Returns the mapping of a key, unless the key is dropped.
    fn mapping_of(&self, key: &[u8]) -> Option<&Mapping<'t>> {
        let key = row::without_slot(key);
        let at = self.mappings.partition_point(|it| it.source.end[..] <= *key);
        self.mappings.get(at).filter(|it| key.starts_with(&it.source.start))
    }

    /// Takes the next rows from a page, with the large values of those that will be rewritten.
    pub(crate) async fn take_loaded(
        &self,
        page: &mut Rows,
        source: &Source<'_>,
    ) -> SqlResult<Rows> {
        const GROUP_BYTES: usize = 16 << 20;
        let mut loaders = Vec::new();
        let mut ranges = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        for (key, value) in page.iter() {
            if row::is_partial(value)
                && let Some(Mapping { rewritten: Some(change), .. }) = self.mapping_of(key)
            {
                let loader = Loader::new(change.table, None);
                bytes += loader.bytes(value)?;
                ranges.extend(
                    loader.keys(value)?.into_iter().map(|key| key.clone()..row::after(&key)),
                );
                loaders.push((count, loader));
            }
            count += 1;
            if bytes >= GROUP_BYTES {
                break;
            }
        }
        let rows = page.take(count);
        if ranges.is_empty() {
            return Ok(rows);
        }
        let mut scan = source.scan(spans::merged(ranges)).await?;
        let mut chunks = Chunks::new();
        while let Some(page) = scan.next_page().await? {
            chunks.extend(page.to_vec().into_iter().map(|it| (it.key, it.value)));
        }
        let mut rows = rows.to_vec();
        for (at, loader) in loaders {
            rows[at].value = loader.assemble(&rows[at].value, &chunks)?;
        }
        Ok(rows.into_iter().map(|row| (row.key, row.value)).collect())
    }

    /// Converts the source's next page. Drops the keys of dropped and unfinished indexes.
    pub(crate) fn convert(
        &self,
        page: &Rows,
        mut emit: impl FnMut(&[u8], &[u8]) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let mut current = None;
        let mut derived = Vec::new();
        for (key, value) in page.iter() {
            let has_key = |it: &&Mapping<'_>| row::after_prefix(key, &it.source.start).is_some();
            current = current.filter(has_key).or_else(|| self.mapping_of(key));
            let Some(Mapping { source, target, rewritten, has_headers }) = current else {
                continue;
            };
            let Some(change @ RowChange { table, .. }) = rewritten else {
                let new_key = row::absolute(target, &row::relative(key, &source.start));
                match has_headers {
                    true => {
                        emit(&new_key, &restored(Header::decode(value)?, self.rewriter, self.mark))?
                    }
                    false => emit(&new_key, value)?,
                }
                continue;
            };
            let mut values = row::decode_row(table, value)?;
            for (value, column) in values.iter_mut().zip(&table.columns) {
                *value = change.rewriter.value(column.ty, value)?;
            }
            for (at, generation) in &change.computed {
                values[*at] = generation.evaluate(&values)?;
            }
            let table = change.reordered.as_deref().unwrap_or(table);
            let prefix = row::table_prefix(table.place());
            for index in table.indexes.iter().filter(|index| change.affects(index)) {
                for entry in bulk::all_entries(table, index, &values)? {
                    let key = row::absolute(target, &row::relative(&entry.key, &prefix));
                    derived.push((key, entry.value));
                }
            }
        }
        derived.sort();
        derived.iter().try_for_each(|(key, value)| emit(key, value))
    }
}
