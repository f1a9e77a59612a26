//! The migration's state, in two tables of the target.
//!
//! Work and the record of that work commit together, so a new attempt needs only to read the state.
//! Each attempt first writes a new owner, which waits for any commit in flight and so settles its
//! outcome. Each later transaction starts by locking the row if it still names that owner. An
//! attempt that was replaced therefore commits nothing more.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use cli_client::pgoutput::Lsn;

use crate::connection::Connection;
use crate::scope::Scope;
use crate::text::{list, literal};

pub(crate) const SCHEMA: &str = "meridian_migrate";

/// The layout of the tables.
const FORMAT: &str = "1";

/// Items hold statements that a superuser will run. Row security keeps out even the members of
/// `pg_write_all_data`.
const TABLES: &str = "CREATE SCHEMA meridian_migrate;
    CREATE TABLE meridian_migrate.state (format int PRIMARY KEY, id text NOT NULL,
        source text NOT NULL, owner text NOT NULL, phase text NOT NULL, step bigint NOT NULL,
        lsn text NOT NULL, has_fallback boolean NOT NULL);
    CREATE TABLE meridian_migrate.item (kind text, name text, value text NOT NULL,
        PRIMARY KEY (kind, name));
    ALTER TABLE meridian_migrate.state ENABLE ROW LEVEL SECURITY;
    ALTER TABLE meridian_migrate.item ENABLE ROW LEVEL SECURITY";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Prepare,
    Schema,
    Copy,
    Constraints,
    Follow,
    /// The source may be read-only, and Meridian has not taken over.
    Pause,
    /// Meridian has taken over. The source still has the slot.
    Cleanup,
    Done,
    /// The source has taken over again. It may still be read-only.
    Reopen,
    SwitchedBack,
    Abandon,
}

const PHASES: [(Phase, &str); 11] = [
    (Phase::Prepare, "prepare"),
    (Phase::Schema, "schema"),
    (Phase::Copy, "copy"),
    (Phase::Constraints, "constraints"),
    (Phase::Follow, "follow"),
    (Phase::Pause, "pause"),
    (Phase::Cleanup, "cleanup"),
    (Phase::Done, "done"),
    (Phase::Reopen, "reopen"),
    (Phase::SwitchedBack, "switched back"),
    (Phase::Abandon, "abandon"),
];

impl Phase {
    pub(crate) fn name(self) -> &'static str {
        PHASES.iter().find(|(phase, _)| *phase == self).expect("every phase is listed").1
    }
}

