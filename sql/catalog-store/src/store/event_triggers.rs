//! Finds a database's event triggers, and records what a statement has changed for them.

use std::collections::BTreeMap;

use sql_catalog::descriptor::unscoped::{FeatureFlag, NO_SCHEMA};
use sql_catalog::descriptor::{Descriptor, ObjectKind, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use super::TxnCatalog;
use crate::ALL_ROWS;
use crate::codec;

/// An object as `pg_depend` identifies it: its catalog, its OID and a column number.
pub type Address = (u32, u32, i32);

/// The changes of one DDL statement.
#[derive(Clone, Default)]
pub struct Journal {
    /// Each written descriptor before and after the statement.
    pub descriptors: BTreeMap<TableId, (Option<Descriptor>, Option<Descriptor>)>,
    /// The object that the statement is about, if its implementation has named one.
    pub subject: Option<Address>,
    /// The objects that the statement has asked to drop.
    pub named: Vec<Address>,
    /// The objects that CASCADE has added to those.
    pub dependents: Vec<Address>,
    /// The names and OIDs of the dropped schemas.
    pub schemas: Vec<(String, u32)>,
}

impl TxnCatalog {
    /// Returns the database's event triggers, in the order of their names.
    #[txn::boxed]
    pub async fn event_triggers(&mut self, txn: &mut TxnHandle) -> SqlResult<Vec<Descriptor>> {
        let mut found = Vec::new();
        if !self.has_feature_flag(txn, FeatureFlag::EventTriggers).await? {
            return Ok(found);
        }
        let (start, end) = keys::names_in(self.database, NO_SCHEMA);
        for row in txn.scan(start, end, ALL_ROWS).await.or_sql()? {
            let object = codec::decode_object(&row.value)?;
            if object.kind == ObjectKind::EventTrigger {
                found.extend(self.descriptor_by_id(txn, object.table).await?);
            }
        }
        found.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    /// Looks for a feature flag without making the commit depend on it. Only a commit writes one, so the
    /// node's memory of its absence holds whatever the transaction has changed (ABSENT-OVERLOADS-2).
    async fn has_feature_flag(
        &mut self,
        txn: &TxnHandle,
        feature_flag: FeatureFlag,
    ) -> SqlResult<bool> {
        let name = feature_flag.name();
        if self.enter_feature_flag(NO_SCHEMA, name).is_some() {
            return Ok(true);
        }
        let key = (self.database, NO_SCHEMA.to_owned(), name.to_owned());
        let started = self.leases.env().clock.monotonic();
        if self.leases.absent_overloads.absent_until(&key).is_some_and(|end| started < end) {
            return Ok(false);
        }
        let exists = self.committed_unscoped(txn, name).await?.is_some();
        if !exists {
            self.note_absent(NO_SCHEMA, name, started);
        }
        Ok(exists)
    }

    /// Returns the journal, if event triggers wait for the running statement.
    pub fn journal(&mut self) -> Option<&mut Journal> {
        self.journal.as_deref_mut()
    }

    /// Starts or stops recording. Returns the journal until now.
    pub fn replace_journal(&mut self, journal: Option<Box<Journal>>) -> Option<Box<Journal>> {
        std::mem::replace(&mut self.journal, journal)
    }

    /// Records the object that the running statement is about.
    pub fn note_subject(&mut self, subject: Address) {
        if let Some(journal) = self.journal() {
            journal.subject = Some(subject);
        }
    }

    pub(super) fn note_write(&mut self, old: Option<&Descriptor>, new: Option<&Descriptor>) {
        if let (Some(journal), Some(id)) = (self.journal(), old.or(new).map(|it| it.id)) {
            journal.descriptors.entry(id).or_insert_with(|| (old.cloned(), None)).1 = new.cloned();
        }
    }
}
