//! Moves rows and index entries to their tables' new IDs.
//!
//! Only the key prefix changes, except in tables with `regclass` and similar columns. Their rows
//! are rewritten, and the entries that contain such values are derived from the rows again.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_exec::bulk;
use sql_exec::large_object::{self, Header};
use sql_rows::row;
use sql_values::error::SqlResult;
use txn::rows::Rows;
use txn::{Env, Mutant};

use crate::large_objects::CATALOGS;
use crate::rewrite::{Rewriter, holds_oids};
use crate::state::RestorePlan;

struct Mapping<'t> {
    source: Range<Bytes>,
    /// The new prefix of the index or, if it is rewritten, of its table.
    target: Vec<u8>,
    /// The table, if this is the primary index of one whose rows hold OIDs.
    rewritten: Option<&'t TableDescriptor>,
    /// The values are headers of large objects, which name roles.
    has_headers: bool,
}

pub(crate) struct Rekeyer<'t> {
    rewriter: &'t Rewriter,
    /// The remaining indexes, the next one last.
    mappings: Vec<Mapping<'t>>,
}

/// Returns whether an index's entries may contain OIDs.
fn is_rewritten(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    table.columns.iter().filter(|column| holds_oids(column.ty)).any(|column| {
        let mut keys = table.primary().into_iter().chain([index]).flat_map(|index| &index.key);
        table.holds_rows(index)
            || index.include.contains(&column.id)
            || keys.any(|(id, _)| *id == column.id)
    })
}

impl<'t> Rekeyer<'t> {
    /// Takes each table as it was and as it will be.
    pub(crate) fn new(
        env: &Env,
        rewriter: &'t Rewriter,
        plan: &RestorePlan,
        tables: Vec<(&'t TableDescriptor, &'t TableDescriptor)>,
    ) -> Self {
        let mut mappings = Vec::new();
        for database in plan.databases.iter().filter(|it| !it.large_object_roles.is_empty()) {
            for catalog in CATALOGS {
                let [source, target] = [database.source, database.target]
                    .map(|id| large_object::span(DatabaseId(id), catalog, None));
                let (target, has_headers) =
                    (target.start.to_vec(), catalog == LARGE_OBJECT_HEADERS);
                mappings.push(Mapping { source, target, rewritten: None, has_headers });
            }
        }
        for (old, new) in tables {
            for index in &old.indexes {
                let rewritten = is_rewritten(old, index).then_some(old);
                if old.holds_rows(index)
                    || rewritten.is_none() && !env.mutation(Mutant::RestoreSkipsIndexes)
                {
                    let source = row::index_span(old.place(), index.id);
                    let target = match rewritten {
                        Some(_) => row::table_prefix(new.place()),
                        None => row::index_prefix(new.place(), index.id),
                    };
                    mappings.push(Mapping { source, target, rewritten, has_headers: false });
                }
            }
        }
        mappings.sort_by(|a, b| b.source.start.cmp(&a.source.start));
        Rekeyer { rewriter, mappings }
    }

    fn with_new_roles(&self, header: &[u8]) -> SqlResult<Bytes> {
        let mut header = Header::decode(header)?;
        let grants = header.rights.grants.iter_mut().flatten();
        let roles = grants.flat_map(|grant| [&mut grant.grantee, &mut grant.grantor]);
        for role in roles.chain([&mut header.rights.owner]) {
            *role = self.rewriter.mapped(*role);
        }
        Ok(header.encode())
    }

    /// Converts the source's next page. Drops the keys of dropped and unfinished indexes.
    pub(crate) fn convert(
        &mut self,
        page: &Rows,
        mut emit: impl FnMut(&[u8], &[u8]) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let (mut new_key, mut derived) = (Vec::new(), Vec::new());
        for (key, value) in page.iter() {
            while self.mappings.pop_if(|mapping| mapping.source.end[..] <= *key).is_some() {}
            let Some(Mapping { source, target, rewritten, has_headers }) = self.mappings.last()
            else {
                break;
            };
            let Some(suffix) = key.strip_prefix(&source.start[..]) else { continue };
            let Some(table) = rewritten else {
                new_key.clone_from(target);
                new_key.extend_from_slice(suffix);
                match has_headers {
                    true => emit(&new_key, &self.with_new_roles(value)?)?,
                    false => emit(&new_key, value)?,
                }
                continue;
            };
            let mut values = row::decode_row(table, value)?;
            for (value, column) in values.iter_mut().zip(&table.columns) {
                *value = self.rewriter.value(column.ty, value)?;
            }
            let prefix = row::table_prefix(table.place()).len();
            for index in table.indexes.iter().filter(|index| is_rewritten(table, index)) {
                for entry in bulk::entries(table, index, &values)? {
                    derived.push(([&target[..], &entry.key[prefix..]].concat(), entry.value));
                }
            }
        }
        derived.sort();
        derived.iter().try_for_each(|(key, value)| emit(key, value))
    }
}
