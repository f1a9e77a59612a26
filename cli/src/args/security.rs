//! Flags for certificates, tokens and operator credentials.

use std::convert::Infallible;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use node::pki::Serial;

use super::{parse_age, parse_node};

/// A secret flag value. It is validated later, because clap's errors quote the value.
#[derive(Clone)]
pub(crate) struct Secret(pub String);

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Secret, Infallible> {
        Ok(Secret(text.to_owned()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// A node's security settings.
#[derive(Debug, Args)]
pub(crate) struct SecurityArgs {
    /// Run without encryption or authentication.
    #[arg(long, conflicts_with_all = [
        "certs_dir", "token", "token_file", "root_password_file", "convert_to_secure",
    ])]
    pub insecure: bool,
    /// The certificate directory. [default: certs in the store directory]
    #[arg(long, value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// More host names or IP addresses for the node's certificate, such as a load balancer's.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub cert_host: Vec<String>,
    /// The lifetime of the node's certificate, which is renewed when half of it has passed.
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_age)]
    pub cert_lifetime: Duration,
    /// A join token, or a pre-shared secret of at least 32 random characters.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    pub token: Option<Secret>,
    /// Read --token from a file, which keeps it out of the process list.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Read root's first password from a file instead of generating one.
    #[arg(long, value_name = "FILE")]
    pub root_password_file: Option<PathBuf>,
    /// Convert a store that has run with --insecure. Use this on one node, and --token on the
    /// others. It cannot be undone.
    #[arg(long)]
    pub convert_to_secure: bool,
}

/// An operator's credentials.
#[derive(Debug, Args)]
pub(crate) struct OperatorArgs {
    /// Connect to a node that runs with --insecure.
    #[arg(long, global = true)]
    pub insecure: bool,
    /// A directory with ca.crt, client.root.crt and client.root.key, such as certs in a store.
    #[arg(long, global = true, value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// Log in as this superuser, with PGPASSWORD or a prompt. --certs-dir then needs only ca.crt.
    #[arg(long, global = true, value_name = "ROLE")]
    pub user: Option<String>,
    /// Authenticate with the pre-shared secret that the nodes were started with.
    #[arg(long, global = true, value_name = "SECRET", allow_hyphen_values = true)]
    pub token: Option<Secret>,
    /// Read --token from a file, which keeps it out of the process list.
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Cert {
    /// The directory with ca.crt and ca.key.
    #[arg(long, global = true, value_name = "DIR", default_value = "certs")]
    pub certs_dir: PathBuf,
    #[command(subcommand)]
    pub command: CertCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Create a certificate authority: ca.crt and ca.key.
    CreateCa {
        /// How long the CA is valid.
        #[arg(long, value_name = "TIME", default_value = "3650d", value_parser = parse_age)]
        lifetime: Duration,
    },
    /// Create node.crt and node.key, for a node that does not have the CA's key.
    CreateNode {
        /// The host names and IP addresses at which clients reach the node.
        #[arg(value_name = "HOST", required = true, value_delimiter = ',')]
        hosts: Vec<String>,
        /// Bind the certificate to this cluster. A secure node prints the ID when it starts.
        #[arg(long, value_name = "ID", requires = "node_id", value_parser = parse_cluster)]
        cluster_id: Option<u64>,
        /// Bind the certificate to this node.
        #[arg(long, value_name = "ID", requires = "cluster_id", value_parser = parse_node)]
        node_id: Option<u64>,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Create client.ROLE.crt and client.ROLE.key. Root's certificate also runs admin commands.
    CreateClient {
        /// The role that the certificate logs in as.
        #[arg(value_name = "ROLE")]
        role: String,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Show each certificate's holder, expiry and hosts.
    List,
    /// Print a certificate's serial number, for `meridian node revoke-certificate`.
    Serial {
        /// The certificate's file.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// The subcommands of `meridian node` that issue and withdraw credentials.
#[derive(Debug, Subcommand)]
pub(crate) enum CredentialCommand {
    /// Print a new join token.
    Token {
        /// How long the token admits nodes.
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_age)]
        ttl: Duration,
        /// Admit only one node.
        #[arg(long)]
        single_use: bool,
    },
    /// List the join tokens that have not expired.
    Tokens,
    /// Revoke a join token. Nodes that have joined with it stay.
    RevokeToken {
        /// An ID from `meridian node tokens`, or the whole token.
        #[arg(value_name = "ID")]
        id: Secret,
    },
    /// Revoke a client's or a node's certificate permanently, and close its connections.
    RevokeCertificate {
        /// The serial number in hexadecimal, from `meridian cert serial` or the audit log.
        #[arg(value_name = "SERIAL")]
        serial: Serial,
    },
    /// List the serial numbers of the revoked certificates.
    RevokedCertificates,
}

/// Options for a new node or client certificate.
#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// Write the files, and a copy of ca.crt, to this directory. [default: --certs-dir]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// How long the certificate is valid.
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_age)]
    pub lifetime: Duration,
    /// Replace an existing certificate and key.
    #[arg(long)]
    pub overwrite: bool,
}

fn parse_cluster(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "expected 16 hexadecimal digits".to_owned())
}
