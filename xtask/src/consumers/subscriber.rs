//! A PostgreSQL server that subscribes to the source.

use std::path::PathBuf;

use super::source::{Source, TOTAL, eventually, expect};
use crate::external::install;
use crate::external::process::{Result, run};
use crate::external::servers::{Server, conda_postgres};

const DEBIAN_BIN: &str = "usr/lib/postgresql/15/bin";

/// Records the total at the end of every applied transaction that changes an account.
const WATCH: &str = "
    CREATE SCHEMA watch;
    CREATE TABLE watch.totals (xid xid8 PRIMARY KEY, total bigint);
    CREATE FUNCTION watch.record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO watch.totals SELECT pg_current_xact_id(), sum(amount) FROM public.accounts
        ON CONFLICT DO NOTHING;
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER watch AFTER INSERT OR UPDATE OR DELETE ON accounts
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION watch.record();
    ALTER TABLE accounts ENABLE ALWAYS TRIGGER watch";

const TABLES: &str = "SELECT format('%I.%I', schemaname, tablename) FROM pg_publication_tables";

pub(super) struct Subscriber {
    server: Server,
    /// The name of the subscription and of its slot.
    pub(super) slot: String,
}

fn binaries(version: u32) -> Result<PathBuf> {
    let installed = PathBuf::from("/").join(DEBIAN_BIN);
    match version {
        15 if installed.join("postgres").exists() => Ok(installed),
        15 => Ok(install::debian("postgresql-15", "15.*", &[])?.join(DEBIAN_BIN)),
        _ => conda_postgres(),
    }
}

impl Subscriber {
    /// Starts PostgreSQL 15 or 18, copies the schema with `pg_dump`, and subscribes.
    pub(super) fn start(source: &Source, version: u32) -> Result<Subscriber> {
        let (first, name) = (&source.logins[0], format!("postgres{version}"));
        let server = Server::postgres_of(&binaries(version)?, &source.directory.join(&name), &[])?;
        let (schema, log) = (source.directory.join("schema.sql"), source.log(&name));
        let dump = ["--schema-only", "--no-owner", "--no-privileges", "--no-publications", "-f"];
        run(first.command("pg_dump").args(dump).arg(&schema), &log)?;
        let restore = ["-Xq", "-v", "ON_ERROR_STOP=1", "-f"];
        run(server.root.command("psql").args(restore).arg(&schema), &log)?;
        server.root.sql(WATCH)?;
        let ports: Vec<String> = source.logins.iter().map(|it| it.port.to_string()).collect();
        let (hosts, ports) = (vec!["127.0.0.1"; ports.len()].join(","), ports.join(","));
        let (slot, user, password) =
            (format!("{}_{version}", first.user), &first.user, &first.password);
        server.root.sql(&format!(
            "CREATE SUBSCRIPTION {slot} CONNECTION 'host={hosts} port={ports} dbname={user} \
             user={user} password={password} sslmode=require' PUBLICATION everything"
        ))?;
        Ok(Subscriber { server, slot })
    }

    /// Waits until every table has been copied and has caught up.
    pub(super) fn await_copies(&self) -> Result<()> {
        let behind = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'";
        eventually(|| expect("tables being copied", &self.server.root.sql(behind)?, "0"))
    }

    /// Waits for equal tables, checks every recorded total, and drops the subscription.
    pub(super) fn finish(self, source: &Source) -> Result<String> {
        let (root, tables) = (&self.server.root, source.sql(TABLES)?);
        for table in tables.lines() {
            let digest = format!(
                "SELECT count(*), sum(('x' || left(md5(t::text), 15))::bit(60)::bigint) FROM {table} t"
            );
            eventually(|| expect(table, &root.sql(&digest)?, &source.sql(&digest)?))?;
        }
        let totals = root.sql("SELECT DISTINCT total FROM watch.totals")?;
        expect("the subscriber's totals", &totals, &TOTAL.to_string())?;
        let commits = root.sql("SELECT count(*) FROM watch.totals")?;
        root.sql(&format!("DROP SUBSCRIPTION {}", self.slot))?;
        Ok(format!("{} equal tables and one total in {commits} commits", tables.lines().count()))
    }
}
