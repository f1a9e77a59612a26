//! The address at which a node is dialled.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::liveness::MAX_HANDSHAKE;

/// Long enough for the system's resolver to try a second name server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest DNS name, with a final dot.
const MAX_NAME_BYTES: usize = 254;
/// Distinct host names that a process accepts in its lifetime.
const MAX_NAMES: usize = 65_536;

/// An IP address or a host name, with a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    /// A fixed IP address.
    Ip(SocketAddr),
    /// A lower-case host name, resolved for each connection. Names are interned.
    Name(&'static str, u16),
}

/// Why a text is not accepted as an address.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The text is malformed.
    #[error("{0:?} is not an address: expected HOST:PORT, such as db1:26357 or [::1]:26357")]
    Malformed(String),
    /// The table of interned names is full.
    #[error("this process has seen more than {MAX_NAMES} host names")]
    TooManyNames,
}

impl Address {
    /// The name or IP address, without port or brackets.
    pub fn host(&self) -> String {
        match self {
            Address::Ip(address) => address.ip().to_string(),
            Address::Name(name, _) => (*name).to_owned(),
        }
    }

    /// The TCP port.
    pub fn port(&self) -> u16 {
        match self {
            Address::Ip(address) => address.port(),
            Address::Name(_, port) => *port,
        }
    }

    /// Whether this address currently resolves to `target`.
    pub(crate) async fn resolves_to(self, target: SocketAddr) -> bool {
        self.port() == target.port() && self.resolve().await.is_ok_and(|all| all.contains(&target))
    }

    /// Resolves the address and connects to the first IP address that answers.
    pub async fn connect(self) -> io::Result<TcpStream> {
        let mut failure = io::Error::other(format!("no IP address found for {self}"));
        for address in self.resolve().await? {
            match timeout(MAX_HANDSHAKE, TcpStream::connect(address)).await {
                Ok(Ok(io)) => return io.set_nodelay(true).map(|()| io),
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    }

    async fn resolve(self) -> io::Result<Vec<SocketAddr>> {
        if let Address::Ip(address) = self {
            return Ok(vec![address]);
        }
        let found = timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(self.to_string())).await;
        match found.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(found) => Ok(found.collect()),
            Err(error) => {
                let what = format!("cannot resolve the address {self}: {error}");
                Err(io::Error::new(io::ErrorKind::NotFound, what))
            }
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Address::Ip(address)
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(address) = text.parse() {
            return Ok(Address::Ip(address));
        }
        let malformed = || AddressError::Malformed(text.to_owned());
        let (host, port) = text.rsplit_once(':').ok_or_else(malformed)?;
        let port: u16 = port.parse().map_err(|_| malformed())?;
        // An IPv6 address without brackets.
        if let Ok(ip) = host.parse() {
            return Ok(Address::Ip(SocketAddr::new(ip, port)));
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if host.is_empty() || host.len() > MAX_NAME_BYTES || !host.chars().all(is_allowed) {
            return Err(malformed());
        }
        Ok(Address::Name(intern(host.to_ascii_lowercase())?, port))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Ip(address) => write!(f, "{address}"),
            Address::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

/// Keeps one copy of each name until the process ends, so that addresses are `Copy`.
fn intern(name: String) -> Result<&'static str, AddressError> {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(&known) = names.get(name.as_str()) {
        return Ok(known);
    }
    if names.len() >= MAX_NAMES {
        return Err(AddressError::TooManyNames);
    }
    let name: &'static str = name.leak();
    names.insert(name);
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_normalizes_addresses_and_rejects_malformed_ones() {
        let shown = |text: &str| text.parse::<Address>().unwrap().to_string();
        assert_eq!(shown("127.0.0.1:1"), "127.0.0.1:1");
        assert_eq!(shown("::1:26357"), "[::1]:26357");
        assert_eq!(shown("DB_0.my-service.:7"), "db_0.my-service.:7");
        let long = format!("{}:1", "x".repeat(255));
        for text in ["", "db", "db:", ":1", "db:65536", "http://db:1", "a\nb:1", "[db]:1", &long] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
