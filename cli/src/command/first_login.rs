//! Sets root's first password, and tells the operator how to connect and to add nodes.
//!
//! Generated secrets are printed once, and only to a terminal: any other output may be a log.

use std::io::{IsTerminal, Write, stderr, stdout};
use std::net::SocketAddr;
use std::time::Duration;

use node::listener::escape_path;
use node::pki::{CertsDir, ROOT, read_secret};
use node::server::process::Process;
use node::sessions::Sessions;
use node::setup::Security;

use super::credentials::host_of;
use crate::args::SecurityArgs;

/// Interval between attempts to set the password.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What a secure node does and shows once it is ready.
pub(super) struct FirstLogin {
    security: Security,
    /// A host in the node's certificate.
    host: String,
    /// The contents of `--root-password-file`.
    supplied: Option<String>,
}

impl FirstLogin {
    /// Returns `None` for an insecure node. URLs use the first of `addresses` that names a host.
    pub(super) fn new<'a>(
        security: Option<&Security>,
        args: &SecurityArgs,
        mut addresses: impl Iterator<Item = &'a String>,
    ) -> anyhow::Result<Option<FirstLogin>> {
        let host = addresses.find_map(|address| host_of(address));
        let host = host.unwrap_or_else(|| "localhost".to_owned());
        let supplied = args.root_password_file.as_deref().map(read_secret).transpose()?;
        Ok(security.cloned().map(|security| FirstLogin { security, host, supplied }))
    }

    /// Sets root's password if that is due, and shows the secrets that this node has generated.
    pub(super) async fn prepare(&self, process: &Process<Sessions>) -> anyhow::Result<()> {
        let FirstLogin { security, supplied, .. } = self;
        // The token comes first, because a converted cluster needs it to regain its quorum.
        if security.secrets.pending_password()?.is_some() {
            show_token(process, security);
        }
        if let Some(password) = set_root_password(process, security, supplied.as_deref()).await? {
            let url = self.url(process.sql_address().port());
            show_password(security, &url, &password);
        }
        Ok(())
    }

    /// A URL for root that verifies the server.
    pub(super) fn url(&self, port: u16) -> String {
        let ca = self.security.tls.options().directory.certificate(CertsDir::CA);
        let ca = escape_path(&std::path::absolute(&ca).unwrap_or(ca));
        format!("{}?sslmode=verify-full&sslrootcert={ca}", self.address(port))
    }

    /// A command that logs in as root without a password, if the node has root's certificate.
    pub(super) fn shell_command(&self, port: u16) -> Option<String> {
        let directory = &self.security.tls.options().directory;
        let path = std::path::absolute(&directory.0).ok()?.display().to_string();
        let path = quoted(&path);
        let url = quoted(&self.address(port));
        let has_key = directory.key(CertsDir::OPERATOR).exists();
        has_key.then(|| format!("meridian sql --certs-dir {path} --url {url}"))
    }

    fn address(&self, port: u16) -> String {
        let host = &self.host;
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        format!("postgresql://{ROOT}@{host}:{port}/defaultdb")
    }
}

/// Sets the `supplied` password, or else the one that this node generated, unless root has had a
/// password before. Waits for a quorum. Returns the generated password if it took effect.
async fn set_root_password(
    process: &Process<Sessions>,
    security: &Security,
    supplied: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let secrets = &security.secrets;
    let generated = secrets.pending_password()?;
    let Some(password) = supplied.or(generated.as_deref()) else { return Ok(None) };
    let mut last_error = String::new();
    let is_set = loop {
        match process.sessions().set_initial_root_password(password).await {
            Ok(is_set) => break is_set,
            Err(error) if error.to_string() == last_error => {}
            Err(error) => {
                last_error = error.to_string();
                tracing::warn!("cannot set root's password yet: {last_error}");
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    let is_in_effect = supplied.is_none() && is_set;
    secrets.settle_password(is_in_effect)?;
    Ok(generated.filter(|_| is_in_effect))
}

/// Quotes a word for `sh`, if necessary.
fn quoted(word: &str) -> String {
    match word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/.-_:@".contains(&byte)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Returns the address flags for another node. If only this machine can reach the cluster, they
/// name the ports after this node's. Otherwise the operator replaces HOST.
fn next_addresses(process: &Process<Sessions>) -> String {
    let own = process.rpc_address().to_string().replace("localhost:", "127.0.0.1:");
    let local = own.parse().ok().filter(|own: &SocketAddr| own.ip().is_loopback());
    let Some(rpc) = local else { return "--sql-addr HOST:26257 --rpc-addr HOST:26357".to_owned() };
    let ip = rpc.ip();
    let own = [process.sql_address().port(), rpc.port()];
    let after = |port: u16, taken: &[u16]| {
        let next = (port..=u16::MAX).find(|next| !own.contains(next) && !taken.contains(next));
        SocketAddr::new(ip, next.unwrap_or(0))
    };
    let sql = after(own[0], &[]);
    let rpc = after(own[1], &[sql.port()]);
    format!("--sql-addr {sql} --rpc-addr {rpc}")
}

/// Shows the first join token, if there is one.
fn show_token(process: &Process<Sessions>, security: &Security) {
    let path = security.secrets.token_path();
    let Ok(token) = read_secret(&path) else { return };
    let addresses = next_addresses(process);
    let own = process.rpc_address();
    let join = format!("meridian start --store DIR {addresses} --join {own}");
    show(
        &format!("A join token, valid for 24 hours, is in {}", path.display()),
        &format!("join token: {token}\nadd a node: {join} --token {token}"),
        &format!("add a node: {join} --token-file {}", quoted(&path.display().to_string())),
    );
}

/// Shows the generated password.
fn show_password(security: &Security, url: &str, password: &str) {
    let full_url = url.replacen('@', &format!(":{password}@"), 1);
    show(
        &format!("Root's password is in {}", security.secrets.password_path().display()),
        &format!("root password: {password}\nurl: {full_url}"),
        &format!("url: {url}"),
    );
}

/// Says where a secret is, and prints the lines `with_secret` or `without_secret`.
fn show(place: &str, with_secret: &str, without_secret: &str) {
    // A container's log also records the terminal of its main process, which has the ID 1.
    let is_private = stdout().is_terminal() && std::process::id() != 1;
    // A failed write loses nothing, because the files hold the secrets.
    let _ = writeln!(stderr(), "{place}");
    let _ = writeln!(stdout(), "{}", if is_private { with_secret } else { without_secret });
}
