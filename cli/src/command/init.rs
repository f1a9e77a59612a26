//! `meridian init`.

use std::process::ExitCode;

use tokio::runtime::Runtime;

use super::credentials;
use crate::args::Init;

/// Initialises a cluster through one of its waiting nodes.
pub(crate) fn run(runtime: &Runtime, init: Init) -> anyhow::Result<ExitCode> {
    let tls = credentials::for_operator(&init.operator)?;
    let membership = runtime.block_on(async {
        let address = init.rpc_addr.parse()?;
        anyhow::Ok(node::real::setup::init(address, tls.as_ref()).await?)
    })?;
    eprintln!("cluster {:016x} created", membership.cluster_id);
    for (id, member) in &membership.members {
        eprintln!("  {id} at {}", member.address);
    }
    Ok(ExitCode::SUCCESS)
}
