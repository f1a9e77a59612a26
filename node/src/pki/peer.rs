//! The identity that a TLS handshake proves.

use std::fmt;

use kv::ids::NodeId;
use rustls::pki_types::CertificateDer;

use super::certificate::CertificateInfo;
use super::token::TokenId;

/// The role whose client certificate identifies an operator.
pub const ROOT: &str = "root";

/// A certificate with an alternative name in this scheme belongs to a node, never to a client.
const SCHEME: &str = "meridian://";

/// The other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// One member of one cluster.
    Node {
        /// The member's cluster.
        cluster_id: u64,
        /// The member's ID.
        node_id: NodeId,
    },
    /// A node whose certificate the operator issued before the IDs were known.
    UnboundNode,
    /// A node that has the CA's key but is not a member yet.
    Joining,
    /// The holder of a join token, which may have expired or been revoked, or with `None` of the
    /// pre-shared secret.
    Token(Option<TokenId>),
    /// The holder of this role's client certificate.
    Client(String),
    /// A client without a usable identity.
    Anonymous,
}

impl Peer {
    /// One member of one cluster.
    pub fn node(cluster_id: u64, node_id: u64) -> Peer {
        Peer::Node { cluster_id, node_id: NodeId(node_id) }
    }

    /// Reads the identity from a certificate chain that the handshake has verified.
    pub fn of(chain: Option<&[CertificateDer<'_>]>) -> Peer {
        let Some(Ok(info)) = chain.and_then(<[_]>::first).map(CertificateInfo::parse) else {
            return Peer::Anonymous;
        };
        let peer = match info.uris.iter().find_map(|uri| uri.strip_prefix(SCHEME)) {
            Some(path) => Peer::from_path(path),
            None => info.common_name.map(Peer::Client),
        };
        peer.unwrap_or(Peer::Anonymous)
    }

    fn from_path(path: &str) -> Option<Peer> {
        match path.split('/').collect::<Vec<_>>()[..] {
            ["node"] => Some(Peer::UnboundNode),
            ["joining"] => Some(Peer::Joining),
            ["cluster", cluster, "node", node] => Some(Peer::Node {
                cluster_id: u64::from_str_radix(cluster, 16).ok()?,
                node_id: NodeId(node.parse().ok()?),
            }),
            _ => None,
        }
    }

    /// The URI in this peer's certificate, if it is a server.
    pub(super) fn uri(&self) -> Option<String> {
        match self {
            Peer::Node { cluster_id, node_id } => {
                Some(format!("{SCHEME}cluster/{cluster_id:016x}/node/{}", node_id.0))
            }
            Peer::UnboundNode => Some(format!("{SCHEME}node")),
            Peer::Joining => Some(format!("{SCHEME}joining")),
            Peer::Token(_) | Peer::Client(_) | Peer::Anonymous => None,
        }
    }

    /// Whether the peer has a member's certificate.
    pub fn is_node(&self) -> bool {
        matches!(self, Peer::Node { .. } | Peer::UnboundNode)
    }

    /// Checks that the peer may act as this node of this cluster.
    pub fn check_node(&self, cluster_id: u64, node_id: NodeId) -> Result<(), String> {
        let claimed = Peer::Node { cluster_id, node_id };
        match *self == claimed || *self == Peer::UnboundNode {
            true => Ok(()),
            false => Err(format!("the certificate identifies {self}, not {claimed}")),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Node { cluster_id, node_id } => {
                write!(f, "{node_id} of cluster {cluster_id:016x}")
            }
            Peer::UnboundNode => f.write_str("any node"),
            Peer::Joining => f.write_str("a joining node"),
            Peer::Token(Some(_)) => f.write_str("a holder of a join token"),
            Peer::Token(None) => f.write_str("a holder of the pre-shared secret"),
            Peer::Client(role) => write!(f, "role {role:?}"),
            Peer::Anonymous => f.write_str("an anonymous client"),
        }
    }
}
