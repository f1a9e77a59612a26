//! Tiny ranges and concurrent writes, for testing scan pushdown and the column cache.
//!
//! The concurrent writes change no value, so the reference needs none. They add intents and newer
//! versions, and invalidate cached chunks. The compared writes are what exposes a stale chunk.

use kv::env::Rng;

use super::Run;
use super::grammar::Table;
use super::session::{Response, Session};
use crate::rng::SeedRng;

/// A third session that writes to the tested session's tables.
pub(super) struct Churn {
    session: Session,
    rng: SeedRng,
}

impl Churn {
    /// Connects, and makes only the tested session push its scans down.
    pub(super) async fn connect(
        run: &Run,
        ours: &Session,
        theirs: &Session,
    ) -> anyhow::Result<Churn> {
        ours.must("SET scan_pushdown = always").await?;
        if run.theirs.is_none() {
            theirs.must("SET scan_pushdown = off").await?;
        }
        let session = Session::connect(&run.ours).await?;
        Ok(Churn { session, rng: SeedRng::stream(run.seed, "churn", 0) })
    }

    /// Splits each table of a new schema into ranges of a few rows.
    pub(super) async fn prepare(&self, schema: &str) -> anyhow::Result<()> {
        self.session.must(&format!("SET search_path = {schema}")).await?;
        let tables = format!(
            "SELECT relname FROM pg_class WHERE relkind = 'r' AND relnamespace = '{schema}'::regnamespace"
        );
        for name in self.session.rows(&tables).await?.concat() {
            let (low, high) = (self.rng.between(1, 11), self.rng.between(12, 23));
            self.session
                .must(&format!("ALTER TABLE {name} SPLIT AT VALUES ({low}), ({high})"))
                .await?;
        }
        Ok(())
    }

    /// False if a concurrent write may rightly change the query's result. SKIP LOCKED omits the
    /// writer's rows, and the server cannot retry a query string with PREPARE after a conflict.
    pub(super) fn may_overlap(query: &str, is_prepared: bool) -> bool {
        !is_prepared && !query.contains("SKIP LOCKED")
    }

    /// Rewrites a few rows across the ranges of one table. Returns an unexpected failure.
    pub(super) async fn write(&self, tables: &[Table]) -> Option<String> {
        let (table, part) = (&self.rng.pick(tables).name, self.rng.below(5));
        let text = format!("UPDATE {table} SET c1 = c1 WHERE id % 5 = {part}");
        match self.session.submit(&text).await {
            Response::Rows(_) => None,
            // The compared query may lock the rows.
            Response::Refused(state, _) if state.starts_with("40") || state == "57014" => None,
            Response::Refused(_, why) | Response::Nothing(why) => Some(format!("{text}: {why}")),
        }
    }
}

#[test]
fn writes_overlap_reads_that_wait_for_locks_but_not_those_that_skip_them() {
    assert!(Churn::may_overlap("SELECT id FROM t FOR UPDATE", false));
    assert!(!Churn::may_overlap("SELECT id FROM t FOR NO KEY UPDATE SKIP LOCKED", false));
}
