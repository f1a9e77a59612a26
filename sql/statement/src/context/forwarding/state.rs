//! The state of a session, on its way to another node.

use std::sync::Arc;

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_parse::IsolationLevel;
use sql_settings::settings::Modes;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::DatabaseLocale;
use txn::db::TicketSource;

use crate::context::roles::authority::LoginIdentity;
use crate::context::sequences::UsedSequences;
use crate::context::transaction::OpenTxn;
use crate::context::{Guest, SessionContext, SessionResources};
use crate::engine::SqlEngine;

/// The isolation levels, by their codes.
const LEVELS: [IsolationLevel; 4] = [
    IsolationLevel::Serializable,
    IsolationLevel::RepeatableRead,
    IsolationLevel::ReadCommitted,
    IsolationLevel::ReadUncommitted,
];

/// The part of a session that never changes. The gateway has authenticated and admitted the client.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Identity {
    #[prost(uint32, tag = "1")]
    database_id: u32,
    /// The database's name.
    #[prost(string, tag = "2")]
    pub database: String,
    #[prost(uint32, tag = "3")]
    first_owner: u32,
    #[prost(string, repeated, tag = "4")]
    locale: Vec<String>,
    #[prost(uint32, tag = "5")]
    role: u32,
    /// The login role's name.
    #[prost(string, tag = "6")]
    pub user: String,
    /// The gateway's region.
    #[prost(string, optional, tag = "7")]
    region: Option<String>,
    /// The process ID that the client knows.
    #[prost(int32, tag = "8")]
    pub connection: i32,
    /// When the client connected, in microseconds since 2000.
    #[prost(int64, tag = "9")]
    pub connected: i64,
    /// When the gateway started.
    #[prost(int64, tag = "10")]
    node_started: i64,
}

impl Identity {
    /// Describes a session that has `connected` at that time.
    pub fn of(session: &SessionContext<'_>, connected: i64) -> Identity {
        let engine = session.engine;
        Identity {
            database_id: engine.database.0,
            database: session.database.to_owned(),
            first_owner: engine.presence.as_ref().map_or(0, |it| it.database.first_owner),
            locale: engine.locale().names().to_vec(),
            role: session.identity.connected.role(),
            user: session.identity.connected.name().to_owned(),
            region: engine.env.regions.own().map(|region| region.to_string()),
            connection: session.connection_id,
            connected,
            node_started: engine.started,
        }
    }

    /// Returns the host's engine for the session's database, which the gateway keeps in use.
    pub fn engine(&self, node: &SqlEngine) -> SqlResult<Arc<SqlEngine>> {
        let mut engine = node.as_guest(Database {
            first_owner: self.first_owner,
            locale: DatabaseLocale::of_stored(&self.locale)?,
            ..Database::new(DatabaseId(self.database_id), &self.database)
        });
        Arc::make_mut(&mut engine).started = self.node_started;
        Ok(engine)
    }

    /// Returns the login role.
    pub fn login(&self) -> LoginIdentity {
        LoginIdentity::of_gateway(&self.user, self.role)
    }
}

/// The state of a session that differs from what the recipient has.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Changes {
    /// All settings, or none if they are unchanged.
    #[prost(string, repeated, tag = "1")]
    pub settings: Vec<String>,
    /// The new or replaced prepared statements.
    #[prost(message, repeated, tag = "2")]
    pub statements: Vec<MovedStatement>,
    /// The names of the closed ones.
    #[prost(string, repeated, tag = "3")]
    pub closed: Vec<String>,
    /// Absent if they are unchanged.
    #[prost(message, optional, tag = "4")]
    pub sequences: Option<UsedSequences>,
    /// The state of `random()`, after `setseed`.
    #[prost(fixed64, repeated, tag = "5")]
    pub seed: Vec<u64>,
    /// The open block, if it can begin again on another node.
    #[prost(message, optional, tag = "6")]
    pub block: Option<Block>,
    /// From a gateway that knows it, whether the schema `$user` exists.
    #[prost(bool, optional, tag = "7")]
    pub has_user_schema: Option<bool>,
}

