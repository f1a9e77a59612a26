//! Port reservations.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// Binds without listening, so clients are refused instead of waiting. The reservation is exclusive
/// unless an earlier process's connections linger.
pub(crate) fn hold(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if socket.bind(address).is_err() {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use launch::SparePort;

    use super::*;

    #[test]
    fn an_address_that_is_held_refuses_clients_and_other_nodes() {
        let held = hold((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = held.local_addr().unwrap();
        TcpStream::connect(address).unwrap_err();
        assert_eq!(hold(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn lingering_connections_do_not_block_the_port() {
        let port = SparePort::claim().unwrap();
        let listener = TcpListener::bind(port.address()).unwrap();
        let _client = TcpStream::connect(port.address()).unwrap();
        drop((listener.accept().unwrap(), listener));
        hold(port.address()).unwrap();
    }
}
