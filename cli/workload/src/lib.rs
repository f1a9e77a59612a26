//! `meridian workload`: benchmarks for any server that speaks PostgreSQL's protocol.
//!
//! Each workload keeps its tables in a schema of its own. Transaction mixes run in `throughput`,
//! and query suites in `suite`.
//!
//! The modules are listed in reading order.

#![expect(clippy::disallowed_methods, reason = "a client: it has tasks and a clock of its own")]

// Its `eprint` and `eprintln` replace the standard macros throughout this crate.
#[macro_use]
extern crate cli_client;

mod options;
mod processes;
mod random;

mod connection;
mod query;

mod bulk;
mod kv;
mod oltp;
mod search;
mod split;
mod stream;
mod tenants;
mod tpcc;
mod tpch;
mod vector;
mod web;
mod ycsb;

mod suite;
mod throughput;

mod scale;

use std::io::Write;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, ensure};
use tokio::runtime::Runtime;

use connection::{Connection, Server};
pub use options::Workload;
use options::{Action, Init, Kind, Run, Variant};

/// Runs the command. Fails if a statement or a check fails, or if two servers' answers differ.
pub fn run(runtime: &Runtime, workload: Workload) -> anyhow::Result<ExitCode> {
    match workload.action {
        Action::Init(init) => {
            for server in Server::list(&init.target, "") {
                runtime.block_on(load(&server, &init)).context(server.label)?;
            }
        }
        Action::Run(run) => runtime.block_on(measure(&run))?,
        Action::Stream(options) => runtime.block_on(Box::pin(stream::run(&options)))?,
        Action::Scale(options) => runtime.block_on(Box::pin(scale::run(&options)))?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn load(server: &Server, init: &Init) -> anyhow::Result<()> {
    let kind = init.target.workload;
    let scale = init.scale;
    let start = Instant::now();
    let schema = kind.schema();
    let mut db = server.connect().await?;
    if init.drop {
        db.query(&format!("DROP SCHEMA IF EXISTS {schema} CASCADE")).await?;
    }
    let found = db.execute("SELECT 1 FROM pg_namespace WHERE nspname = $1", &[&schema]).await?;
    ensure!(found.is_empty(), "schema {schema} exists: pass --drop to replace it");
    db.query(&format!("CREATE SCHEMA {schema}")).await?;
    match kind {
        Kind::Kv => kv::load(&mut db, scale).await?,
        Kind::Ycsb => ycsb::load(&mut db, scale).await?,
        Kind::Tpcc => tpcc::load(&mut db, scale).await?,
        Kind::Tpch => tpch::load(&mut db, scale).await?,
        Kind::Orm => db.script(&query::sized(include_str!("orm_schema.sql"), scale)).await?,
        Kind::Large => db.script(&query::sized(include_str!("large_schema.sql"), scale)).await?,
        Kind::Oltp => db.script(&query::sized(include_str!("oltp_schema.sql"), scale)).await?,
        Kind::Web => db.script(&query::sized(include_str!("web_schema.sql"), scale)).await?,
        Kind::Shapes => db.script(&query::sized(include_str!("shapes_schema.sql"), scale)).await?,
        Kind::Patterns => {
            db.script(&query::sized(include_str!("patterns_schema.sql"), scale)).await?
        }
        Kind::Bulk => db.script(&query::sized(bulk::SCHEMA, scale)).await?,
        Kind::Tenants => tenants::load(&mut db, scale).await?,
        Kind::Search => search::load(&mut db, scale).await?,
        Kind::Vector => vector::load(&mut db, scale).await?,
        Kind::Catalog => {
            let columns = "id serial PRIMARY KEY, name text NOT NULL UNIQUE, at timestamptz";
            for number in 0..options::scaled(10_000, scale) {
                db.query(&format!("CREATE TABLE t{number} ({columns})")).await?;
            }
        }
    }
    let splits =
        init.split > 1 && db.value::<String>("SELECT version()", &[]).await?.contains("Meridian");
    let tables = "SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = $1";
    for table in db.execute(tables, &[&schema]).await?.into_iter().flatten().flatten() {
        if splits {
            split::table(&mut db, &table, init.split).await?;
        }
        db.query(&format!("VACUUM ANALYZE {table}")).await?;
    }
    if splits && kind == Kind::Web {
        for [index, table, column] in web::INDEXES {
            split::divide(&mut db, ["INDEX", index], table, column, init.split).await?;
        }
    }
    // Written last, so that `run` refuses a partial load.
    db.query(&format!("CREATE TABLE loaded AS SELECT {scale}::float8 AS scale")).await?;
    eprintln!("{}: loaded {schema} in {:.1?}", server.label, start.elapsed());
    Ok(())
}

async fn loaded_scale(mut db: Connection) -> anyhow::Result<f64> {
    let scale = db.value("SELECT scale FROM loaded", &[]).await;
    scale.context("the workload is not loaded: run `meridian workload init` first")
}

async fn measure(run: &Run) -> anyhow::Result<()> {
    let servers = Server::list(&run.target, &run.settings());
    let mut scales = Vec::new();
    for server in &servers {
        scales.push(loaded_scale(server.connect().await?).await.context(server.label)?);
    }
    let scale = scales[0];
    ensure!(scales.iter().all(|other| *other == scale), "the servers' scales differ: {scales:?}");
    let queries = match run.target.workload {
        Kind::Kv | Kind::Ycsb | Kind::Tpcc | Kind::Oltp | Kind::Vector => None,
        Kind::Web | Kind::Tenants => None,
        Kind::Tpch => Some(tpch::queries(scale)),
        Kind::Orm => Some(query::parse(include_str!("orm_queries.sql"), scale)),
        Kind::Large => Some(query::parse(include_str!("large_queries.sql"), scale)),
        Kind::Shapes => Some(query::parse(include_str!("shapes_queries.sql"), scale)),
        Kind::Catalog => Some(query::parse(include_str!("catalog_queries.sql"), scale)),
        Kind::Patterns => Some(query::parse(include_str!("patterns_queries.sql"), scale)),
        Kind::Bulk => Some(bulk::queries(scale)),
        Kind::Search => Some(search::queries(scale, run.seed)),
    };
    ensure!(
        run.churn.is_none() || run.target.workload == Kind::Oltp,
        "--churn needs the workload oltp"
    );
    ensure!(
        run.request.is_none() || run.target.workload == Kind::Web,
        "--request needs the workload web"
    );
    ensure!(
        run.action.is_none() && run.variant == Variant::Plain
            || run.target.workload == Kind::Tenants,
        "--action and --variant need the workload tenants"
    );
    ensure!(run.beside.is_none() || queries.is_none(), "--beside does not apply to a query suite");
    ensure!(run.rate.is_none() || queries.is_none(), "--rate does not apply to a query suite");
    let (text, mut json, failures) = match queries {
        Some(queries) => {
            let report = suite::run(&servers, queries, run).await?;
            (report.to_string(), report.to_json(), report.failures())
        }
        None => {
            let report = throughput::run(&servers, scale, run).await?;
            (report.to_string(), report.to_json(), 0)
        }
    };
    json["workload"] = run.target.workload.name().into();
    json["scale"] = scale.into();
    write!(std::io::stdout(), "{}", if run.json { format!("{json}\n") } else { text })?;
    ensure!(failures == 0, "queries that failed or gave different answers: {failures}");
    Ok(())
}
