//! A load balancer on loopback, for a consumer that accepts only one address.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::{io, thread};

use crate::external::process::Result;

/// Passes each connection to the first of `ports` that accepts it. Returns the balancer's port,
/// which stays open until the program ends.
pub(super) fn start(ports: Vec<u16>) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let own = listener.local_addr()?.port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let node = ports.iter().find_map(|port| TcpStream::connect(("127.0.0.1", *port)).ok());
            if let Some(node) = node {
                // The client sees a failure as a closed connection.
                let _ = forward(&client, &node).and_then(|()| forward(&node, &client));
            }
        }
    });
    Ok(own)
}

fn forward(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
