//! `meridian cert`: creates and lists certificates. It does not contact a node.

use std::fs;
use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use cli_client::terminal::stdout;
use node::pki::{
    CertificateInfo, CertsDir, Credential, Peer, Serial, format_time, read_certificates, unix_now,
};

use crate::args::{Cert, CertCommand, IssueArgs};

/// Runs the subcommand.
pub(crate) fn run(cert: Cert) -> anyhow::Result<ExitCode> {
    let directory = CertsDir(cert.certs_dir);
    match cert.command {
        CertCommand::CreateCa { lifetime } => {
            ensure_absent(&directory, CertsDir::CA, "choose another --certs-dir")?;
            save(&directory, CertsDir::CA, &Credential::new_ca(lifetime)?)?;
        }
        CertCommand::CreateNode { hosts, cluster_id, node_id, issue } => {
            let ids = cluster_id.zip(node_id);
            let holder = ids.map_or(Peer::UnboundNode, |(cluster, node)| Peer::node(cluster, node));
            create(&directory, CertsDir::NODE, &holder, &hosts, issue)?;
        }
        CertCommand::CreateClient { role, issue } => {
            ensure!(
                (1..64).contains(&role.len())
                    && !role.contains(|c: char| c == '/' || c.is_control()),
                "the role name must have 1 to 63 bytes, and no slash or control character"
            );
            create(&directory, &format!("client.{role}"), &Peer::Client(role), &[], issue)?;
        }
        CertCommand::List => list(&directory)?,
        CertCommand::Serial { file } => {
            let serial = Serial::of(Some(&read_certificates(&file)?));
            let invalid = || format!("{} is not a valid X.509 certificate", file.display());
            writeln!(stdout(), "{}", serial.with_context(invalid)?)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn create(
    ca: &CertsDir,
    name: &str,
    holder: &Peer,
    hosts: &[String],
    issue: IssueArgs,
) -> anyhow::Result<()> {
    let out = issue.out.map_or_else(|| ca.clone(), CertsDir);
    if !issue.overwrite {
        ensure_absent(&out, name, "use --overwrite to replace it")?;
    }
    save(&out, name, &ca.authority()?.issue(holder, hosts, issue.lifetime)?)?;
    if !out.certificate(CertsDir::CA).exists() {
        // The file is rewritten, not copied, because an operator's ca.crt may also hold the key.
        out.save_certificates(CertsDir::CA, &read_certificates(&ca.certificate(CertsDir::CA))?)?;
    }
    Ok(())
}

fn ensure_absent(directory: &CertsDir, name: &str, advice: &str) -> anyhow::Result<()> {
    for path in [directory.certificate(name), directory.key(name)] {
        ensure!(!path.exists(), "{} already exists: {advice}", path.display());
    }
    Ok(())
}

fn save(directory: &CertsDir, name: &str, credential: &Credential) -> anyhow::Result<()> {
    directory.save(name, credential)?;
    let certificate = directory.certificate(name);
    let key = directory.key(name);
    eprintln!("wrote {} and {}", certificate.display(), key.display());
    Ok(())
}

fn list(directory: &CertsDir) -> anyhow::Result<()> {
    let entries = fs::read_dir(&directory.0)
        .with_context(|| format!("cannot read {}", directory.0.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "crt"));
    paths.sort();
    ensure!(!paths.is_empty(), "{} contains no .crt file", directory.0.display());
    for path in paths {
        let name = path.file_name().unwrap_or_default().display();
        for certificate in read_certificates(&path)? {
            let info = CertificateInfo::parse(&certificate).with_context(|| name.to_string())?;
            let holder = match info.is_ca {
                true => format!("CA {:?}", info.subject),
                false => Peer::of(Some(&[certificate])).to_string(),
            };
            let verb = if info.expires < unix_now() { "EXPIRED" } else { "expires" };
            let mut line = format!("{name}: {holder}, {verb} {}", format_time(info.expires));
            if !info.hosts.is_empty() {
                line += &format!(", hosts {}", info.hosts.join(" ").escape_debug());
            }
            writeln!(stdout(), "{line}")?;
        }
    }
    Ok(())
}
