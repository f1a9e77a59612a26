//! Checks that local reads are never stale.
//!
//! One client raises a counter, which clients in all regions read. A read must not return less than
//! a write that was acknowledged before it began. A counter's rows must all be equal.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use anyhow::Result;
use tokio::task::JoinHandle;

use super::clients::{Attempt, Clients};
use crate::sim::wan::{REGIONS, nodes_in};
use crate::sql_client::{Link, MinIsolation};

pub(super) const CREATION: [&str; 6] = [
    "CREATE TABLE rate (id INT PRIMARY KEY, v BIGINT) LOCALITY GLOBAL",
    "INSERT INTO rate VALUES (1, 0), (2, 0)",
    "CREATE TABLE meter (id INT PRIMARY KEY, v BIGINT) LOCALITY REGIONAL IN eu",
    "INSERT INTO meter VALUES (1, 0), (2, 0)",
    "CREATE SCHEMA marks",
    "CREATE VIEW marks.m0 AS SELECT 1",
];

const NEWEST_MARK: &str = "SELECT max(substr(relname, 2)::bigint) FROM pg_class
    WHERE relnamespace = 'marks'::regnamespace";

/// Where a counter is stored, and how it is read.
#[derive(Clone, Copy, Debug)]
enum Kind {
    ReferenceTable,
    /// A regional table, in READ ONLY blocks.
    ReadOnlyBlock,
    /// The names of views.
    Catalog,
}

impl Kind {
    /// The pauses of the writer and of each reader, in milliseconds.
    fn pauses(self) -> (Range<u64>, Range<u64>) {
        match self {
            Kind::ReferenceTable => (1_000..5_000, 50..400),
            Kind::ReadOnlyBlock => (200..1_500, 200..1_500),
            Kind::Catalog => (4_000..10_000, 1_000..4_000),
        }
    }
}

/// A counter, as its clients know it.
pub(super) struct Counter {
    kind: Kind,
    attempted: Cell<i64>,
    acknowledged: Cell<i64>,
}

impl Counter {
    pub(super) fn all() -> [Rc<Counter>; 3] {
        [Kind::ReferenceTable, Kind::ReadOnlyBlock, Kind::Catalog].map(|kind| {
            Rc::new(Counter { kind, attempted: Cell::new(0), acknowledged: Cell::new(0) })
        })
    }

    /// Starts the writer, and a reader that stays on each node even while that is cut off.
    pub(super) fn start(self: &Rc<Self>, clients: &Clients) -> Vec<JoinHandle<()>> {
        let (kind, nodes) = (self.kind, clients.cluster.ids());
        let (writes, reads) = kind.pauses();
        let writer = format!("{kind:?} writer");
        let mut tasks = vec![clients.repeat(&writer, nodes.clone(), writes, self, Counter::raise)];
        for node in nodes {
            let reader = format!("{kind:?} reader");
            tasks.push(clients.repeat(&reader, vec![node], reads.clone(), self, Counter::read));
        }
        tasks
    }

    /// Requires a write on the healed cluster, and then a read in every region.
    pub(super) async fn finish(&self, clients: &Clients) -> Result<()> {
        let name = format!("the last use of {:?}", self.kind);
        let nodes = REGIONS.map(|region| nodes_in(region)[0]);
        clients.complete(&name, nodes[0], self, Counter::raise).await?;
        for node in nodes {
            clients.complete(&name, node, self, Counter::read).await?;
        }
        Ok(())
    }

    fn raise<'a>(&'a self, link: &'a mut Link) -> Attempt<'a> {
        Box::pin(async move {
            let next = self.attempted.get() + 1;
            self.attempted.set(next);
            // An abandoned write may still commit, and must not lower the counter.
            let text = match self.kind {
                Kind::ReferenceTable => format!("UPDATE rate SET v = greatest(v, {next})"),
                Kind::ReadOnlyBlock => format!("UPDATE meter SET v = greatest(v, {next})"),
                Kind::Catalog => format!("CREATE VIEW marks.m{next} AS SELECT 1"),
            };
            link.run(&text, &[]).await?;
            self.acknowledged.set(next);
            Ok(())
        })
    }

    fn read<'a>(&'a self, link: &'a mut Link) -> Attempt<'a> {
        Box::pin(async move {
            let floor = self.acknowledged.get();
            let (queries, rows): (&[&str], usize) = match (self.kind, link.roll(3)) {
                (Kind::ReferenceTable, 0) => (&["SELECT v FROM rate"], 2),
                (Kind::ReferenceTable, 1) => (&["SELECT v FROM rate WHERE id = 2"], 1),
                (Kind::ReferenceTable, _) => {
                    link.begin_at(MinIsolation::RepeatableRead).await?;
                    (&["SELECT v FROM rate WHERE id = 1", "SELECT v FROM rate WHERE id = 2"], 2)
                }
                (Kind::ReadOnlyBlock, _) => {
                    link.begin_read_only().await?;
                    (&["SELECT v FROM meter WHERE id = 1", "SELECT v FROM meter WHERE id > 1"], 2)
                }
                (Kind::Catalog, _) => (&[NEWEST_MARK], 1),
            };
            let mut seen = Vec::new();
            for query in queries {
                seen.extend(link.run(query, &[]).await?.rows.concat());
            }
            if seen.iter().any(|value| *value < Some(floor)) {
                link.report_violation(format!("stale read of {seen:?} after a write of {floor}"));
            } else if seen.len() != rows || seen.iter().any(|value| *value != seen[0]) {
                link.report_violation(format!("{queries:?} gave {seen:?}"));
            }
            Ok(())
        })
    }
}
