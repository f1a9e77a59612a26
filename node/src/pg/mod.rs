//! The PostgreSQL wire protocol: turns client messages into session calls and encodes the results.
//!
//! ```text
//!  socket ─▶ Wire (input buffer) ─▶ codec::frontend ─▶ connection ─▶ PgSession (sql)
//!                                                        │              │ ResultSink
//!  socket ◀─ Wire (output buffer) ◀─ codec::backend ◀────┴── WireSink ◀─┘
//! ```
//!
//! Each connection is one task that reads a message, executes it and buffers the response.
//! Read-ahead during a statement is bounded, so the socket applies backpressure to pipelining
//! clients. Output is flushed at Flush, at Sync, after a simple query, when COPY requests data and
//! when the buffer is full, so a batch normally takes one write.
//!
//! - PG-1. Client input cannot cause a panic or an allocation beyond the data received. Lengths are
//!   validated, and buffers grow with received bytes, never with declared lengths.
//! - PG-2. Invalid framing closes the connection with FATAL 08P01. An invalid body is an ordinary
//!   error.
//! - PG-3. After an extended-protocol error, all messages except Terminate are skipped until Sync.
//! - PG-4. A statement's output can be discarded until its first byte is sent ([`sink`]).
//! - PG-5. Shutdown waits for the running statement, and for its Sync if already received. A cancel
//!   request drops the statement, unless that is finding out the outcome of its commit. An unknown
//!   outcome is reported as 40003, never as an abort.
//! - PG-6. A connection is in the cancel table for exactly its lifetime.
//! - PG-7. An implicit transaction commits at Sync, or with its last statement if Sync has already
//!   arrived. ReadyForQuery follows the commit. Nothing commits if the client disconnects without
//!   Sync.
//! - PG-8. A drain closes a session only after a ReadyForQuery outside of a transaction, and runs
//!   none of its later messages. A change stream is closed at once, because it never ends.
//!
//! The stream is a TCP socket or a TLS session in production, and an in-memory duplex in
//! simulation. The listener negotiates TLS, so an SSLRequest that arrives here is declined.

pub mod cancel;
pub mod codec;
pub mod connection;
mod forwarding;
pub mod session;
mod sink;
mod values;
mod wire;

pub use cancel::CancelTable;
pub use connection::{Arrival, Host, Limits, Server};
pub use forwarding::Destinations;
pub use session::{PgSession, SessionFactory, Startup};
