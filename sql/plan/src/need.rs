//! What a statement needs to be allowed, as it was written: what optimising leaves out is needed all the same.

use std::collections::BTreeSet;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::{ColumnId, TableId};

/// Something that a statement names, and what it does with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The relation, or the functions of a name.
    pub table: TableId,
    /// Of these: which, by its oid.
    pub routine: Option<u32>,
    /// The view that names it, whose owner needs the privileges then; none: whoever runs the statement.
    pub view: Option<TableId>,
    /// The statement's own text names the object, which requires USAGE on its schema.
    pub is_named: bool,
    /// Applies only if the statement reads a column of this view, through which it writes.
    pub if_reads: Option<TableId>,
    /// The privileges, each with the columns that it is needed on; without any, it is enough to have it on some column.
    pub rights: Vec<(Privileges, BTreeSet<ColumnId>)>,
}

impl Need {
    /// It is named, and nothing is done with it yet.
    pub fn new(table: TableId, routine: Option<u32>, view: Option<TableId>) -> Need {
        Need { table, routine, view, is_named: false, if_reads: None, rights: Vec::new() }
    }

    /// The same thing, named by the same.
    pub fn is_like(&self, other: &Need) -> bool {
        (self.table, self.routine, self.view) == (other.table, other.routine, other.view)
            && self.if_reads == other.if_reads
    }

    /// Needs a privilege on these columns too.
    pub fn add(&mut self, wanted: Privileges, columns: impl IntoIterator<Item = ColumnId>) {
        match self.rights.iter_mut().find(|(known, _)| *known == wanted) {
            Some((_, known)) => known.extend(columns),
            None => self.rights.push((wanted, columns.into_iter().collect())),
        }
    }
}

/// Adds needs to others.
pub fn merge_needs(all: &mut Vec<Need>, more: Vec<Need>) {
    for need in more {
        match all.iter_mut().find(|known| known.is_like(&need)) {
            Some(known) => {
                known.is_named |= need.is_named;
                need.rights.into_iter().for_each(|(one, on)| known.add(one, on));
            }
            None => all.push(need),
        }
    }
}
