//! A client for trusted local connections. Starting psql would take as long as what is timed.

use std::io::{BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::external::process::Result;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The column count and the length that precede a row's first value.
const ROW_HEADER: usize = 6;

pub(super) struct Client(BufReader<UnixStream>);

impl Client {
    /// Logs in as root.
    pub(super) fn connect(socket: &Path, database: &str) -> Result<Client> {
        let stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut client = Client(BufReader::new(stream));
        client.exchange(b"", &format!("\0\x03\0\0user\0root\0database\0{database}\0\0"))?;
        Ok(client)
    }

    /// Runs statements, and returns the last row of a result with one column.
    pub(super) fn query(&mut self, text: &str) -> Result<String> {
        self.exchange(b"Q", &format!("{text}\0"))
    }

    fn exchange(&mut self, tag: &[u8], body: &str) -> Result<String> {
        let length = u32::try_from(body.len() + 4)?.to_be_bytes();
        self.0.get_mut().write_all(&[tag, &length, body.as_bytes()].concat())?;
        let mut value = String::new();
        loop {
            let mut header = [0; 5];
            self.0.read_exact(&mut header)?;
            let [tag, length @ ..] = header;
            let mut body = vec![0; u32::from_be_bytes(length).saturating_sub(4) as usize];
            self.0.read_exact(&mut body)?;
            match tag {
                b'D' => value = String::from_utf8(body.into_iter().skip(ROW_HEADER).collect())?,
                b'E' => return Err(String::from_utf8_lossy(&body).replace('\0', " ").into()),
                b'Z' => return Ok(value),
                _ => {}
            }
        }
    }
}
