//! Creates feature flags and the list of publications at the commit.
//!
//! A database gets each of them with its first object of some kind, and all roles share them. A
//! transaction therefore keeps a *draft* in memory, so that no other creator waits for it.

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::unscoped::{FeatureFlag, NO_SCHEMA};
use sql_catalog::descriptor::{Descriptor, Object, ObjectDefinition, TableId};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Flush, LockStrength, TxnHandle, TxnOptions};

use super::role_scope::Scope;
use super::{TxnCatalog, Used, find_name};

impl TxnCatalog {
    /// Makes the transaction see a feature flag, and the commit create it unless it exists by then.
    #[txn::boxed]
    pub async fn draft_feature_flag(
        &mut self,
        txn: &mut TxnHandle,
        feature_flag: FeatureFlag,
    ) -> SqlResult<()> {
        let name = feature_flag.name();
        if self.enter_feature_flag(NO_SCHEMA, name).is_none()
            && self.peek_name(txn, NO_SCHEMA, name).await?.is_none()
        {
            let draft = self.new_draft(txn, name, ObjectDefinition::FeatureFlag).await?;
            self.overlay.changing.insert(draft.id);
            self.role_changes.draft_feature_flags.push(draft);
            self.enter_feature_flag(NO_SCHEMA, name);
        }
        Ok(())
    }

    /// Makes the statement see the drafted feature flag of this name, if there is one.
    pub(super) fn enter_feature_flag(&mut self, schema: &str, name: &str) -> Option<Descriptor> {
        let mut drafts = self.role_changes.draft_feature_flags.iter();
        let draft = drafts.find(|it| it.schema == schema && it.name == name)?.clone();
        self.enter(Used::of(draft.clone()));
        Some(draft)
    }

    /// Before the commit: writes the drafted feature flags that are still missing.
    pub(super) async fn write_feature_flags(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        for draft in self.role_changes.draft_feature_flags.clone() {
            if self.lock_draft(txn, &draft).await?.is_none() {
                self.store_draft(txn, draft)?;
            }
        }
        Ok(())
    }

    /// A draft belongs to the bootstrap role, so it keeps no role from being dropped.
    pub(super) async fn new_draft(
        &mut self,
        txn: &mut TxnHandle,
        name: &str,
        definition: ObjectDefinition,
    ) -> SqlResult<Descriptor> {
        let id = TableId(self.allocate_in(txn, self.database, 1).await?);
        let mut draft = Descriptor::object(id, NO_SCHEMA, name, definition);
        draft.database = self.database;
        draft.rights.own.owner = BOOTSTRAP_ROLE;
        // The node's memory of absent names does not apply to this transaction any more.
        self.has_written_names = true;
        Ok(draft)
    }

    /// Reads a name outside the transaction, which has not written it.
    pub(super) async fn committed_unscoped(
        &self,
        txn: &TxnHandle,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        let mut beside = self.begin_beside(txn, TxnOptions::default());
        find_name(&mut beside, self.database, NO_SCHEMA, name).await
    }

    /// Keeps other commits from storing their drafts. Returns the object if one of them already has.
    pub(super) async fn lock_draft(
        &mut self,
        txn: &mut TxnHandle,
        draft: &Descriptor,
    ) -> SqlResult<Option<Object>> {
        // With its other writes stored, the holder waits for no client.
        txn.flush(Flush::Complete).await.or_sql()?;
        self.lock_scopes(txn, vec![(Scope::Drafts(self.database), LockStrength::Update)]).await?;
        self.committed_unscoped(txn, &draft.name).await
    }

    /// Writes a draft after [`Self::lock_draft`].
    pub(super) fn store_draft(&mut self, txn: &mut TxnHandle, draft: Descriptor) -> SqlResult<()> {
        self.created.insert(draft.id);
        self.write(txn, None, draft)
    }
}
