//! Keeps a secure node's list of revoked credentials equal to the cluster's.
//!
//! A node reads the cluster's list every second, and before it accepts a certificate or token. If
//! it cannot, its last copy decides: root's certificate must work without a quorum, and nodes need
//! their links and tokens to regain one.

use std::time::Duration;

use kv::pinned::PinnedPath;
use kv::report::SharedPoll;
use sql::credentials::{self, Change, TokenRecord};
use sql::error::SqlResult;
use txn::db::Db;

use crate::node::Node;
use crate::pki::{RevocationList, TokenId, unix_now};

const POLL: Duration = Duration::from_secs(1);
/// How long a client waits for the cluster's list.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The file in a store that holds the node's copy.
pub(crate) fn file_in(store: &PinnedPath) -> PinnedPath {
    store.join("revoked")
}

/// Returns the record of a token that has been neither used nor revoked.
pub(crate) fn record_of(id: &TokenId) -> TokenRecord {
    TokenRecord { id: id.as_str().to_owned(), expires: id.expires, ..TokenRecord::default() }
}

/// A node's copy of the list, with its source.
#[derive(Clone)]
pub(crate) struct Revocations {
    pub(crate) db: Db,
    pub(crate) list: RevocationList,
}

impl Revocations {
    /// Brings the copy up to date.
    pub(crate) async fn read(&self) -> SqlResult<()> {
        let newer = credentials::revoked_since(&self.db, self.list.changes()).await?;
        newer.into_iter().for_each(|revoked| self.list.adopt(revoked));
        Ok(())
    }

    /// Returns the copy, after a brief attempt to bring it up to date.
    pub(crate) async fn current(&self) -> &RevocationList {
        let _ = tokio::time::timeout(READ_TIMEOUT, self.read()).await;
        &self.list
    }
}

/// Follows the cluster's list and saves it in `file`, until the node stops. Also lists the token
/// that this node issued before the cluster could store anything.
pub(crate) async fn follow(
    node: Node,
    list: RevocationList,
    file: PinnedPath,
    mut first_token: Option<TokenId>,
) {
    let revocations = Revocations { db: node.db().clone(), list };
    let shared = revocations.clone();
    let poll = SharedPoll::new(node.db().reports(), "revocations", POLL, move || {
        let shared = shared.clone();
        Box::pin(async move {
            shared.read().await.ok()?;
            Some(shared.list.changes().to_be_bytes().to_vec().into())
        })
    });
    let mut saved = 0;
    let mut is_failing = false;
    loop {
        if let Some(id) = first_token.take().filter(|id| id.expires > unix_now()) {
            let added = credentials::apply(node.db(), Change::AddToken(record_of(&id)), unix_now());
            first_token = added.await.is_err().then_some(id);
        }
        if let Err(error) = revocations.read().await {
            tracing::debug!(%error, "cannot read the revoked credentials");
        }
        let changes = revocations.list.changes();
        if changes != saved {
            let list = revocations.list.clone();
            let file = file.clone();
            match tokio::task::spawn_blocking(move || list.save(&file)).await {
                Ok(Ok(())) => (saved, is_failing) = (changes, false),
                Ok(Err(why)) if !std::mem::replace(&mut is_failing, true) => {
                    tracing::warn!(%why, "cannot save the revoked credentials");
                }
                _ => {}
            }
        }
        match first_token.is_some() || is_failing {
            true => node.env().clock.pace(POLL).await,
            false => poll.changed_from(&changes.to_be_bytes()).await,
        }
    }
}
