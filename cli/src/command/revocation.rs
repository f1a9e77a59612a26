//! The subcommands of `meridian node` for join tokens and revoked certificates.

use std::io::Write;

use anyhow::{Context, bail};
use cli_client::terminal::stdout;
use node::pki::{Connector, Token, TokenId, format_time};
use node::rpc::Address;
use node::setup::{Revoke, create_token, credentials};

use super::table::align;
use crate::args::CredentialCommand;

/// Runs the subcommand.
pub(super) async fn run(
    command: CredentialCommand,
    address: Address,
    tls: Option<&Connector>,
) -> anyhow::Result<()> {
    match command {
        CredentialCommand::Token { ttl, single_use } => {
            writeln!(stdout(), "{}", create_token(address, ttl, single_use, tls).await?)?;
        }
        CredentialCommand::Tokens => {
            let mut rows = vec![["id", "expires", "uses", "status"].map(String::from)];
            for token in credentials(address, None, tls).await?.tokens {
                let id = TokenId::parse(&token.id).context("the node lists an invalid token")?;
                let status = match (token.revoked, token.used) {
                    (true, _) => "revoked",
                    (false, true) => "used",
                    (false, false) => "valid",
                };
                let uses = if id.is_single_use { "one" } else { "any" };
                rows.push([token.id, format_time(id.expires), uses.into(), status.into()]);
            }
            stdout().write_all(align(&rows).as_bytes())?;
        }
        CredentialCommand::RevokeToken { id: text } => {
            // Only the ID is sent, because the audit log records it.
            let (id, revoke): (_, fn(String) -> Revoke) = match TokenId::parse(text.0.trim()) {
                Some(id) => (id, Revoke::ListedToken),
                None => (held_id(&text.0)?, Revoke::HeldToken),
            };
            credentials(address, Some(revoke(id.as_str().to_owned())), tls).await?;
            eprintln!("revoked the token {}", id.as_str());
        }
        CredentialCommand::RevokeCertificate { serial } => {
            credentials(address, Some(Revoke::Certificate(serial.to_string())), tls).await?;
            eprintln!("revoked the certificate with the serial number {serial}");
        }
        CredentialCommand::RevokedCertificates => {
            for serial in credentials(address, None, tls).await?.revoked_certificates {
                writeln!(stdout(), "{serial}")?;
            }
        }
    }
    Ok(())
}

fn held_id(text: &str) -> anyhow::Result<TokenId> {
    match text.parse::<Token>().map(|token| token.issued_id()) {
        Ok(Some(id)) => Ok(id),
        Ok(None) => bail!("a pre-shared secret cannot be revoked: restart the nodes without it"),
        Err(_) => bail!("expected an ID from \"meridian node tokens\", or a whole token"),
    }
}
