//! Tests that spilling changes neither rows nor their order, and releases its files.

use std::io;

use sql_plan::node::JoinMethod;
use sql_plan::{JoinKind, Node, Plan, node};
use sql_rows::Row;
use sql_values::error::{SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Memory;
use sql_values::temp::{InMemory, RawFile, TempSpace, TempStorage};

use super::support::{Session, begin, call, plan, slot};
use super::texts::planned;

/// The OID of `int4lt`.
const LESS: u32 = 66;

fn session(temp: &TempSpace, node_bytes: usize, work_mem: usize) -> Session {
    let memory = Memory::with_temp(node_bytes, temp.clone()).statement(work_mem);
    Session { memory, ..Session::default() }
}

async fn rows(session: &Session, plan: &Plan) -> SqlResult<Vec<Row>> {
    Ok(session.run(&mut begin(), plan).await?.0)
}

/// Runs a plan in memory and within the given limits, and returns the rows, which must be the same.
async fn check(plan: &Plan, node_bytes: usize, work_mem: usize, what: &str) -> Vec<Row> {
    let expected = rows(&Session::default(), plan).await.unwrap();
    let temp = TempSpace::in_memory();
    let session = session(&temp, node_bytes, work_mem);
    let found = rows(&session, plan).await.unwrap_or_else(|error| panic!("{what}: {error}"));
    assert!(!found.is_empty() && found == expected, "{what}: wrong rows");
    assert!(session.memory.spilled_bytes() > 0, "{what}: nothing spilled");
    assert_eq!(temp.used(), 0, "{what}");
    found
}

/// Returns a query for each operator that spills, over `count` rows of about `width` bytes.
fn queries(count: u64, width: u32) -> [String; 13] {
    let t = format!(
        "(SELECT g, nullif(g * 7919 % ({count} * 3 / 4), 5) AS k, \
         (g * 7919 % ({count} * 3 / 4))::text || repeat('x', {width}) AS s \
         FROM generate_series(1, {count}) g OFFSET 0)"
    );
    [
        format!("SELECT g FROM {t} t ORDER BY k % 7 DESC, s"),
        format!("SELECT g FROM {t} t ORDER BY s LIMIT {count} / 3"),
        format!("SELECT DISTINCT ON (s) g FROM {t} t"),
        format!("SELECT min(k), sum(g * 0.5), array_agg(g) FROM {t} t GROUP BY s"),
        format!("SELECT k, count(*) FILTER (WHERE g > 9) FROM {t} t GROUP BY ROLLUP (k, s)"),
        format!("SELECT count(DISTINCT s), sum(DISTINCT k) FROM {t} t GROUP BY g % 3"),
        format!("SELECT string_agg(g::text, ',' ORDER BY s) FROM {t} t GROUP BY g % 3"),
        format!("SELECT s FROM {t} t EXCEPT SELECT s FROM {t} t WHERE g % 3 = 0"),
        format!("SELECT s FROM {t} t INTERSECT ALL SELECT s FROM {t} t WHERE g % 9 > 0"),
        format!("SELECT a.g, b.g FROM {t} a FULL JOIN {t} b ON a.s = b.s AND a.g < b.g"),
        format!("SELECT length(lag(s, 1500) OVER ()), sum(k) OVER (ROWS 3 PRECEDING) FROM {t} t"),
        format!("WITH w AS {t} SELECT max(s) FROM w UNION ALL SELECT min(s) FROM w"),
        format!(
            "WITH RECURSIVE r (n, s) AS (SELECT 0, s FROM {t} t UNION ALL \
             SELECT n + 1, s FROM r WHERE n < 2) SELECT count(*), max(s) FROM r"
        ),
    ]
}

#[tokio::test(start_paused = true)]
async fn spilling_keeps_rows_and_order() {
    for text in queries(3_000, 400) {
        check(&planned(&text).unwrap(), 64 << 20, 0, &text).await;
    }
}

#[tokio::test(start_paused = true)]
async fn operators_spill_before_the_node_runs_out_of_memory() {
    for text in queries(24_000, 500) {
        check(&planned(&text).unwrap(), 16 << 20, 1 << 30, &text).await;
    }
}

#[tokio::test(start_paused = true)]
async fn joins_of_every_kind_spill_with_skewed_keys_and_without_keys() {
    let input = |text: &str| planned(text).unwrap().root.clone();
    // Key 0 has several blocks of rows. Only some of them satisfy the condition.
    let large =
        input("SELECT nullif(g * (g % 5 = 0)::int, 10), g % 2000 FROM generate_series(1, 3000) g");
    let small =
        input("VALUES (0, 1990), (25, 1), (NULL, 1), (0, 3), (7, 7), (0, 5000), (15, 99), (0, -1)");
    use JoinKind::{Anti, Full, Inner, Left, Semi};
    for kind in [Inner, Left, Full, Semi, Anti] {
        for (has_key, has_condition) in [(true, true), (true, false), (false, true)] {
            for (left, right) in [(&small, &large), (&large, &small)] {
                // Without a key, every row of the large input has a match.
                if !has_key && kind == Anti && left == &large {
                    continue;
                }
                let equal = has_key.then(|| (slot(0), slot(0))).into_iter().collect();
                let condition = has_condition.then(|| call(LESS, slot(1), slot(3)));
                let join = node::Join::new(
                    kind,
                    left.clone().into(),
                    right.clone().into(),
                    equal,
                    condition,
                );
                let what = format!("{kind:?}, key {has_key}, condition {has_condition}");
                let builds_left = left == &large;
                let method =
                    if builds_left { JoinMethod::BuildLeft } else { JoinMethod::BuildRight };
                let builds_large = plan(Node::Join(node::Join { method, ..join.clone() }));
                let found = check(&builds_large, 64 << 20, 0, &what).await;
                if builds_left {
                    let expected =
                        rows(&Session::default(), &plan(Node::Join(join))).await.unwrap();
                    let [found, expected] = [found, expected].map(|mut rows| {
                        rows.sort_by_cached_key(|row| {
                            row.iter().map(|v| v.as_i64()).collect::<Vec<_>>()
                        });
                        rows
                    });
                    assert!(found == expected, "{what}: the build side changes the rows");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_quota_and_interrupts_end_a_statement_and_release_its_files() {
    for text in queries(1 << 40, 100) {
        let cases = [
            (256 << 10, 10_000_000, SqlState::CONFIGURATION_LIMIT_EXCEEDED),
            (1 << 30, 20_000, SqlState::PROGRAM_LIMIT_EXCEEDED),
        ];
        for (quota, work, state) in cases {
            let (temp, interrupt) = (TempSpace::new(InMemory, quota), Interrupt::bounded(work));
            let session = Session { interrupt, ..session(&temp, 1 << 30, 0) };
            let error = rows(&session, &planned(&text).unwrap()).await.unwrap_err();
            assert_eq!((error.state, temp.used()), (state, 0), "{text}");
        }
    }
}

/// Fails every write with the given error, or silently loses it.
#[derive(Clone, Copy)]
struct Faulty(Option<io::ErrorKind>);

impl TempStorage for Faulty {
    fn create(&self) -> io::Result<Box<dyn RawFile>> {
        Ok(Box::new(*self))
    }
}

impl RawFile for Faulty {
    fn append(&mut self, _: &[u8]) -> io::Result<()> {
        self.0.map_or(Ok(()), |kind| Err(kind.into()))
    }

    fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn disk_faults_fail_the_statement() {
    for (fault, state) in [
        (Some(io::ErrorKind::StorageFull), SqlState::DISK_FULL),
        (Some(io::ErrorKind::Other), SqlState::IO_ERROR),
        (None, SqlState::DATA_CORRUPTED),
    ] {
        for text in queries(40, 1) {
            let temp = TempSpace::new(Faulty(fault), 1 << 30);
            let result = rows(&session(&temp, 1 << 30, 0), &planned(&text).unwrap()).await;
            // A top-N sort of one batch discards rows instead of spilling.
            if !text.contains("LIMIT") {
                assert_eq!((result.unwrap_err().state, temp.used()), (state, 0), "{text}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn percentiles_of_more_rows_than_fit_in_memory() {
    let text = "SELECT (percentile_disc(ARRAY[0, NULL, 0.5, 1]) WITHIN GROUP \
        (ORDER BY lpad(nullif(g, 7)::text, 5) || repeat(' ', 1000)))[3]::int, \
        percentile_cont(0.25) WITHIN GROUP (ORDER BY nullif(g, 7) DESC) \
        FROM generate_series(1, 20001) g";
    let session = session(&TempSpace::in_memory(), 16 << 20, 1 << 20);
    let found = rows(&session, &planned(text).unwrap()).await.unwrap();
    assert_eq!(found[0][0].as_i64(), Some(10_001));
    assert_eq!(found[0][1].as_f64(), Some(15_001.25));
}

#[tokio::test(start_paused = true)]
async fn sets_spill_and_an_array_uses_the_memory_of_the_whole_node() {
    let texts = "SELECT g::text || repeat('x', 1000) FROM generate_series(1, 20000) g";
    for text in [
        format!("SELECT 'a' IN ({texts})"),
        format!("WITH RECURSIVE r AS ({texts} UNION SELECT * FROM r) SELECT count(*) FROM r"),
    ] {
        let (plan, temp) = (planned(&text).unwrap(), TempSpace::in_memory());
        assert_eq!(rows(&session(&temp, 16 << 20, 64 << 10), &plan).await.unwrap().len(), 1);
    }
    let plan = planned(&format!("SELECT cardinality(ARRAY({texts}))")).unwrap();
    let temp = TempSpace::in_memory();
    assert_eq!(rows(&session(&temp, 64 << 20, 64 << 10), &plan).await.unwrap().len(), 1);
    let error = rows(&session(&temp, 16 << 20, 64 << 10), &plan).await.unwrap_err();
    assert_eq!(error.state, SqlState::OUT_OF_MEMORY);
}

#[tokio::test(start_paused = true)]
async fn a_spilled_join_stores_only_the_columns_that_its_consumer_reads() {
    let t = "(SELECT g, g % 20 || repeat('x', 1000) AS s FROM generate_series(1, 400) g OFFSET 0)";
    for outputs in ["sum(a.g - b.g)", "b.g - a.g"] {
        let plan = planned(&format!("SELECT {outputs} FROM {t} a JOIN {t} b USING (s)")).unwrap();
        // The keys of the 8,000 joined rows would take 16 MB.
        let session = session(&TempSpace::new(InMemory, 4 << 20), 64 << 20, 64 << 10);
        let expected = rows(&Session::default(), &plan).await.unwrap();
        assert!(rows(&session, &plan).await.unwrap() == expected, "{outputs}");
        assert!(session.memory.spilled_bytes() > 0);
    }
}
