//! Access rules in the format of `pg_hba.conf`. The first rule that matches a connection decides
//! how it authenticates. A connection that matches no rule is refused.

mod parse;

use std::net::IpAddr;

use ipnet::IpNet;
pub use parse::parse;

/// The rules that apply until an operator sets others.
pub const DEFAULT: &str = "hostssl all all all cert-or-scram";

/// How a client proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// No proof is required.
    Trust,
    /// The connection is refused.
    Reject,
    /// The role's password.
    Scram,
    /// A client certificate that names the role.
    Cert,
    /// Such a certificate if the client has one, otherwise the password.
    CertOrScram,
    /// A JSON Web Token in place of the password.
    Jwt,
}

impl Method {
    const ALL: [Method; 6] = [
        Method::Trust,
        Method::Reject,
        Method::Scram,
        Method::Cert,
        Method::CertOrScram,
        Method::Jwt,
    ];

    /// Returns the method's name in a rule.
    pub fn name(self) -> &'static str {
        match self {
            Method::Trust => "trust",
            Method::Reject => "reject",
            Method::Scram => "scram-sha-256",
            Method::Cert => "cert",
            Method::CertOrScram => "cert-or-scram",
            Method::Jwt => "jwt",
        }
    }
}

/// A certificate that a rule requires in addition to its method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCert {
    /// Any valid client certificate.
    VerifyCa,
    /// A certificate that names the role.
    VerifyFull,
}

impl ClientCert {
    /// Returns the option as it is written in a rule.
    pub fn option(self) -> &'static str {
        match self {
            ClientCert::VerifyCa => "clientcert=verify-ca",
            ClientCert::VerifyFull => "clientcert=verify-full",
        }
    }
}

/// A name or keyword in a rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Word {
    /// The text without quotes.
    pub text: String,
    /// The word starts with a quote, so it is never a keyword.
    is_quoted: bool,
}

impl Word {
    fn keyword(&self) -> Option<&str> {
        (!self.is_quoted).then_some(self.text.as_str())
    }
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The line on which the rule starts, from 1.
    pub line: usize,
    /// Matches only connections with (true) or without (false) TLS.
    tls: Option<bool>,
    /// Database names and keywords.
    pub databases: Vec<Word>,
    /// Role names, `+group` and `all`.
    pub roles: Vec<Word>,
    /// The client's network, or `None` for all.
    pub network: Option<IpNet>,
    /// The authentication method.
    pub method: Method,
    /// The `clientcert` option.
    pub client_cert: Option<ClientCert>,
}

/// The properties of a connection that rules match.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The requested role.
    pub role: &'a str,
    /// The requested database.
    pub database: &'a str,
    /// The client's address.
    pub address: IpAddr,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
}

impl Rule {
    /// Returns the rule's first field.
    pub fn connection_type(&self) -> &'static str {
        match self.tls {
            None => "host",
            Some(true) => "hostssl",
            Some(false) => "hostnossl",
        }
    }

    /// Returns whether the rule applies. `is_member_of` tests the requested role's memberships.
    pub fn matches(
        &self,
        connection: &Connection<'_>,
        is_member_of: impl Fn(&str) -> bool,
    ) -> bool {
        let Connection { role, database, address, is_encrypted } = *connection;
        let is_database = |word: &Word| match word.keyword() {
            Some("all") => true,
            Some("sameuser") => database == role,
            Some("samerole" | "samegroup") => is_member_of(database),
            Some("replication") => false,
            _ => word.text == database,
        };
        let is_role = |word: &Word| match word.keyword() {
            Some("all") => true,
            Some(group) if group.starts_with('+') => is_member_of(&group[1..]),
            _ => word.text == role,
        };
        // A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
        let address = address.to_canonical();
        self.tls.is_none_or(|tls| tls == is_encrypted)
            && self.network.is_none_or(|network| network.contains(&address))
            && self.databases.iter().any(is_database)
            && self.roles.iter().any(is_role)
    }
}

#[cfg(test)]
mod tests;
