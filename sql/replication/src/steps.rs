//! The steps of a commit that change no single row: its schema changes, loads and truncations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, IndexId, TableDescriptor, TableId};
use sql_catalog_store::store::commit_mark::Truncation;
use sql_catalog_store::store::schema_notes::SchemaNote;
use sql_rows::notes::Place;

use crate::catalog::Catalog;

/// What the steps have done to one table.
#[derive(Clone, Default)]
pub(crate) struct TableSteps {
    /// The replaced descriptors, in order.
    pub(crate) versions: Vec<Arc<TableDescriptor>>,
    /// The primary indexes whose earlier rows TRUNCATE has deleted.
    pub(crate) cleared: Vec<IndexId>,
    /// Those that a load has filled.
    pub(crate) loaded: Vec<IndexId>,
    /// See [`SchemaNote::Rewritten`].
    pub(crate) is_rewritten: bool,
}

/// A step that lies between two row changes.
pub(crate) enum Step {
    /// A descriptor gets this version, or is dropped.
    Replace(TableId, Option<Descriptor>),
    Truncate(Truncation, Vec<TableId>),
}

/// A commit's schema notes.
#[derive(Default)]
pub(crate) struct Steps {
    /// Each replacement has the descriptor's version *before* it (SCHEMA-NOTES-1).
    backward: Vec<(Place, Step)>,
    tables: BTreeMap<TableId, TableSteps>,
}

/// The catalog at a commit's first change, and the steps that lead from there to its last.
pub(crate) struct Replay {
    pub(crate) catalog: Catalog,
    /// The next step comes last.
    steps: Vec<(Place, Step)>,
}

impl Steps {
    /// Adds a note. Those of one transaction must arrive in order.
    pub(crate) fn add(&mut self, place: Place, note: SchemaNote) {
        match note {
            SchemaNote::Replaced(old) => {
                if let Some(table) = old.relation() {
                    self.tables.entry(old.id).or_default().versions.push(table.clone());
                }
                self.backward.push((place, Step::Replace(old.id, Some(old))));
            }
            SchemaNote::Truncated(truncation, ids) => {
                self.backward.push((place, Step::Truncate(truncation, ids)));
            }
            SchemaNote::Cleared(id, index) => {
                self.tables.entry(id).or_default().cleared.push(index)
            }
            SchemaNote::Loaded(id, index) => self.tables.entry(id).or_default().loaded.push(index),
            SchemaNote::Rewritten(id) => self.tables.entry(id).or_default().is_rewritten = true,
        }
    }

    /// True if the commit's own catalog describes all its changes, and no truncation has a place.
    pub(crate) fn are_absent(&self) -> bool {
        self.backward.is_empty()
    }

    pub(crate) fn of_table(&self, id: TableId) -> Option<&TableSteps> {
        self.tables.get(&id)
    }

    /// Rewinds the catalog of the commit. Also returns the tables that the steps affect and that
    /// are followed at some place.
    pub(crate) fn rewind(&mut self, last: &Catalog) -> (Replay, BTreeSet<TableId>) {
        self.backward.sort_by_key(|(place, _)| *place);
        let mut catalog = last.clone();
        let mut steps = Vec::new();
        let mut followed = BTreeSet::new();
        for (place, step) in self.backward.iter().rev() {
            let forward = match step {
                Step::Truncate(truncation, ids) => Step::Truncate(*truncation, ids.clone()),
                Step::Replace(id, old) => {
                    let id = old.as_ref().and_then(|old| catalog.list_like(old)).unwrap_or(*id);
                    let new = catalog.stored(id).cloned();
                    let affected = catalog.replace(vec![(id, old.clone())]);
                    followed.extend(affected.into_iter().filter(|id| catalog.follows(*id)));
                    Step::Replace(id, new)
                }
            };
            steps.push((*place, forward));
        }
        (Replay { catalog, steps }, followed)
    }
}

impl Replay {
    /// Applies the replacements before a place. Stops at a truncation and returns it.
    pub(crate) fn advance(&mut self, to: Place) -> Option<(Place, Truncation, Vec<TableId>)> {
        while let Some((place, step)) = self.steps.pop_if(|(place, _)| *place < to) {
            match step {
                Step::Replace(id, new) => drop(self.catalog.replace(vec![(id, new)])),
                Step::Truncate(truncation, ids) => return Some((place, truncation, ids)),
            }
        }
        None
    }
}
