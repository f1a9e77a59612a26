//! The messages between a gateway and a host.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql::session::callback::{Answer, NumberedCallback, Renewal};
use sql::session::{
    Addresses, Changes, ClientCertificate, Draws, Identity, Layouts, TlsInfo, TxnStatus,
};
use txn::db::{Checkpoint, Warrant};

/// The name under which a host serves requests. Only authenticated peers reach it.
pub(crate) const SERVICE: &str = "session";
/// A gateway calls at least this often while a host runs its session.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);
/// A host rolls back after this much silence. The transaction of a dead node expires as soon.
pub(crate) const GATEWAY_SILENCE: Duration = Duration::from_secs(5);
/// How long a host keeps a session that has gone back to its gateway.
pub(crate) const PARKED_LIFETIME: Duration = Duration::from_secs(60);
/// The most input or output in one message. Input may exceed it by one read from the client.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// What a gateway wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Action {
    /// Begins an exchange.
    Exchange = 0,
    /// Waits for more of its output, and may bring the warrant that the host has asked for.
    Continue = 1,
    /// Shows each side that the other is alive. The reply carries nothing that could be lost.
    Touch = 2,
    /// Cancels the exchange's running statement.
    Cancel = 3,
    /// Ends the session, as `pg_terminate_backend` does.
    Terminate = 4,
    /// Ends the session without a word to the client.
    Close = 5,
    /// Drops the session and releases nothing, because the gateway continues its transaction.
    TakeOver = 6,
    /// Says that the client has disconnected. The host still runs its input, and finishes a commit.
    HangUp = 7,
    /// Brings the answer to a callback.
    Answer = 8,
}

/// A gateway's message.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Request {
    /// A random number that names the hosted session.
    #[prost(fixed64, tag = "1")]
    pub session: u64,
    #[prost(enumeration = "Action", tag = "2")]
    pub action: i32,
    /// Counts the session's exchanges, so that a late cancel request misses the next one.
    #[prost(uint64, tag = "3")]
    pub exchange: u64,
    /// Set in the first request.
    #[prost(message, optional, boxed, tag = "4")]
    pub opening: Option<Box<Opening>>,
    /// Set if the session comes from the gateway.
    #[prost(message, optional, boxed, tag = "5")]
    pub changes: Option<Box<Changes>>,
    /// The client's bytes.
    #[prost(bytes = "bytes", tag = "6")]
    pub input: Bytes,
    #[prost(message, optional, tag = "7")]
    pub warrant: Option<Warrant>,
    /// No transaction has the warrant's name yet.
    #[prost(bool, tag = "8")]
    pub is_warrant_unused: bool,
    /// The nodes are in different regions.
    #[prost(bool, tag = "9")]
    pub is_distant: bool,
    /// The gateway has chosen the host by the keys of a block's first query.
    #[prost(bool, tag = "10")]
    pub is_chosen_by_key: bool,
    #[prost(message, optional, boxed, tag = "11")]
    pub answer: Option<Box<Answer>>,
    /// See CALLBACK-2.
    #[prost(message, optional, boxed, tag = "12")]
    pub renewal: Option<Box<Renewal>>,
    /// Those of the destination that has led to the host.
    #[prost(message, required, tag = "13")]
    pub layouts: Layouts,
    /// The round trips that the gateway has taken to choose the host, and those that left its region.
    #[prost(uint64, tag = "14")]
    pub node_trips: u64,
    #[prost(uint64, tag = "15")]
    pub region_trips: u64,
}

/// A session's client.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Opening {
    #[prost(message, required, tag = "1")]
    pub identity: Identity,
    /// The client's address and the gateway's, for a network connection.
    #[prost(string, repeated, tag = "2")]
    addresses: Vec<String>,
    #[prost(string, optional, tag = "3")]
    pub system_user: Option<String>,
    /// For TLS, the version and the cipher, and then the fields of any client certificate.
    #[prost(string, repeated, tag = "4")]
    tls: Vec<String>,
    #[prost(int32, tag = "5")]
    tls_bits: i32,
    /// The ID of the client's node.
    #[prost(uint64, tag = "6")]
    pub gateway: u64,
    /// See `seal`.
    #[prost(bytes = "bytes", tag = "7")]
    pub key: Bytes,
}

impl Opening {
    pub(crate) fn new(
        session: &sql::session::Session,
        client: &dyn sql::session::Remote,
        key: Bytes,
    ) -> Opening {
        let ends = client.addresses().into_iter().flat_map(|it| [it.client, it.server]);
        let mut tls = Vec::new();
        if let Some(TlsInfo { version, cipher, client, .. }) = client.tls() {
            tls.extend([(*version).to_owned(), cipher.clone()]);
            tls.extend(client.iter().flat_map(|it| [&it.subject, &it.issuer, &it.serial]).cloned());
        }
        Opening {
            identity: session.identity(),
            gateway: session.engine().env.node_id.0,
            addresses: ends.map(|address| address.to_string()).collect(),
            system_user: client.system_user(),
            tls,
            key,
            tls_bits: client.tls().map_or(0, |it| it.bits),
        }
    }

