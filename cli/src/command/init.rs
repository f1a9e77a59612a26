//! `meridian init`.

use std::process::ExitCode;

use anyhow::Context;
use node::pki::Connector;
use node::setup::set_isolation;
use tokio::runtime::Runtime;

use super::{credentials, isolation_line};
use crate::args::Init;

/// Initialises a cluster through one of its waiting nodes.
pub(crate) fn run(runtime: &Runtime, init: Init) -> anyhow::Result<ExitCode> {
    let tls = credentials::for_operator(&init.operator)?;
    let membership = runtime.block_on(async {
        let address = init.rpc_addr.parse()?;
        anyhow::Ok(node::setup::init(address, tls.as_ref()).await?)
    })?;
    eprintln!("cluster {:016x} created", membership.cluster_id);
    for (id, member) in &membership.members {
        eprintln!("  {id} at {}", member.address);
    }
    if let Some(level) = init.isolation.default_isolation {
        // Every member is asked, so that all of them apply the level before this command returns.
        let members = tls.as_ref().map(Connector::for_members);
        for address in membership.addresses().into_values() {
            runtime.block_on(set_isolation(address, level, members.as_ref())).with_context(|| {
                format!("check SHOW CLUSTER SETTING default_transaction_isolation, which should be '{level}'")
            })?;
        }
    }
    eprintln!("{}", isolation_line(init.isolation.default_isolation.unwrap_or("serializable")));
    Ok(ExitCode::SUCCESS)
}
