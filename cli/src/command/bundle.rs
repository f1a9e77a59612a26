//! `meridian debug bundle`: writes the redacted diagnostics of all nodes to an archive.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use node::rpc::Address;
use node::setup::diagnostics;
use tokio::runtime::Runtime;

use super::credentials;
use crate::args::Bundle;

/// Asks each node in turn, through the one at `--rpc-addr`. Others may be unreachable.
pub(super) fn run(runtime: &Runtime, args: &Bundle) -> anyhow::Result<ExitCode> {
    let now = chrono::Utc::now();
    let default = || format!("meridian-bundle-{}.tar.gz", now.format("%Y%m%d-%H%M%S")).into();
    let path = args.file.clone().unwrap_or_else(default);
    ensure!(!path.exists(), "{} already exists", path.display());
    let cannot_write = || format!("cannot write {}", path.display());
    let file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))
        .with_context(cannot_write)?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let mut add = |name: &str, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(now.timestamp().unsigned_abs());
        archive
            .append_data(&mut header, format!("bundle/{name}"), text.as_bytes())
            .with_context(cannot_write)
    };

    let (address, tls): (Address, _) =
        (args.rpc_addr.parse()?, credentials::for_operator(&args.operator)?);
    let ask = |node| runtime.block_on(diagnostics(address, node, tls.as_ref()));
    let mut summary = format!("Collected at {now} through {address}.\n");
    let mut collected = 0;
    for node in ask(None)?.nodes {
        let line = match ask(Some(node)) {
            Ok(reply) => {
                for file in &reply.files {
                    add(&format!("n{node}/{}", file.name), &file.text)?;
                }
                collected += 1;
                format!("n{node}: collected\n")
            }
            Err(error) => format!("n{node}: missing ({})\n", error.message),
        };
        eprint!("{line}");
        summary.push_str(&line);
    }
    ensure!(collected > 0, "no node answered");
    add("summary.txt", &summary)?;
    let file = archive.into_inner().and_then(GzEncoder::finish).with_context(cannot_write)?;
    file.persist_noclobber(&path).with_context(cannot_write)?;
    writeln!(std::io::stdout(), "{}", path.display())?;
    Ok(ExitCode::SUCCESS)
}
