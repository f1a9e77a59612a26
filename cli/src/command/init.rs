//! `meridian init`.

use std::process::ExitCode;

use tokio::runtime::Runtime;

use super::insist_on_insecure;
use crate::args::Init;

/// Initialises a cluster through one of its waiting nodes.
pub(crate) fn run(runtime: &Runtime, init: Init) -> anyhow::Result<ExitCode> {
    insist_on_insecure(init.insecure)?;
    let membership = runtime.block_on(async {
        let address = init.rpc_addr.parse()?;
        anyhow::Ok(node::real::setup::init(address, None).await?)
    })?;
    eprintln!("cluster {:016x} created", membership.cluster_id);
    for (id, member) in &membership.members {
        eprintln!("  {id} at {}", member.address);
    }
    Ok(ExitCode::SUCCESS)
}
