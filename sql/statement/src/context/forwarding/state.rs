//! The state of a session, on its way to another node.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_values::error::SqlResult;
use sql_values::types::DatabaseLocale;

use super::{Block, MovedSchema};
use crate::clock_literals::MovedRun;
use crate::context::callback::{Callback, Callbacks, Effect, MovedLock};
use crate::context::roles::authority::LoginIdentity;
use crate::context::sequences::UsedSequences;
use crate::context::{Guest, SessionContext, SessionResources};
use crate::engine::SqlEngine;

/// A session with more locks, channels and first runs stays on its gateway. Each report lists them all.
const MAX_LISTED: usize = 256;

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
    /// Absent once the recipient has applied it ahead of the other fields.
    #[prost(message, optional, tag = "8")]
    pub holdings: Option<Holdings>,
    /// All first runs of the statements of functions.
    #[prost(message, repeated, tag = "9")]
    pub first_runs: Vec<MovedRun>,
    /// The names and values of changed parameters, of which the client has not heard.
    #[prost(string, repeated, tag = "10")]
    pub unreported: Vec<String>,
    /// The encoded tenant of the row that the session has used last.
    #[prost(bytes = "vec", tag = "11")]
    pub tenant: Vec<u8>,
    /// The temporary schema, if it is new or its objects have changed.
    #[prost(message, optional, tag = "12")]
    pub temporary: Option<MovedSchema>,
}

/// What the gateway must hold for the session (CALLBACK-1). No replay changes it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Holdings {
    #[prost(message, repeated, tag = "1")]
    locks: Vec<MovedLock>,
    #[prost(string, repeated, tag = "2")]
    channels: Vec<String>,
    /// The raw timestamp of the session's last notification to itself.
    #[prost(fixed64, optional, tag = "3")]
    last_notification: Option<u64>,
    /// The position of each held cursor of a host, by its serial number.
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub cursors: BTreeMap<u64, u64>,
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

impl SessionResources {
    /// Makes these the resources of another node's client.
    pub fn serve(&mut self, identity: &Identity, gateway: Arc<dyn Callbacks>) {
        self.advisory.serve(gateway.clone());
        self.guest = Some(Guest { region: identity.region.clone(), gateway });
        self.sequences.begin_recording();
    }

    /// Returns the gateway, if the client is connected to another node.
    pub fn gateway(&self) -> Option<&Arc<dyn Callbacks>> {
        self.guest.as_ref().map(|guest| &guest.gateway)
    }

    /// Must precede an effect. The gateway of a hosted session would otherwise run the statement again
    /// after this node's failure.
    pub async fn announce_effect(&self, effect: Effect) -> SqlResult<()> {
        let Some(gateway) = self.gateway() else { return Ok(()) };
        gateway.call(Callback::Effect(effect.into())).await.map(drop)
    }

    /// Returns the session's locks and channels, with these positions of its held cursors.
    pub fn holdings(&self, cursors: BTreeMap<u64, u64>) -> Holdings {
        let (channels, last_notification) = self.listening.export();
        Holdings { locks: self.advisory.export(), channels, last_notification, cursors }
    }

    /// Takes over the locks and channels of another node, and returns the positions of its cursors.
    pub fn import_holdings(&mut self, holdings: Holdings) -> BTreeMap<u64, u64> {
        let Holdings { locks, channels, last_notification, cursors } = holdings;
        self.advisory.import(&locks);
        self.listening.import(channels, last_notification);
        cursors
    }

    /// True if the session has something that a host could not use.
    pub fn must_stay(&self) -> bool {
        // No `..` here: each new field needs a decision.
        let SessionResources {
            // `Changes` has these.
            sequences: _,
            generator: _,
            tenant: _,
            advisory,
            listening,
            first_runs,
            // This ends with its transaction, which then is no `Block`.
            transaction_id: _,
            // Each node has its own caches.
            user_schemas: _,
            database_span: _,
            entries: _,
            checks: _,
            functions: _,
            guest: _,
            tape: _,
            // A host reports its aliases, but only the gateway can resolve them all.
            row_aliases,
        } = self;
        advisory.count() + listening.channels().len() + first_runs.count() > MAX_LISTED
            || row_aliases.get().is_some_and(|aliases| aliases.is_used())
    }
}