/// A prepared statement. The recipient parses it when it is first used.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedStatement {
    /// Empty for the unnamed statement.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The statement.
    #[prost(string, tag = "2")]
    pub text: String,
    /// The OIDs of the parameter types, as the first preparation has resolved them.
    #[prost(uint32, repeated, tag = "3")]
    pub types: Vec<u32>,
    /// A hash of the result columns that were described to the client.
    #[prost(fixed64, tag = "4")]
    pub columns: u64,
    /// The text of its PREPARE, if it has one.
    #[prost(string, optional, tag = "5")]
    pub written: Option<String>,
    /// When it was prepared, in microseconds since 2000.
    #[prost(int64, tag = "6")]
    pub since: i64,
    /// The time that its literals such as `'now'` stand for.
    #[prost(int64, optional, tag = "7")]
    pub literal_time: Option<i64>,
    /// The time zone in which its literals are read, if it has any.
    #[prost(string, optional, tag = "8")]
    pub literal_zone: Option<String>,
    /// The code of their styles.
    #[prost(uint64, tag = "9")]
    pub literal_style: u64,
}

/// A transaction block on which no later statement depends, except for these fields.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Block {
    #[prost(uint32, tag = "1")]
    level: u32,
    #[prost(bool, tag = "2")]
    read_only: bool,
    #[prost(bool, tag = "3")]
    deferrable: bool,
    #[prost(int64, tag = "4")]
    started: i64,
    #[prost(bool, tag = "5")]
    has_statements: bool,
}

impl Block {
    /// Describes a block that has no snapshot, locks, writes, savepoints or work for its commit.
    pub fn of(open: &OpenTxn) -> Option<Block> {
        let (defers_all, defers) = open.constraints.modes();
        let is_blank = open.explicit
            && (open.statements == 0 || open.is_read_committed())
            && open.txn.has_only_read()
            && !(open.txn.has_writes() || open.txn.trace().is_shared)
            && open.depth() == 0
            && open.past().is_none()
            && !open.has_pending_work()
            && defers_all.is_none()
            && defers.is_empty()
            && open.call_state.lock().large_objects.is_empty();
        is_blank.then(|| Block {
            level: LEVELS.iter().position(|it| *it == open.isolation).unwrap_or(0) as u32,
            read_only: open.read_only,
            deferrable: open.deferrable,
            started: open.started,
            has_statements: open.statements > 0,
        })
    }

    /// Opens the block on this node.
    pub fn open(self, engine: &Arc<SqlEngine>) -> Box<OpenTxn> {
        let isolation = LEVELS[self.level as usize % LEVELS.len()];
        let modes = Modes { read_only: self.read_only, isolation, deferrable: self.deferrable };
        let mut open = OpenTxn::begin(engine, true, modes, self.started);
        open.statements = self.has_statements.into();
        open.rest();
        open
    }
}

impl SessionResources {
    /// Makes these the resources of another node's client.
    pub fn serve(&mut self, identity: &Identity, gateway: Arc<dyn TicketSource>) {
        self.guest = Some(Guest { region: identity.region.clone(), gateway });
        self.sequences.begin_recording();
    }

    /// Must precede an effect that no rollback undoes and that must not happen twice. The gateway of a
    /// hosted session would otherwise run the statement again after this node's failure.
    pub async fn announce_effect(&self) -> SqlResult<()> {
        let Some(guest) = &self.guest else { return Ok(()) };
        let lost =
            || SqlError::new(SqlState::SERIALIZATION_FAILURE, "the client's node is unreachable");
        guest.gateway.announce_effect().await.then_some(()).ok_or_else(lost)
    }

    /// True if the session has something that cannot leave this node.
    pub fn are_anchored(&self) -> bool {
        // No `..` here: each new field needs a decision.
        let SessionResources {
            // `Changes` has these.
            sequences: _,
            generator: _,
            // This ends with its transaction, which then is no `Block`.
            transaction_id: _,
            // Each node has its own caches.
            user_schemas: _,
            entries: _,
            checks: _,
            functions: _,
            guest: _,
            // These cannot move.
            advisory,
            listening,
            first_runs,
            row_aliases,
        } = self;
        !(advisory.is_empty() && listening.channels().is_empty() && first_runs.is_empty())
            || row_aliases.get().is_some_and(|aliases| aliases.is_used())
    }
}
