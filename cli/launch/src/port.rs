//! Port reservations.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;

/// Below the ephemeral range (32768 on Linux, 49152 elsewhere) and the ports of nodes and scripts.
const SPARE: Range<u16> = 20_000..25_000;

/// A loopback address for a test node that restarts. An ephemeral port could be reassigned while
/// the node is down.
#[derive(Debug)]
pub struct SparePort {
    address: SocketAddr,
    /// The matching UDP port acts as a cross-process lock, released on any exit.
    _claim: UdpSocket,
}

impl SparePort {
    /// Claims a port that has no listener and no other `SparePort` on this machine.
    ///
    /// # Errors
    ///
    /// Fails if no port is free.
    pub fn claim() -> io::Result<SparePort> {
        SparePort::claim_among(SPARE)
    }

    /// As [`SparePort::claim`], for the lowest such port of `ports`.
    ///
    /// # Errors
    ///
    /// Fails if none of them is free.
    pub fn claim_among(ports: Range<u16>) -> io::Result<SparePort> {
        let claim = |port| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let claim = UdpSocket::bind(address).ok()?;
            // Probe by connecting: a child spawned by another thread could briefly inherit a
            // listener.
            TcpStream::connect(address).is_err().then_some(SparePort { address, _claim: claim })
        };
        let none = || io::Error::other(format!("no free port in {ports:?}"));
        ports.clone().find_map(claim).ok_or_else(none)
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
}
