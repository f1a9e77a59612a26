//! The consumers that only read a stream: `pg_recvlogical` and `pg-logical-replication`.

use std::fs;

use super::source::{Source, expect, script};
use crate::external::install;
use crate::external::process::{Result, run};

/// Reads two transactions, each through another node, so the second read depends on the first's
/// confirmation.
pub(super) fn recvlogical(source: &Source) -> Result<String> {
    let call = |node: usize, arguments: &[&str]| {
        let login = &source.logins[node];
        let mut command = login.command("pg_recvlogical");
        command.args(["--dbname", &login.database, "--slot", "recvlogical", "--no-loop"]);
        run(command.args(arguments), &source.log("recvlogical"))
    };
    call(0, &["--create-slot"])?;
    let steps = [
        ("INSERT INTO accounts VALUES (101, 5)", "INSERT: id[integer]:101 amount[integer]:5"),
        ("DELETE FROM accounts WHERE id = 101", "DELETE: id[integer]:101"),
    ];
    for (node, (statement, change)) in (1..).zip(steps) {
        source.sql(statement)?;
        let end = source.sql("SELECT pg_current_wal_lsn()")?;
        let options = ["--start", "--file=-", "--option=include-xids=0", "--endpos", &end];
        let expected = format!("BEGIN\ntable public.accounts: {change}\nCOMMIT");
        expect(statement, &call(node, &options)?, &expected)?;
    }
    call(0, &["--drop-slot"])?;
    Ok("two transactions through two nodes".to_owned())
}

pub(super) fn node(source: &Source) -> Result<String> {
    let packages = ["pg-logical-replication@2.5.0", "pg@8.16.3"];
    let modules = install::npm("pg-logical-replication", &packages)?.join("node_modules");
    std::os::unix::fs::symlink(modules, source.directory.join("node_modules"))?;
    fs::copy(script("consume.mjs"), source.directory.join("consume.mjs"))?;
    let mut node = source.logins[0].command("node");
    run(node.current_dir(&source.directory).arg("consume.mjs"), &source.log("node"))?;
    Ok("two transactions on two connections".to_owned())
}
