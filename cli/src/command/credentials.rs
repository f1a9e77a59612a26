//! Turns security flags into the credentials of a node or an operator.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, bail};
use node::pki::{CertsDir, Connector, NodeTls, TlsOptions, Token, read_secret};
use node::setup::{Security, StoreSecrets};

use crate::args::{OperatorArgs, Secret, SecurityArgs};

/// Returns `None` for `--insecure`. The certificate names the hosts of `addresses`.
pub(super) fn for_node<'a>(
    args: &SecurityArgs,
    store: &Path,
    addresses: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<Option<Security>> {
    if args.insecure {
        return Ok(None);
    }
    let mut hosts = Vec::from(["localhost", "127.0.0.1", "::1"].map(String::from));
    hosts.extend(addresses.into_iter().filter_map(|address| host_of(address)));
    hosts.extend(machine_name());
    hosts.extend(args.cert_host.iter().map(|host| host.trim().to_owned()));
    hosts.sort();
    hosts.dedup();
    let secrets = StoreSecrets::of(store);
    let tls = NodeTls::open(TlsOptions {
        directory: args.certs_dir.clone().map_or_else(|| secrets.directory().clone(), CertsDir),
        hosts,
        lifetime: args.cert_lifetime,
        token: token(args.token.as_ref(), args.token_file.as_deref())?,
    })?;
    Ok(Some(Security { tls, secrets, convert: args.convert_to_secure }))
}

/// Returns `None` for `--insecure`.
pub(super) fn for_operator(args: &OperatorArgs) -> anyhow::Result<Option<Connector>> {
    if args.insecure {
        return Ok(None);
    }
    let directory = args.certs_dir.clone().map(CertsDir);
    if let Some(user) = &args.user {
        let directory = directory.context("--user needs --certs-dir, a directory with ca.crt")?;
        let password = match std::env::var("PGPASSWORD") {
            Ok(password) => password,
            Err(_) => cli_client::prompt_password(&format!("Password for user {user}: "))?
                .context("--user needs a password: set PGPASSWORD")?,
        };
        return Ok(Some(Connector::with_login(&directory, user.clone(), password)?));
    }
    // Both may come from a node's configuration, whose directory is empty until `init`.
    Ok(Some(match (token(args.token.as_ref(), args.token_file.as_deref())?, directory) {
        (Some(secret), _) if secret.expires().is_none() => Connector::with_token(&secret)?,
        (_, Some(directory)) => Connector::operator(&directory)?,
        (Some(token), None) => Connector::with_token(&token)?,
        (None, None) => bail!(
            "give --certs-dir (such as STORE/certs) or --token-file; --insecure is required for a \
             node that runs with --insecure"
        ),
    }))
}

fn token(text: Option<&Secret>, file: Option<&Path>) -> anyhow::Result<Option<Token>> {
    Ok(match (text, file) {
        (Some(_), Some(_)) => bail!("give either --token or --token-file, not both"),
        (Some(text), None) => Some(text.0.parse().context("invalid --token")?),
        (None, Some(file)) => {
            Some(read_secret(file)?.parse().with_context(|| file.display().to_string())?)
        }
        (None, None) => None,
    })
}

/// The host of `host:port`, unless it is a wildcard address.
pub(super) fn host_of(address: &str) -> Option<String> {
    let host = address.trim().rsplit_once(':')?.0.trim_matches(['[', ']']);
    let is_wildcard = host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    (!is_wildcard && !host.is_empty()).then(|| host.to_owned())
}

/// The machine's host name, if the system exposes one that a certificate can hold.
fn machine_name() -> Option<String> {
    let name = node::real::machine::host_name()?;
    rustls::pki_types::DnsName::try_from(name.as_str()).is_ok().then_some(name)
}
