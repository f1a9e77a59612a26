//! A raw PostgreSQL protocol client. Unlike a driver, it can send any message and disconnect
//! anywhere.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use kv::ids::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::NoTls;

use super::cluster::Cluster;
use crate::activity::Activity;
use crate::sql_client::{Pipe, Servers};

/// Protocol 3.0.
const PROTOCOL: u32 = 196_608;

/// A row's values, as texts.
pub type Row = Vec<Option<String>>;

/// A column of a result.
#[derive(Debug)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The OID of its type.
    pub type_oid: u32,
}

/// The responses since the client's last read.
#[derive(Debug, Default)]
pub struct Responses {
    /// The tags of the commands that were done.
    pub done: Vec<String>,
    /// The first error: SQLSTATE and message.
    pub error: Option<(String, String)>,
    /// Rows, as texts.
    pub rows: Vec<Row>,
    /// Notification payloads.
    pub notifications: Vec<String>,
    /// A COPY waits for its data.
    pub awaits_data: bool,
    /// The node waits for the next query.
    pub is_ready: bool,
    /// A transaction block is open, or has failed.
    pub is_in_block: bool,
    /// The columns of the last result.
    columns: Vec<Column>,
    /// The indexes of that result's command in `done`, and of its first row in `rows`.
    result_start: Option<(usize, usize)>,
}

impl Responses {
    /// Returns true if the server is waiting for the client.
    pub fn is_over(&self) -> bool {
        self.is_ready || self.awaits_data
    }

    /// Returns the columns and rows of the last command, if that was a query.
    pub fn last_result(&self) -> Option<(&[Column], &[Row])> {
        let (command, row) = self.result_start?;
        (command + 1 == self.done.len()).then(|| (&self.columns[..], &self.rows[row..]))
    }

    /// Describes a row of the last result as `column = value, ...`.
    pub fn named(&self, row: &Row) -> String {
        let fields = self.columns.iter().zip(row).map(|(column, value)| {
            format!("{} = {}", column.name, value.as_deref().unwrap_or("NULL"))
        });
        Vec::from_iter(fields).join(", ")
    }

    fn take(&mut self, tag: u8, mut body: Bytes) {
        match tag {
            b'C' => self.done.push(text(&mut body)),
            b'E' if self.error.is_none() => {
                let (mut state, mut message) = (String::new(), String::new());
                while body.first().is_some_and(|field| *field != 0) {
                    match (body.get_u8(), text(&mut body)) {
                        (b'C', value) => state = value,
                        (b'M', value) => message = value,
                        _ => {}
                    }
                }
                self.error = Some((state, message));
            }
            b'T' => {
                let count = body.get_u16();
                let column = |_| {
                    let name = text(&mut body);
                    // The type's OID follows the table's OID and the column's number.
                    Column { name, type_oid: body.split_to(18).slice(6..).get_u32() }
                };
                self.columns = (0..count).map(column).collect();
                self.result_start = Some((self.done.len(), self.rows.len()));
            }
            b'D' => {
                let value = |body: &mut Bytes| {
                    let length = usize::try_from(body.get_i32()).ok()?;
                    Some(String::from_utf8_lossy(&body.split_to(length)).into_owned())
                };
                let count = body.get_u16();
                self.rows.push((0..count).map(|_| value(&mut body)).collect());
            }
            b'A' => {
                body.advance(size_of::<u32>());
                text(&mut body);
                self.notifications.push(text(&mut body));
            }
            b'G' => self.awaits_data = true,
            b'Z' => (self.is_ready, self.is_in_block) = (true, body[..] != *b"I"),
            _ => {}
        }
    }
}

/// The text up to the next zero.
fn text(body: &mut Bytes) -> String {
    let end = body.iter().position(|byte| *byte == 0).unwrap_or(body.len());
    let value = String::from_utf8_lossy(&body.split_to(end)).into_owned();
    body.advance(usize::from(!body.is_empty()));
    value
}

