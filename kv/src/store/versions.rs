//! Reads and raises the cluster versions in a running store's identity.

use std::sync::MutexGuard;

use crate::env::Event;
use crate::failure::Failure;
use crate::mutant::Mutant;
use crate::range::bootstrap::{StoreIdent, renew_ident};
use crate::rpc::VersionRequest;
use crate::store::handle::StoreHandle;
use crate::store::shared::Shared;
use crate::version::{ClusterVersion, StoreVersions};

impl Shared {
    pub(super) fn ident(&self) -> MutexGuard<'_, StoreIdent> {
        self.ident.lock().expect("lock poisoned")
    }
}

impl StoreHandle {
    /// The versions of this node's binary and store.
    pub fn versions(&self) -> StoreVersions {
        StoreVersions {
            supported: self.env.version.supported(),
            active: self.env.version.active().0,
            required: ClusterVersion::from_field(self.shared.ident().required_version).0,
        }
    }

    /// Durably raises the store's versions, then opens the gates of the active one. Changes nothing
    /// if the binary does not support them, which the caller sees in the result.
    pub(crate) async fn raise_versions(
        &self,
        request: VersionRequest,
    ) -> Result<StoreVersions, Failure> {
        let required = ClusterVersion(request.required.max(request.active));
        if request == VersionRequest::default() || required > self.env.version.supported().newest()
        {
            return Ok(self.versions());
        }
        {
            // The lock orders concurrent writes, so the stored versions never decrease.
            let mut ident = self.shared.ident();
            ident.required_version = ident.required_version.max(required.0);
            if !self.env.mutation(Mutant::ActiveVersionUnsaved) {
                ident.active_version = ident.active_version.max(request.active);
            }
            renew_ident(&*self.engine, &ident).map_err(|error| Failure::from(&error))?;
        }
        if !self.env.mutation(Mutant::RequiredVersionUnsynced) {
            self.shared.synced().await;
        }
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        let version = ClusterVersion(request.active);
        if version > self.env.version.active() {
            self.env.version.activate(version);
            self.env.observe(|| Event::VersionActivated(version));
            tracing::info!(%version, "a new cluster version is active");
        }
        Ok(self.versions())
    }
}
