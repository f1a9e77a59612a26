//! A proxy that measures how long clients wait for a server, on unencrypted connections.
//!
//! A wait runs from a client's request to the end of the server's reply. The waits of concurrent
//! connections add up.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The cost of one statement text.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    pub(crate) round_trips: u64,
    pub(crate) wait: Duration,
}

/// Costs by statement text.
pub(crate) type Profile = BTreeMap<String, Cost>;

/// A proxy that runs until the process exits.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    profile: Arc<Mutex<Profile>>,
}

impl Proxy {
    /// Starts a proxy for a loopback port.
    pub(crate) fn start(server_port: u16) -> io::Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let proxy = Proxy { port: listener.local_addr()?.port(), profile: Arc::default() };
        let profile = proxy.profile.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let profile = profile.clone();
                thread::spawn(move || serve(&client, server_port, &profile));
            }
        });
        Ok(proxy)
    }

    /// Returns the costs so far.
    pub(crate) fn profile(&self) -> Profile {
        self.profile.lock().expect("measuring does not panic").clone()
    }
}

fn serve(client: &TcpStream, server_port: u16, profile: &Mutex<Profile>) -> io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", server_port))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let meter = Mutex::new(Meter::default());
    let meter = || meter.lock().expect("measuring does not panic");
    thread::scope(|scope| {
        scope.spawn(|| forward(client, &server, |bytes| meter().request(bytes, Instant::now())));
        forward(&server, client, |bytes| {
            let now = Instant::now();
            meter().reply(bytes, now, &mut profile.lock().expect("measuring does not panic"));
        });
    });
    Ok(())
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, observe: impl Fn(&[u8])) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        observe(&buffer[..length]);
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// Follows the messages of one connection.
#[derive(Default)]
struct Meter {
    requests: Vec<u8>,
    replies: Vec<u8>,
    has_started: bool,
    /// The number of ReadyForQuery messages that the server owes.
    pending: u32,
    waiting_since: Option<Instant>,
    statement: String,
    prepared: BTreeMap<String, String>,
}

impl Meter {
    fn request(&mut self, bytes: &[u8], now: Instant) {
        if !std::mem::replace(&mut self.has_started, true) {
            // The startup message has no tag.
            self.requests.push(0);
        }
        self.waiting_since.get_or_insert(now);
        split_messages(&mut self.requests, bytes, |tag, body| {
            let mut strings = body.split(|byte| *byte == 0).map(String::from_utf8_lossy);
            let mut string = |skip| strings.nth(skip).unwrap_or_default().into_owned();
            self.pending += u32::from(matches!(tag, 0 | b'Q' | b'S' | b'F'));
            match tag {
                0 => self.statement = "(connect)".to_owned(),
                b'Q' => self.statement = string(0),
                b'P' => {
                    let name = string(0);
                    self.statement = string(0);
                    self.prepared.insert(name, self.statement.clone());
                }
                b'B' => self.statement = self.prepared.get(&string(1)).cloned().unwrap_or_default(),
                _ => {}
            }
        });
    }

    fn reply(&mut self, bytes: &[u8], now: Instant, profile: &mut Profile) {
        let cost = profile.entry(self.statement.clone()).or_default();
        cost.wait += self.waiting_since.map_or(Duration::ZERO, |since| now - since);
        split_messages(&mut self.replies, bytes, |tag, _| match tag {
            b'Z' => {
                self.pending = self.pending.saturating_sub(1);
                cost.round_trips += 1;
            }
            // It is the client's turn to send COPY data, and the server ignores an earlier Sync.
            b'G' => self.pending = 0,
            _ => {}
        });
        self.waiting_since = (self.pending > 0).then_some(now);
    }
}

/// Appends `bytes` to `buffer`, then removes and visits each complete message.
fn split_messages(buffer: &mut Vec<u8>, bytes: &[u8], mut visit: impl FnMut(u8, &[u8])) {
    buffer.extend_from_slice(bytes);
    let mut start = 0;
    while let [tag, a, b, c, d, rest @ ..] = &buffer[start..]
        && let Some(body) =
            rest.get(..u32::from_be_bytes([*a, *b, *c, *d]).saturating_sub(4) as usize)
    {
        visit(*tag, body);
        start += 5 + body.len();
    }
    buffer.drain(..start);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_covers_split_replies_but_not_idle_time_or_notifications() {
        let (mut meter, mut profile, zero) = (Meter::default(), Profile::new(), Instant::now());
        let at = |seconds| zero + Duration::from_secs(seconds);
        meter.request(b"\0\0\0\x09\0\x03\0\0\0", at(0));
        meter.reply(b"Z\0\0\0\x05I", at(1), &mut profile);
        meter.request(b"Q\0\0\0\x06q\0", at(10));
        meter.reply(b"C\0\0\0\x05\0Z\0", at(12), &mut profile);
        meter.reply(b"\0\0\x05I", at(15), &mut profile);
        meter.reply(b"A\0\0\0\x04", at(40), &mut profile);
        let cost = |text: &str| (profile[text].round_trips, profile[text].wait.as_secs());
        assert_eq!([cost("(connect)"), cost("q")], [(1, 1), (1, 5)]);
    }
}
