//! PgBouncer in transaction mode: eight pgbench clients share two server connections.

use super::context::Context;
use crate::external::process::{Result, free_port, unprivileged};
use crate::external::servers::Login;

pub(super) fn run(context: &Context) -> Result<()> {
    let pooled = Login { port: free_port()?, ca: None, ..context.login.clone() };
    let Login { port, user, password, database, ca } = &context.login;
    let (listen_port, ssl_mode) = (pooled.port, context.login.ssl_mode());
    let ca = ca.as_ref().map(|ca| ca.display().to_string()).unwrap_or_default();
    let settings = format!(
        "[databases]
        {database} = host=127.0.0.1 port={port}
        [pgbouncer]
        listen_addr = 127.0.0.1
        listen_port = {listen_port}
        unix_socket_dir =
        auth_type = scram-sha-256
        auth_file = users.txt
        pool_mode = transaction
        default_pool_size = 2
        server_tls_sslmode = {ssl_mode}
        server_tls_ca_file = {ca}\n"
    );
    context.write("pgbouncer.ini", &settings)?;
    context.write("users.txt", &format!("\"{user}\" \"{password}\"\n"))?;
    let pgbouncer = context.program("usr/sbin/pgbouncer pgbouncer.ini");
    let mut pgbouncer = context.start(&mut unprivileged(pgbouncer, &context.directory))?;
    pgbouncer.wait_for_port(listen_port)?;

    context.run(pooled.command("pgbench").args(["--initialize", "--quiet"]))?;
    for protocol in ["simple", "extended"] {
        context
            .run(pooled.command("pgbench").args(["-n", "-c", "8", "-t", "25", "-M", protocol]))?;
    }
    // PgBouncer restores each client's settings from the server's ParameterStatus messages.
    for zone in ["Asia/Tokyo", "Europe/Paris"] {
        let shown = context
            .run(pooled.command("psql").env("PGTZ", zone).args(["-XAtc", "SHOW TimeZone"]))?;
        super::context::expect_count(&shown, zone, 1)?;
    }
    context.expect_rows(
        "SELECT count(*), sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts),
            sum(delta) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history",
        "400|t|t",
    )
}