/// A kind of item, each a map from text to text.
#[derive(Clone, Copy)]
pub(crate) struct Items(&'static str);

/// The position and the number of rows of each table's copy.
pub(crate) const COPIES: Items = Items("copy");
/// The source's earlier replica identity of a table, by its OID.
pub(crate) const IDENTITIES: Items = Items("identity");
/// A hash of each definition in the source.
pub(crate) const DEFINITIONS: Items = Items("definition");
/// The parent's OID and the name of each table that is or was a partition, by its OID.
pub(crate) const PARTITIONS: Items = Items("partition");
/// The statements to run before the copy, after it, and at the cutover.
pub(crate) const EARLY: Items = Items("early");
pub(crate) const LATE: Items = Items("late");
pub(crate) const FINAL: Items = Items("final");
/// The statements that restore each check that is set aside, by its name.
pub(crate) const SET_ASIDE: Items = Items("set aside");
/// The statements that validate those checks.
pub(crate) const VALIDATIONS: Items = Items("validation");
/// The entries of the [`Scope`].
const EXCLUSIONS: Items = Items("exclusion");
/// The column of `--distribute-by`.
const TENANT: Items = Items("tenant");
/// The roles that the migration has created.
pub(crate) const ROLES: Items = Items("role");
/// The statements that revert the memberships, settings and privileges that it has made.
pub(crate) const UNDO: Items = Items("undo");
/// The version of each large object that it has copied.
pub(crate) const LARGE_OBJECTS: Items = Items("large object");

impl Items {
    pub(crate) async fn read(
        self,
        target: &mut Connection,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let sql = format!("SELECT name, value FROM {SCHEMA}.item WHERE kind = '{}'", self.0);
        Ok(target.rows(&sql).await?.into_iter().map(|[name, value]| (name, value)).collect())
    }

    /// Adds or replaces items.
    pub(crate) async fn write(
        self,
        target: &mut Connection,
        items: impl IntoIterator<Item = (String, String)>,
    ) -> anyhow::Result<()> {
        let row = |(name, value): (String, String)| {
            format!("('{}', {}, {})", self.0, literal(&name), literal(&value))
        };
        for rows in items.into_iter().map(row).collect::<Vec<_>>().chunks(200) {
            let sql = format!(
                "INSERT INTO {SCHEMA}.item VALUES {} \
                 ON CONFLICT (kind, name) DO UPDATE SET value = excluded.value",
                list(rows)
            );
            target.run(&sql).await?;
        }
        Ok(())
    }

    pub(crate) async fn remove(self, target: &mut Connection, name: &str) -> anyhow::Result<()> {
        let kind = self.0;
        let name = literal(name);
        let sql = format!("DELETE FROM {SCHEMA}.item WHERE kind = '{kind}' AND name = {name}");
        target.run(&sql).await
    }

    pub(crate) async fn read_list(self, target: &mut Connection) -> anyhow::Result<Vec<String>> {
        Ok(self.read(target).await?.into_values().collect())
    }

    /// Replaces all items by values in order.
    pub(crate) async fn write_list(
        self,
        target: &mut Connection,
        values: Vec<String>,
    ) -> anyhow::Result<()> {
        self.replace(target, (0..).map(|at: u32| format!("{at:09}")).zip(values)).await
    }

    /// Replaces all items.
    pub(crate) async fn replace(
        self,
        target: &mut Connection,
        items: impl IntoIterator<Item = (String, String)>,
    ) -> anyhow::Result<()> {
        target.run(&format!("DELETE FROM {SCHEMA}.item WHERE kind = '{}'", self.0)).await?;
        self.write(target, items).await
    }
}

/// Returns the position and the number of rows of each finished copy, by the table's OID.
pub(crate) async fn copies(target: &mut Connection) -> anyhow::Result<BTreeMap<u32, (Lsn, u64)>> {
    let parse = |(oid, value): (String, String)| {
        let (position, rows) = value.split_once(' ').context("invalid record of a copy")?;
        Ok((oid.parse()?, (position.parse()?, rows.parse()?)))
    };
    COPIES.read(target).await?.into_iter().map(parse).collect()
}

#[derive(Clone)]
pub(crate) struct State {
    id: String,
    /// The source's system identifier and the OID of its database.
    pub source: String,
    /// The attempt that may write.
    owner: String,
    pub phase: Phase,
    /// How many of the phase's statements have run.
    pub step: usize,
    /// The target has all transactions that committed before this position, and no later one,
    /// except in tables whose copy is newer.
    pub position: Lsn,
    pub has_fallback: bool,
    pub scope: Scope,
    /// The column by which the target is distributed.
    pub tenant: Option<String>,
}

fn token() -> String {
    format!("{:016x}", fastrand::u64(..))
}

impl State {
    /// Returns the name of the migration's slots, publications, subscription and role.
    pub(crate) fn name(&self) -> String {
        format!("meridian_migrate_{}", self.id)
    }

    /// Returns a name for this attempt, which starts with the migration's.
    pub(crate) fn attempt(&self) -> String {
        format!("{}/{}", self.name(), self.owner)
    }

    async fn exists(target: &mut Connection) -> anyhow::Result<bool> {
        target.has_relation(&format!("{SCHEMA}.state")).await
    }

    pub(crate) async fn create(
        target: &mut Connection,
        source: &str,
        scope: Scope,
        tenant: Option<String>,
    ) -> anyhow::Result<()> {
        let row = format!("{FORMAT}, '{}', {}, '', 'prepare', 0, '0/0'", token(), literal(source));
        let sql = format!("BEGIN; {TABLES}; INSERT INTO {SCHEMA}.state VALUES ({row}, false)");
        target.run(&sql).await?;
        EXCLUSIONS.write_list(target, scope.0.into_iter().collect()).await?;
        TENANT.write_list(target, Vec::from_iter(tenant)).await?;
        target.run("COMMIT").await
    }

    pub(crate) async fn read(target: &mut Connection) -> anyhow::Result<Option<State>> {
        if !State::exists(target).await? {
            return Ok(None);
        }
        let format = target.value(&format!("SELECT format FROM {SCHEMA}.state")).await?;
        ensure!(format == FORMAT, "a later release of Meridian started this migration: use that");
        let sql =
            format!("SELECT id, source, owner, phase, step, lsn, has_fallback FROM {SCHEMA}.state");
        let [id, source, owner, phase, step, position, has_fallback] = target.row(&sql).await?;
        let phase = PHASES.iter().find(|(_, name)| *name == phase).context("unknown phase")?.0;
        ensure!(id.bytes().all(|byte| byte.is_ascii_hexdigit()), "invalid migration ID");
        let step = step.parse()?;
        let position = position.parse()?;
        let has_fallback = has_fallback == "t";
        let scope = Scope(EXCLUSIONS.read_list(target).await?.into_iter().collect());
        let tenant = TENANT.read_list(target).await?.pop();
        Ok(Some(State { id, source, owner, phase, step, position, has_fallback, scope, tenant }))
    }

    /// Becomes the owner, and returns the state that all earlier attempts have left.
    pub(crate) async fn claim(target: &mut Connection) -> anyhow::Result<Option<State>> {
        if !State::exists(target).await? {
            return Ok(None);
        }
        let owner = token();
        target.run(&format!("UPDATE {SCHEMA}.state SET owner = '{owner}'")).await?;
        Ok(State::read(target).await?.map(|state| State { owner, ..state }))
    }

    /// Starts a transaction, unless another attempt has taken over.
    pub(crate) async fn begin(&self, target: &mut Connection) -> anyhow::Result<()> {
        self.begin_with(target, &format!("UPDATE {SCHEMA}.state SET owner = owner"), "").await
    }

    /// Like [`State::begin`], for a transaction that does not store the state. Several can be open.
    pub(crate) async fn begin_beside_others(&self, target: &mut Connection) -> anyhow::Result<()> {
        self.begin_with(target, &format!("SELECT 1 FROM {SCHEMA}.state"), " FOR SHARE").await
    }

    async fn begin_with(
        &self,
        target: &mut Connection,
        head: &str,
        tail: &str,
    ) -> anyhow::Result<()> {
        let sql = format!(
            "BEGIN ISOLATION LEVEL SERIALIZABLE; SET CONSTRAINTS ALL DEFERRED; \
             {head} WHERE format = {FORMAT} AND owner = '{}'{tail}",
            self.owner
        );
        ensure!(target.count(&sql).await? == 1, "another command has taken over the migration");
        Ok(())
    }

    /// Stores this state and commits.
    pub(crate) async fn commit(&self, target: &mut Connection) -> anyhow::Result<()> {
        let State { phase, step, position, has_fallback, .. } = self;
        let sql = format!(
            "UPDATE {SCHEMA}.state SET phase = '{}', step = {step}, lsn = '{position}', \
             has_fallback = {has_fallback} WHERE format = {FORMAT}; COMMIT",
            phase.name()
        );
        target.run(&sql).await
    }

    pub(crate) async fn enter(
        &mut self,
        target: &mut Connection,
        phase: Phase,
    ) -> anyhow::Result<()> {
        self.begin(target).await?;
        self.phase = phase;
        self.step = 0;
        self.commit(target).await
    }
}
