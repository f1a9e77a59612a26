//! TPC-B for tenants whose partitions are colocated, under full load.

use anyhow::Context;
use fastrand::Rng;

use crate::connection::{Connection, Server};

const TENANTS: u32 = 12;
const CLIENTS_PER_TENANT: u32 = 2;
/// The tables that a transaction updates, and each tenant's rows in them.
const BALANCES: [(&str, u32); 3] = [("accounts", 2_000), ("tellers", 100), ("branches", 10)];

/// A session, and its tenant. Without one, it serves all.
pub(crate) struct Client(pub Connection, pub Option<u32>);

pub(crate) async fn load(db: &mut Connection) -> anyhow::Result<()> {
    for (name, rows) in BALANCES.into_iter().chain([("history", 0)]) {
        let key = if rows > 0 { ", PRIMARY KEY (tenant, id)" } else { "" };
        let table = format!("tenant_{name}");
        let partitioning = "PARTITION BY LIST (tenant) WITH (colocate = 'tenants')";
        db.query(&format!(
            "CREATE TABLE {table} (tenant int, id int, balance int{key}) {partitioning}"
        ))
        .await?;
        for tenant in 0..TENANTS {
            db.query(&format!(
                "CREATE TABLE {table}_{tenant} PARTITION OF {table} FOR VALUES IN ({tenant})"
            ))
            .await?;
            db.query(&format!(
                "INSERT INTO {table} SELECT {tenant}, n, 0 FROM generate_series(1, {rows}) n"
            ))
            .await?;
        }
        db.query(&format!("ANALYZE {table}")).await?;
    }
    Ok(())
}

/// Connects clients to all nodes. Placement leaves a lease with its local clients, so these go first.
pub(crate) async fn anywhere(server: &Server) -> anyhow::Result<Vec<Client>> {
    let mut clients = Vec::new();
    for number in 0..TENANTS * CLIENTS_PER_TENANT {
        clients.push(Client(server.connect_client(number).await?, None));
    }
    Ok(clients)
}

/// Connects each tenant's clients to its leaseholder. The server lists the nodes in the order of IDs.
pub(crate) async fn at_leaseholders(server: &Server) -> anyhow::Result<Vec<Client>> {
    let mut db = server.connect().await?;
    let mut clients = Vec::new();
    for tenant in 0..TENANTS {
        let query = format!(
            "SELECT node FROM meridian_table_ranges('tenant_accounts_{tenant}') r (part, node)"
        );
        let node: u32 = db.value(&query, &[]).await.context("cannot find a leaseholder")?;
        for _ in 0..CLIENTS_PER_TENANT {
            clients.push(Client(server.connect_client(node - 1).await?, Some(tenant)));
        }
    }
    Ok(clients)
}

pub(crate) async fn transaction(
    db: &mut Connection,
    rng: &mut Rng,
    own: Option<u32>,
) -> anyhow::Result<()> {
    let tenant = own.unwrap_or_else(|| rng.u32(..TENANTS));
    let delta = rng.i32(-5_000..=5_000);
    db.execute("BEGIN", &[]).await?;
    for (name, rows) in BALANCES {
        let update = format!(
            "UPDATE tenant_{name} SET balance = balance + $3 WHERE tenant = $1 AND id = $2 RETURNING balance"
        );
        db.value::<i64>(&update, &[&tenant, &rng.u32(1..=rows), &delta]).await?;
    }
    db.execute("INSERT INTO tenant_history VALUES ($1, 0, $2)", &[&tenant, &delta]).await?;
    db.execute("COMMIT", &[]).await.map(drop)
}
