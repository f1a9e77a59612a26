//! A session's side of `sql_statement::notify`. Clients receive notifications between transactions.

use std::sync::Arc;

use sql_statement::context::callback::{Callback, Channels};
use sql_statement::context::transaction::State;
use sql_statement::notify::NotifyActions;
use sql_values::error::SqlResult;
use tokio::sync::Notify;

use super::{Notification, Session, TxnStatus};

impl Session {
    /// Returns the pending notifications and their memory pool, opening a transaction if needed.
    pub(super) fn notes(&mut self) -> SqlResult<(&mut NotifyActions, &sql_values::memory::Memory)> {
        let cx = self.statement_context()?;
        Ok((&mut cx.open.notes, &cx.session.engine.memory))
    }

    /// Applies pending LISTEN and NOTIFY actions, as the last step before a commit.
    pub(super) async fn prepare_notifications(&mut self) -> SqlResult<()> {
        let State::Open(open) = &mut self.state else { return Ok(()) };
        if open.notes.is_empty() {
            return Ok(());
        }
        let hub = &self.engine.hub;
        let gateway = self.resources.gateway().cloned();
        let listening = &mut self.resources.listening;
        let planned = listening.channels_after(&open.notes)?;
        match gateway {
            None => listening.subscribe(hub, self.client.login.role(), planned).await?,
            Some(_) if planned == *listening.channels() => {}
            // CALLBACK-1.
            Some(gateway) => {
                let present = listening.channels().iter().cloned().collect();
                let channels = Channels { present, planned: planned.iter().cloned().collect() };
                Box::pin(gateway.call(Callback::Listen(channels))).await?;
                listening.plan(planned);
            }
        }
        listening.write(hub, &mut open.txn, self.client.connection_id, &open.notes).await
    }

    /// Returns a listening session's wakeup signal. After a wakeup, also check
    /// [`Session::fatal_error`].
    pub fn notification_signal(&self) -> Option<Arc<Notify>> {
        self.resources.listening.wake()
    }

    /// Waits up to a second for the session's own notifications. Call before ReadyForQuery.
    #[txn::boxed]
    pub async fn wait_for_own_notifications(&mut self) {
        self.resources.listening.settled(&self.engine.env.clock).await;
    }

    /// Returns the next notification, or `None` inside a transaction.
    pub fn next_notification(&mut self) -> Option<Notification> {
        (self.status() == TxnStatus::Idle).then(|| self.resources.listening.next()).flatten()
    }
}
