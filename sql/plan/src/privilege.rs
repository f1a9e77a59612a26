//! The privileges that a statement requires. They follow its text, even where the optimizer removes
//! a reference.

use std::collections::BTreeSet;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::{ColumnId, TableId};

/// The privileges required on one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredPrivilege {
    /// The relation or routine group.
    pub table: TableId,
    /// The function's OID within a routine group.
    pub routine: Option<u32>,
    /// The referencing view, whose owner needs the privileges. `None` means the current role.
    pub view: Option<TableId>,
    /// The group and OID of the aggregate that calls the function. Its owner needs the privilege.
    pub aggregate: Option<(TableId, u32)>,
    /// The statement's own text names the object, which requires USAGE on its schema.
    pub is_named: bool,
    /// The reference is in the body of an inlined function.
    pub is_inlined: bool,
    /// Applies only if the statement reads a column of this view, through which it writes.
    pub if_reads: Option<TableId>,
    /// Each privilege and its columns. With no columns listed, any one column suffices.
    pub rights: Vec<(Privileges, BTreeSet<ColumnId>)>,
}

impl RequiredPrivilege {
    /// Creates an entry with no privileges yet.
    pub fn new(table: TableId, routine: Option<u32>, view: Option<TableId>) -> RequiredPrivilege {
        RequiredPrivilege {
            table,
            routine,
            view,
            aggregate: None,
            is_named: false,
            is_inlined: false,
            if_reads: None,
            rights: Vec::new(),
        }
    }

    /// Returns whether both entries refer to the same object through the same view.
    pub fn is_like(&self, other: &RequiredPrivilege) -> bool {
        (self.table, self.routine, self.view) == (other.table, other.routine, other.view)
            && (self.if_reads, self.is_inlined) == (other.if_reads, other.is_inlined)
            && self.aggregate == other.aggregate
    }

    /// Adds a required privilege on `columns`.
    pub fn add(&mut self, wanted: Privileges, columns: impl IntoIterator<Item = ColumnId>) {
        match self.rights.iter_mut().find(|(known, _)| *known == wanted) {
            Some((_, known)) => known.extend(columns),
            None => self.rights.push((wanted, columns.into_iter().collect())),
        }
    }
}

/// Merges `more` into `all`.
pub fn merge_privileges(all: &mut Vec<RequiredPrivilege>, more: Vec<RequiredPrivilege>) {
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
