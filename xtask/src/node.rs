//! `cargo xtask node`: gives shell scripts the launcher.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use launch::{Node, Role};

use crate::external::process::Result;

const USAGE: &str =
    "usage: cargo xtask node BINARY STORE SQL_ADDR RPC_ADDR single|first|JOIN_ADDRS [FLAG...]";

/// Replaces this process with a node without TLS, so that the caller can signal it and wait for it.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let [binary, store, sql, rpc, join, flags @ ..] = args else { return Err(USAGE.into()) };
    let role = match join.as_str() {
        "single" => Role::Single,
        "first" => Role::Member(&[]),
        _ => Role::Member(std::slice::from_ref(join)),
    };
    let node = Node::new(Command::new(binary), role, Path::new(store)).at(sql, rpc);
    let error = node.flags(["--insecure"]).flags(flags).command.exec();
    Err(format!("cannot start {binary}: {error}").into())
}