/// A connection. It breaks off when it is dropped.
pub struct WireClient {
    pipe: Box<dyn Pipe>,
    out: Vec<u8>,
    input: BytesMut,
}

impl WireClient {
    /// Opens a session; `None` if the node is down, or ends meanwhile.
    pub async fn open(cluster: &Cluster, at: NodeId) -> Option<WireClient> {
        WireClient::open_in(cluster, at, "defaultdb").await
    }

    /// Like [`WireClient::open`], in the given database.
    pub async fn open_in(cluster: &Cluster, at: NodeId, database: &str) -> Option<WireClient> {
        WireClient::open_as(cluster, at, "root", database).await
    }

    /// Like [`WireClient::open_in`], as the given role. Also returns `None` if the login is refused.
    pub async fn open_as(
        cluster: &Cluster,
        at: NodeId,
        role: &str,
        database: &str,
    ) -> Option<WireClient> {
        let pipe = cluster.dial(at).await?;
        let mut client = WireClient { pipe, out: Vec::new(), input: BytesMut::new() };
        let body = format!("user\0{role}\0database\0{database}\0\0").into_bytes();
        client.out.extend((body.len() as u32 + 8).to_be_bytes());
        client.out.extend(PROTOCOL.to_be_bytes());
        client.out.extend(body);
        client.send().await.ok()?;
        let responses = client.receive(Responses::is_over).await.ok()?;
        responses.error.is_none().then_some(client)
    }

    /// Opens a session with the servers' own settings and password, or says why it cannot.
    pub async fn log_in(servers: &dyn Servers, at: NodeId) -> Result<WireClient, String> {
        let mut pipe = servers.dial(at).await.ok_or("cannot reach the server")?;
        // The driver authenticates. Its connection is never polled, so it sends nothing more.
        let session = servers.config().connect_raw(&mut pipe, NoTls).await.map(drop);
        session.map_err(|error| format!("{:#}", anyhow::Error::from(error)))?;
        Ok(WireClient { pipe, out: Vec::new(), input: BytesMut::new() })
    }

    /// Buffers a message.
    pub fn put(&mut self, tag: u8, body: &[u8]) {
        self.out.push(tag);
        self.out.extend((body.len() as u32 + 4).to_be_bytes());
        self.out.extend(body);
    }

    /// Adds a statement to a pipeline: parsed, bound and executed.
    pub fn add(&mut self, statement: &str) {
        self.put(b'P', &[&b"\0"[..], statement.as_bytes(), b"\0\0\0"].concat());
        self.put(b'B', &[0; 8]);
        self.put(b'E', &[0; 5]);
    }

    /// Sends the buffered messages.
    pub async fn send(&mut self) -> io::Result<()> {
        let out = std::mem::take(&mut self.out);
        self.pipe.write_all(&out).await
    }

    /// Reads responses until `is_enough` holds.
    pub async fn receive(
        &mut self,
        is_enough: impl Fn(&Responses) -> bool,
    ) -> io::Result<Responses> {
        let mut responses = Responses::default();
        while !is_enough(&responses) {
            let (tag, body) = self.message().await?;
            responses.take(tag, body);
        }
        Ok(responses)
    }

    /// Runs a text by the simple protocol.
    pub async fn query(&mut self, text: &str) -> io::Result<Responses> {
        let _activity = Activity::begin(text.to_owned());
        self.put(b'Q', &[text.as_bytes(), b"\0"].concat());
        self.send().await?;
        self.receive(Responses::is_over).await
    }

    /// Returns the next message's tag and body. Nothing is lost when the future is dropped.
    pub async fn message(&mut self) -> io::Result<(u8, Bytes)> {
        loop {
            if let Some(head) = self.input.first_chunk::<5>() {
                let [tag, length @ ..] = *head;
                let length = u32::from_be_bytes(length) as usize;
                if self.input.len() > length {
                    let mut message = self.input.split_to(length + 1).freeze();
                    message.advance(5);
                    return Ok((tag, message));
                }
            }
            if self.pipe.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