    pub(crate) fn addresses(&self) -> Option<Addresses> {
        let [client, server] = &self.addresses[..] else { return None };
        Some(Addresses { client: client.parse().ok()?, server: server.parse().ok()? })
    }

    pub(crate) fn tls(&self) -> Option<Arc<TlsInfo>> {
        let [version, cipher, certificate @ ..] = &self.tls[..] else { return None };
        let client = <[String; 3]>::try_from(certificate.to_vec())
            .ok()
            .map(|[subject, issuer, serial]| ClientCertificate { subject, issuer, serial });
        let version = if version == "TLSv1.2" { "TLSv1.2" } else { "TLSv1.3" };
        Some(Arc::new(TlsInfo { version, cipher: cipher.clone(), bits: self.tls_bits, client }))
    }
}

/// The state of a hosted session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Progress {
    /// The host does not have the session, and has ignored the request.
    Absent = 0,
    /// The exchange goes on.
    Running = 1,
    /// A commit waits for a warrant.
    Asking = 2,
    /// The exchange is over.
    Waiting = 3,
    /// The session has ended, and the output says why.
    Ended = 4,
    /// The host is stopping, and has given the session up.
    Abandoned = 5,
}

/// A host's message.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Reply {
    #[prost(enumeration = "Progress", tag = "1")]
    pub progress: i32,
    /// The bytes for the client.
    #[prost(bytes = "bytes", tag = "2")]
    pub output: Bytes,
    /// The host has more output, so this may end within a message.
    #[prost(bool, tag = "3")]
    pub has_more: bool,
    /// Set if the output ends with ReadyForQuery.
    #[prost(message, optional, boxed, tag = "4")]
    pub report: Option<Box<Report>>,
    #[prost(message, optional, tag = "5")]
    pub question: Option<Question>,
    /// No commit can still use the gateway's last warrant (WARRANT-3).
    #[prost(bool, tag = "6")]
    pub returns_warrant: bool,
    /// Set while a statement waits for the gateway.
    #[prost(message, optional, boxed, tag = "7")]
    pub callback: Option<Box<NumberedCallback>>,
    /// The new aliases of `ctid` values, which this or later output shows.
    #[prost(bytes = "bytes", repeated, tag = "8")]
    pub aliases: Vec<Bytes>,
}

/// A host's request for a warrant.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Question {
    #[prost(message, required, tag = "1")]
    pub wanted: Warrant,
    /// The encoded [`Ending`], or nothing if the exchange goes on after the commit.
    #[prost(bytes = "bytes", tag = "2")]
    pub ending: Bytes,
    /// Another transaction has committed since the last report.
    #[prost(bool, tag = "3")]
    pub follows_commit: bool,
}

/// The rest of an exchange whose last statement has committed. A receipt stores it under a `seal`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Ending {
    /// The position of `output` in the exchange's output.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// All that precedes ReadyForQuery.
    #[prost(bytes = "bytes", tag = "2")]
    pub output: Bytes,
    #[prost(message, required, tag = "3")]
    pub changes: Changes,
}

/// A session at ReadyForQuery ([`sql::session::Report`]).
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Report {
    #[prost(message, required, tag = "1")]
    pub changes: Changes,
    #[prost(message, required, tag = "2")]
    pub draws: Draws,
    #[prost(int64, tag = "3")]
    pub started: i64,
    #[prost(message, optional, tag = "4")]
    pub checkpoint: Option<Checkpoint>,
    #[prost(bool, tag = "5")]
    pub has_committed: bool,
    #[prost(bool, tag = "6")]
    pub is_in_block: bool,
    #[prost(bool, tag = "7")]
    pub has_strayed: bool,
    /// Set if the session goes back to its gateway, to its last statement.
    #[prost(string, optional, tag = "8")]
    pub last_query: Option<String>,
    #[prost(bool, tag = "9")]
    pub has_lease_moved: bool,
}

impl Report {
    /// Describes a hosted session, and parks it if it has no open block.
    pub(crate) fn of(session: &mut sql::session::Session) -> Option<Report> {
        let sql::session::Report {
            changes,
            draws,
            started,
            checkpoint,
            has_committed,
            has_strayed,
            has_lease_moved,
        } = session.report()?;
        let is_in_block = session.status() != TxnStatus::Idle;
        Some(Report {
            changes,
            draws,
            started,
            checkpoint,
            has_committed,
            is_in_block,
            has_strayed,
            has_lease_moved,
            last_query: (!is_in_block).then(|| session.park()),
        })
    }
}
