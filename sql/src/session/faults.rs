//! Injects the faults that `inject_faults` asks for, so that applications can test their retries.
//!
//! Each commit of a client's writes draws the next element of a sequence that the seed determines.
//!
//! - FAULTS-1. An injected 40001 follows a rollback, and the session does not retry it.
//! - FAULTS-2. The draw after a fault continues the sequence, even in a new session. A client that
//!   reconnects would otherwise meet the same fault for ever.
//! - FAULTS-3. The retry of a commit that failed by itself keeps its draw, so that real conflicts
//!   do not shift the sequence.
//! - FAULTS-4. Reads, settings and DDL draw nothing, so a user can always turn the faults off.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use sql_catalog::descriptor::database::DatabaseId;
use sql_settings::settings::FaultRates;
use sql_statement::context::transaction::State;
use sql_values::error::{ErrorObject, RetryReason, SqlError, SqlResult, SqlState};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Session;

/// The message of an injected 40001.
pub(super) const INJECTED_RETRY: &str = "could not serialize access due to an injected fault";

/// The number of sequences that a node remembers. It forgets the least recently used one.
const MAX_SEQUENCES: usize = 4_096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Retry,
    Unknown,
    Disconnect,
}

/// A fault at one commit.
#[derive(Clone, Copy)]
pub(super) struct Fault {
    kind: Kind,
    /// The transaction commits before the fault strikes.
    pub(super) commits: bool,
    /// Its place in the sequence, from 1.
    number: u64,
}

impl Fault {
    /// Returns an element of the sequence. Users' tests record seeds, so this must never change.
    fn at(rates: FaultRates, number: u64) -> Option<Fault> {
        let bits = xxh3_64_with_seed(&number.to_le_bytes(), rates.seed);
        let kind = match ((bits >> 1) % u64::from(FaultRates::CERTAIN)) as u32 {
            point if point < rates.retry => Kind::Retry,
            point if point < rates.retry + rates.unknown => Kind::Unknown,
            point if point < rates.retry + rates.unknown + rates.disconnect => Kind::Disconnect,
            _ => return None,
        };
        Some(Fault { kind, commits: kind != Kind::Retry && bits & 1 == 1, number })
    }
}

/// A database, a login role and a value of the setting.
type SequenceKey = (DatabaseId, u32, FaultRates);

#[derive(Default)]
struct Position {
    drawn: u64,
    follows_fault: bool,
    /// The node's count of draws at the last one from this sequence.
    last_used: u64,
}

#[derive(Default)]
struct Positions {
    all: BTreeMap<SequenceKey, Position>,
    draws: u64,
}

/// A node's positions in the sequences of faults. They outlive the sessions (FAULTS-2).
#[derive(Clone, Default)]
pub struct FaultSequences(Arc<Mutex<Positions>>);

impl FaultSequences {
    fn draw(&self, key: SequenceKey, may_rewind: bool) -> Option<Fault> {
        let mut positions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Positions { all, draws } = &mut *positions;
        if all.len() >= MAX_SEQUENCES && !all.contains_key(&key) {
            let oldest = all.values().map(|position| position.last_used).min();
            all.retain(|_, position| Some(position.last_used) != oldest);
        }
        *draws += 1;
        let position = all.entry(key).or_default();
        let drawn = if may_rewind && !position.follows_fault { 1 } else { position.drawn + 1 };
        let fault = Fault::at(key.2, drawn);
        *position = Position { drawn, follows_fault: fault.is_some(), last_used: *draws };
        fault
    }
}

/// A session's part in fault injection.
pub(super) struct SessionFaults {
    sequences: FaultSequences,
    /// The setting at the session's last draw.
    rates: Option<FaultRates>,
    /// A draw, and the session's count of commits before it. The draw stands until that count
    /// changes or its fault strikes (FAULTS-3).
    pending: Option<(Option<Fault>, u64)>,
    /// The open transaction has run DDL (FAULTS-4).
    pub(super) has_run_ddl: bool,
    drops_connection: bool,
}

impl Session {
    /// Lets a client's session use `inject_faults`, if the node has `sequences`. Otherwise fails
    /// with 55000 if the startup parameters ask for faults. Internal sessions never inject any.
    pub fn with_faults(mut self, sequences: Option<FaultSequences>) -> SqlResult<Session> {
        self.settings.allow_faults(sequences.is_some())?;
        self.faults = sequences.map(|sequences| {
            Box::new(SessionFaults {
                sequences,
                rates: None,
                pending: None,
                has_run_ddl: false,
                drops_connection: false,
            })
        });
        Ok(self)
    }

    /// True if the connection must close without a message, in place of reporting the last error.
    pub fn drops_connection(&self) -> bool {
        self.faults.as_ref().is_some_and(|faults| faults.drops_connection)
    }

    /// Returns the fault for the transaction that is about to commit, if it gets one.
    pub(super) fn draw_fault(&mut self) -> Option<Fault> {
        let faults = self.faults.as_mut()?;
        let rates = self.settings.present().faults?;
        let State::Open(open) = &self.state else { return None };
        // The second step of a schema change, and DDL in functions, do not set `has_run_ddl`.
        let has_ddl = faults.has_run_ddl || self.running.changes_schema || self.has_changed_schemas;
        if has_ddl || !open.jobs.is_empty() || !open.txn.writes().has_writes {
            return None;
        }
        let is_first = faults.rates.replace(rates) != Some(rates);
        let fault = match faults.pending {
            Some((fault, commits)) if !is_first && commits == self.retry.commits => fault,
            _ => {
                // A default never rewinds, or clients that connect for each transaction would all
                // draw the first element.
                let may_rewind = is_first && self.settings.has_assigned_faults();
                let key = (self.engine.database, self.client.login.role(), rates);
                faults.sequences.draw(key, may_rewind)
            }
        };
        faults.pending = Some((fault, self.retry.commits));
        fault
    }

    /// Returns the error of a fault whose transaction has ended.
    #[cold]
    pub(super) fn inject(&mut self, fault: Fault) -> SqlError {
        if let Some(faults) = &mut self.faults {
            faults.pending = None;
            faults.drops_connection = fault.kind == Kind::Disconnect;
        }
        self.forbid_commit_retry();
        let error = match fault.kind {
            Kind::Retry => {
                let object =
                    ErrorObject { retry_reason: Some(RetryReason::Other), ..Default::default() };
                let error = SqlError::new(SqlState::SERIALIZATION_FAILURE, INJECTED_RETRY);
                SqlError { object: Some(Box::new(object)), ..error }
            }
            Kind::Unknown | Kind::Disconnect => SqlError::new(
                SqlState::STATEMENT_COMPLETION_UNKNOWN,
                "the outcome of the transaction is unknown due to an injected fault",
            ),
        };
        error.detail(format!("inject_faults chose commit {} of its sequence.", fault.number))
    }
}
