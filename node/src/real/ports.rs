//! Ports that are kept for somebody who will listen later.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;

use tokio::net::TcpSocket;

/// Below the ports that systems hand out by themselves (from 32768 on Linux, from 49152 elsewhere), and below those of nodes and scripts.
const SPARE: Range<u16> = 20_000..25_000;

/// Takes an address without listening: clients are refused and not left to wait, and nobody else can have it. Only where connections of
/// an earlier process linger, it cannot be kept from others.
pub(super) fn hold(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if socket.bind(address).is_err() {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
    }
    Ok(socket)
}

/// A loopback address for a node that a test starts, ends and starts again. One that the system has chosen will not do: whenever the
/// node does not listen, the system may give it to anybody.
#[derive(Debug)]
pub struct SparePort {
    address: SocketAddr,
    /// The UDP port of the same number tells all processes that it is taken, and goes with this one however that ends.
    _claim: UdpSocket,
}

impl SparePort {
    /// One that nobody listens on, and that is no other `SparePort` of this machine for as long as this is there.
    ///
    /// # Errors
    /// When none is left.
    pub fn claim() -> io::Result<SparePort> {
        let claim = |port| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let claim = UdpSocket::bind(address).ok()?;
            // Not by listening for a moment: a child that another thread is starting would keep that socket a little longer.
            TcpStream::connect(address).is_err().then_some(SparePort { address, _claim: claim })
        };
        let none = || io::Error::other(format!("none of the ports {SPARE:?} is to be had"));
        SPARE.into_iter().find_map(claim).ok_or_else(none)
    }

    /// Where the node is to listen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_that_is_claimed_or_listened_on_is_not_spare() {
        let first = SparePort::claim().unwrap();
        let address = first.address();
        assert_ne!(SparePort::claim().unwrap().address(), address);
        let _listener = TcpListener::bind(address).unwrap();
        drop(first);
        assert_ne!(SparePort::claim().unwrap().address(), address);
    }

    #[test]
    fn an_address_that_is_held_refuses_clients_and_other_nodes() {
        let held = hold((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = held.local_addr().unwrap();
        TcpStream::connect(address).unwrap_err();
        assert_eq!(hold(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn connections_that_linger_are_in_nobodys_way() {
        let port = SparePort::claim().unwrap();
        let listener = TcpListener::bind(port.address()).unwrap();
        let _client = TcpStream::connect(port.address()).unwrap();
        drop((listener.accept().unwrap(), listener));
        hold(port.address()).unwrap();
    }
}
