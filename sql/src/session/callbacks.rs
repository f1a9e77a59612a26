//! A gateway's answers to the callbacks of its host (`sql_statement::context::callback`).

use sql_statement::context::callback::{Callback, Channels, Guarantor};
use sql_values::error::SqlResult;

use super::Session;

impl Session {
    /// Returns the state whose guarantees the host needs, from now on and during the `next` callback.
    pub fn guarantor(&self, next: Option<&Callback>) -> Guarantor {
        let taker = (&self.engine.db, self.client.connection_id);
        let taker = matches!(next, Some(Callback::Lock(_))).then_some(taker);
        let temporary = self.temporary.as_ref().map(|schema| schema.deadline().clone());
        Guarantor { locks: self.resources.advisory.guarantor(taker), temporary }
    }

    /// True if the exchange that makes this callback must not run again (FORWARDING-5).
    pub fn forbids_repetition(&self, callback: &Callback) -> bool {
        match callback {
            Callback::Effect(_) => true,
            // Another session may take the lock, so a second run could not begin with it.
            Callback::Unlock(locks) => self.resources.advisory.counts_any(locks),
            Callback::Lock(_)
            | Callback::Listen(_)
            | Callback::Temporary(_)
            | Callback::Relations(_)
            | Callback::Cursor(_) => false,
        }
    }

    /// Does what the host asks for. The future may be dropped.
    #[txn::boxed]
    pub async fn serve_callback(&mut self, callback: Callback) -> SqlResult<[u64; 2]> {
        let engine = &self.engine;
        let resources = &mut self.resources;
        match callback {
            Callback::Lock(request) => {
                let connection = self.client.connection_id;
                let taken = resources.advisory.lock_for_host(&engine.db, connection, &request);
                return Ok([taken.await?.into(), 0]);
            }
            Callback::Unlock(locks) => {
                resources.advisory.unlock_for_host(&locks, &engine.env.clock).await;
            }
            Callback::Listen(Channels { present, planned }) => {
                // An earlier transaction of the exchange may have changed them.
                resources.listening.import(present, None);
                let role = self.client.login.role();
                let planned = planned.into_iter().collect();
                resources.listening.subscribe(&engine.hub, role, planned).await?;
            }
            Callback::Temporary(oid) => {
                // The host may have cancelled an earlier callback too late.
                let schema = match self.temporary.take().filter(|schema| schema.is_alive()) {
                    Some(schema) => schema,
                    None => resources.create_temporary(engine, oid).await?,
                };
                self.settings.set_temporary(Some(schema.name().clone()));
                let schema = self.temporary.insert(schema);
                return Ok([schema.oid().into(), schema.born().raw()]);
            }
            Callback::Relations(count) => {
                let share = &engine.limits.temporary_tables;
                let is_held = self.temporary.as_ref().is_some_and(|it| it.hold(share, count));
                return Ok([is_held.into(), 0]);
            }
            Callback::Cursor(part) => self.portals.arrivals.add(*part, &self.memory)?,
            Callback::Effect(_) => {}
        }
        Ok([0; 2])
    }
}
