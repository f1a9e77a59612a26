//! Stands before the target, and causes a fault at a chosen query.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::postgres::psql;
use crate::harness::{free, text};

pub(super) enum Fault {
    /// Withholds the query and all that follows.
    HangBefore,
    /// Lets the query run, and withholds its reply.
    HangAfter,
    /// Replaces the query by 40001.
    Conflict,
    /// Lets the query run, and then reports 40003.
    Unknown,
    /// Sends the query, and drops the connection.
    Disconnect,
    /// Runs a statement on each of these URLs before the query.
    Interfere(Vec<(String, &'static str)>),
}

/// A fault at the first query that has the last text, after queries with the earlier texts.
type Plan = Option<(Vec<&'static str>, Fault)>;

pub(super) struct Proxy {
    pub address: String,
    plan: Arc<Mutex<Plan>>,
}

impl Proxy {
    pub(super) fn start(target: &str) -> Proxy {
        let [address] = free();
        let listener = TcpListener::bind(&address).unwrap();
        let proxy = Proxy { address, plan: Arc::default() };
        let (target, plan) = (target.to_owned(), proxy.plan.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().map(Result::unwrap) {
                let (server, plan) = (TcpStream::connect(&target).unwrap(), plan.clone());
                let ends = Arc::new([client, server]);
                ends.iter().for_each(|end| end.set_nodelay(true).unwrap());
                let is_muted = Arc::new(AtomicBool::new(false));
                let shared = (ends.clone(), is_muted.clone());
                std::thread::spawn(move || reply(&shared.0[0], &shared.0[1], &shared.1));
                std::thread::spawn(move || {
                    let _ = forward(&ends[0], &ends[1], &plan, &is_muted);
                    ends.iter().for_each(|end| drop(end.shutdown(Shutdown::Both)));
                });
            }
        });
        proxy
    }

    pub(super) fn plan(&self, texts: &[&'static str], fault: Fault) {
        *self.plan.lock().unwrap() = Some((texts.to_vec(), fault));
    }

    pub(super) fn has_struck(&self) -> bool {
        self.plan.lock().unwrap().is_none()
    }
}

fn read_body(mut client: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    client.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
    client.read_exact(&mut body).map(|()| body)
}

fn send(mut server: &TcpStream, tag: &[u8], body: &[u8]) -> io::Result<()> {
    server.write_all(&[tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat())
}

fn due(plan: &mut Plan, query: &str) -> Option<Fault> {
    let (texts, _) = plan.as_mut()?;
    if query.contains(texts[0]) {
        texts.remove(0);
    }
    plan.take_if(|(texts, _)| texts.is_empty()).map(|(_, fault)| fault)
}

fn reply(mut client: &TcpStream, mut server: &TcpStream, is_muted: &AtomicBool) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        match server.read(&mut buffer)? {
            0 => return client.shutdown(Shutdown::Both),
            _ if is_muted.load(Ordering::SeqCst) => {}
            length => client.write_all(&buffer[..length])?,
        }
    }
}

fn forward(
    mut client: &TcpStream,
    server: &TcpStream,
    plan: &Mutex<Plan>,
    is_muted: &AtomicBool,
) -> io::Result<()> {
    send(server, &[], &read_body(client)?)?;
    loop {
        let mut tag = [0];
        client.read_exact(&mut tag)?;
        let body = read_body(client)?;
        let query = if tag == *b"Q" { text(&body[..body.len() - 1]) } else { String::new() };
        let raise = |code| format!("DO $$ BEGIN RAISE SQLSTATE '{code}'; END $$\0");
        let fault = due(&mut plan.lock().unwrap(), &query);
        is_muted
            .store(matches!(fault, Some(Fault::HangAfter | Fault::Disconnect)), Ordering::SeqCst);
        match &fault {
            Some(Fault::Interfere(statements)) => {
                statements.iter().for_each(|(url, sql)| drop(psql(url, sql)));
                send(server, &tag, &body)?;
            }
            None | Some(Fault::HangAfter | Fault::Disconnect) => send(server, &tag, &body)?,
            Some(Fault::Conflict) => send(server, &tag, raise(40001).as_bytes())?,
            Some(Fault::Unknown) => {
                send(server, &tag, format!("{query}; {}", raise(40003)).as_bytes())?
            }
            Some(Fault::HangBefore) => {}
        }
        match fault {
            Some(Fault::Disconnect) => return Ok(()),
            Some(Fault::HangBefore | Fault::HangAfter) => {
                return io::copy(&mut client, &mut io::sink()).map(drop);
            }
            _ => {}
        }
    }
}
