//! Repeats the call of a short query that is a whole transaction, while the session stays idle.
//!
//! The gateway needs no leases for that. The host checks that its own plan has the same descriptors
//! and result types, and the transaction ends there (REMOTE-4). A short query has no side effects, so
//! after any other answer it simply runs in the ordinary way.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message;
use sql_exec::ShortQuery;
use sql_plan::Plan;
use sql_system::settings::SettingsEpoch;
use sql_values::types::Datum;
use txn::db::{CallOutcome, StatementOptions, TxnOptions};

use super::site::Site;
use super::wire::{self, Call, Output};
use crate::context::SessionContext;
use crate::context::transaction::of_txn;

/// The most calls that a session keeps, and the most bytes of one's text and identity.
const MAX_CALLS: usize = 64;
const MAX_CALL_BYTES: usize = 4 << 10;

/// A call that has succeeded under some settings.
pub(super) struct KeptCall {
    /// Keeps the address of the plan's program from being reused.
    program: Weak<dyn Any + Send + Sync>,
    settings: SettingsEpoch,
    /// Without the parameters and the times.
    encoded: Vec<u8>,
    /// With a timeout, how long to wait for the reply. The ordinary execution starts its timer anew.
    limit: Option<Duration>,
}

/// A session's calls, by the address of the plan's program.
#[derive(Default)]
pub(super) struct KeptCalls(BTreeMap<usize, KeptCall>);

fn address(plan: &Plan) -> Option<usize> {
    Some(Arc::as_ptr(plan.compiled.identity()?).addr())
}

impl KeptCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn find(&self, session: &SessionContext<'_>, plan: &Plan) -> Option<&KeptCall> {
        self.0.get(&address(plan)?).filter(|it| it.settings == session.settings.present().epoch)
    }

    pub(super) fn forget(&mut self, plan: &Plan) {
        if let Some(address) = address(plan) {
            self.0.remove(&address);
        }
    }

    /// Keeps a call whose transaction has ended at the host, if it can be repeated.
    pub(super) fn keep(
        &mut self,
        session: &SessionContext<'_>,
        plan: &Plan,
        call: Call,
        timeout: Option<Duration>,
    ) {
        // With regions, the catalog decides how a transaction reads.
        if call.has_template
            || call.explain.is_some()
            || call.max_rows.is_some()
            || call.restarts > 0
            || call.text.len() + call.identity.len() > MAX_CALL_BYTES
            || session.engine.env.regions.are_several()
            || !ShortQuery::suffices_for(plan)
            || self.find(session, plan).is_some()
        {
            return;
        }
        let Some(program) = plan.compiled.identity() else { return };
        self.0.retain(|_, kept| kept.program.strong_count() > 0);
        if self.0.len() >= MAX_CALLS {
            self.0.clear();
        }
        let (params, last_values) = (Bytes::new(), Vec::new());
        let call = Call { params, last_values, statement_time: 0, transaction_time: 0, ..call };
        let kept = KeptCall {
            program: Arc::downgrade(program),
            settings: session.settings.present().epoch.clone(),
            encoded: call.encode_to_vec(),
            limit: timeout.map(|timeout| timeout / 8),
        };
        self.0.insert(Arc::as_ptr(program).addr(), kept);
    }
}

impl KeptCall {
    /// Returns `None`, without effect, unless the query succeeds.
    pub(super) async fn send(
        &self,
        session: &SessionContext<'_>,
        site: Site,
        params: &[Datum],
    ) -> Option<Output> {
        let (engine, time, mut values) = (session.engine, session.statement_time, BytesMut::new());
        wire::append_values(&mut values, params).ok()?;
        let rest = Call {
            params: values.freeze(),
            statement_time: time,
            transaction_time: time,
            ..Call::default()
        };
        // Protobuf reads two messages in a row as one with the fields of both.
        let encoded = [&self.encoded[..], &rest.encode_to_vec()[..]].concat();
        let isolation = of_txn(session.settings.present().modes.isolation);
        let mut txn = engine.db.begin(TxnOptions { isolation, ..TxnOptions::default() });
        let connection = session.connection_id;
        txn.configure(StatementOptions { connection, is_restartable: true, ..txn.options() });
        let is_cancelled = || session.interrupt.check().is_err();
        let called = {
            let call = txn.call((site.home, encoded.into()), false, &is_cancelled);
            match self.limit {
                Some(limit) => engine.env.clock.timeout(limit, call).await?,
                None => call.await,
            }
        };
        let Ok((CallOutcome::Read, output)) = called else {
            // The ordinary execution must not meet the locks of this one.
            txn.rollback();
            txn.released().await;
            return None;
        };
        engine.presence.iter().try_for_each(|presence| presence.bind(&mut txn)).ok()?;
        if !txn.has_only_read() || txn.has_writes() {
            return None;
        }
        txn.commit().await.ok()?;
        Output::decode(output).ok()
    }
}
