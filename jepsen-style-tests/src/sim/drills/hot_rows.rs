//! The drill of hot rows: statements meet a commit that is proposed, and is then lost.
//!
//! The leaseholder is cut off from its followers, so the *predecessor*, which adds 100 to several
//! rows, stays in its log uncommitted. A gateway without replicas then runs one probe on each row.
//! If the predecessor turns out to be lost, no probe's answer and no row may show its value.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::future::{FutureExt, join_all};
use kv::api::{Access, ProposalCallbacks, ProposalOutcome, Ranges, WriteBatch};
use kv::engine::Engine;
use kv::ids::NodeId;
use kv::keys::{self, Space, successor};
use kv::range::bootstrap::META_RANGE;
use kv::range::command::{CommandKind, Split};
use kv::range::descriptor::RangeDescriptor;
use node::node::Node;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::{FIRST_INDEX, TableId};
use sql::row::index_prefix;
use tokio::sync::Barrier;
use tokio::time::{sleep, timeout};
use txn::db::TxnOptions;

use super::fixture::{Fixture, RIGHT, key};
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES};
use crate::sim::wire_client::WireClient;
use crate::sql_client::Servers;

const GATEWAY: NodeId = ALL[NODES.len()];
/// What the predecessor adds to each row. All rows begin at zero.
const ADDED: i64 = 100;
/// The rows of a round have this many IDs to themselves.
const ROUND_IDS: usize = 100;
/// Between the starts of two probes.
const STAGGER: Duration = Duration::from_millis(10);
/// The probes get this long, which is less than the lease outlasts its followers.
const CUT_OFF: Duration = Duration::from_millis(700);
/// Exceeds a lease and an election.
const FAILOVER: Duration = Duration::from_secs(8);
/// Exceeds the longest heartbeat interval, after which an open transaction has a record.
const FIRST_HEARTBEAT: Duration = Duration::from_millis(2_200);
/// How long a probe keeps its transaction open for the others. Exceeds a failover.
const MAX_IDLE: Duration = Duration::from_secs(30);
/// Exceeds a statement's operation timeouts and retries.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// What happens to the predecessor.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fate {
    /// The followers come back, and it commits.
    Delayed,
    /// The leaseholder loses power.
    PowerLoss,
    /// The followers elect a leader, which overwrites it.
    LeaseChange,
    /// A split precedes it in the log, and makes it fail.
    Split,
}

/// The split is last, because it divides the table.
pub(super) const FATES: [Fate; 4] =
    [Fate::Delayed, Fate::PowerLoss, Fate::LeaseChange, Fate::Split];

/// A session's statements. `$row` is its row, `$last` a row that only the predecessor writes, and
/// `$apart` a row that the predecessor does not write.
struct Probe {
    before: &'static [&'static str],
    /// While the predecessor is in the leaseholder's log alone.
    during: &'static [&'static str],
    after: &'static [&'static str],
    /// What its UPDATE adds to its row.
    adds: i64,
    /// Part of an answer that only the predecessor's value explains.
    reveals: Option<&'static str>,
}

const INCREMENT: &str = "UPDATE hot SET n = n + 1 WHERE id = $row";
const BLOCK: Probe = Probe { before: &["BEGIN"], during: &[], after: &[], adds: 1, reveals: None };
const ALONE: Probe = Probe { before: &[], ..BLOCK };

const PROBES: [Probe; 15] = [
    // The observer checks this snapshot, which lies between the predecessor and its dependents.
    Probe {
        during: &["BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT n FROM hot WHERE id = $apart"],
        after: &["SELECT min(n) FROM hot WHERE id BETWEEN $row AND $last", "COMMIT"],
        ..ALONE
    },
    Probe { during: &[INCREMENT, "COMMIT"], ..BLOCK },
    // With its record, this transaction outlives the lease.
    Probe {
        before: &["BEGIN", "SELECT FROM hot WHERE id = $apart FOR UPDATE"],
        during: &[INCREMENT],
        after: &["COMMIT"],
        ..BLOCK
    },
    Probe {
        during: &[INCREMENT, "SELECT n FROM hot WHERE id = $row", "COMMIT"],
        reveals: Some("101"),
        ..BLOCK
    },
    Probe {
        during: &[INCREMENT, "SELECT n FROM hot WHERE id >= $row ORDER BY id LIMIT 1", "COMMIT"],
        reveals: Some("101"),
        ..BLOCK
    },
    Probe {
        during: &["UPDATE hot SET n = n + 1 WHERE id = $row RETURNING n", "COMMIT"],
        reveals: Some("101"),
        ..BLOCK
    },
    // The constraint fails only with the predecessor.
    Probe {
        during: &["UPDATE hot SET n = n + 950 WHERE id = $row", "COMMIT"],
        adds: 950,
        reveals: Some("23514"),
        ..BLOCK
    },
    // It fails only without.
    Probe {
        during: &["UPDATE hot SET n = n - 50 WHERE id = $row", "COMMIT"],
        adds: -50,
        reveals: Some("UPDATE 1"),
        ..BLOCK
    },
    Probe {
        during: &["UPDATE hot SET n = n + 1 WHERE id = $row AND n = 100", "COMMIT"],
        reveals: Some("UPDATE 1"),
        ..BLOCK
    },
    Probe {
        during: &["UPDATE hot SET n = n + 1 WHERE id = $row AND n = 0", "COMMIT"],
        reveals: Some("UPDATE 0"),
        ..BLOCK
    },
    // Forwarded statements.
    Probe { during: &[INCREMENT], ..ALONE },
    Probe {
        during: &["UPDATE hot SET n = n + 1 WHERE id = $row RETURNING n"],
        reveals: Some("101"),
        ..ALONE
    },
    Probe {
        during: &["UPDATE hot SET n = n + 1 WHERE id = $row AND n = 0"],
        reveals: Some("UPDATE 0"),
        ..ALONE
    },
    // The observer checks that neither a refresh nor a plain read misses the predecessor.
    Probe {
        before: &["BEGIN ISOLATION LEVEL SERIALIZABLE", "SELECT n FROM hot WHERE id = $last"],
        during: &[INCREMENT, "COMMIT"],
        ..BLOCK
    },
    Probe { during: &["SELECT n FROM hot WHERE id = $row"], reveals: Some("100"), ..ALONE },
];

/// A session, with the answers that it has received.
struct Session {
    client: WireClient,
    /// The values of `$row`, `$last` and `$apart`.
    ids: [usize; 3],
    answers: Vec<String>,
    has_failed: bool,
}

impl Session {
    async fn open(fixture: &Fixture, ids: [usize; 3]) -> Result<Session> {
        let client = WireClient::open(&fixture.cluster, GATEWAY).await;
        let client = client.context("the gateway refuses a session")?;
        Ok(Session { client, ids, answers: Vec::new(), has_failed: false })
    }

    /// Runs statements until one fails.
    async fn run(&mut self, statements: &[&str]) -> Result<()> {
        for statement in statements {
            if self.has_failed {
                break;
            }
            let names = ["$row", "$last", "$apart"].into_iter().zip(self.ids);
            let text = names.fold((*statement).to_owned(), |text, (name, id)| {
                text.replace(name, &id.to_string())
            });
            let answer = timeout(MAX_WAIT, self.client.query(&text)).await;
            let answer = answer.with_context(|| format!("{text} hangs"))??;
            self.has_failed = answer.error.is_some();
            self.answers.push(match answer.error {
                Some((state, _)) => state,
                None => format!("{:?} {:?}", answer.rows, answer.done),
            });
        }
        Ok(())
    }

    /// Repeats a statement until it succeeds, and returns the integers in its rows.
    async fn insist(&mut self, text: &str) -> Result<Vec<i64>> {
        let attempts = async {
            loop {
                let answer = self.client.query(text).await?;
                if answer.error.is_none() {
                    let values = answer.rows.into_iter().flatten().flatten();
                    return values.map(|value| Ok(value.parse()?)).collect::<Result<Vec<i64>>>();
                }
                sleep(CUT_OFF).await;
            }
        };
        timeout(MAX_WAIT, attempts).await.with_context(|| format!("{text} keeps failing"))?
    }
}

/// Returns the key of the table's last row.
fn last_key(fixture: &Fixture, prefix: &[u8]) -> Result<Bytes> {
    let span = keys::engine_span(Space::Data, prefix, &[prefix, &[0xff]].concat());
    let last = |node| {
        let snapshot = fixture.cluster.engine(node)?.snapshot();
        let (stored, _) = snapshot.scan_reverse(span.clone()).next()?.ok()?;
        Some(keys::decode_engine_key(&stored)?.0)
    };
    NODES.into_iter().filter_map(last).max().context("the table has no rows")
}

/// Returns the command that splits a range at `key`. The leaseholder could not get the new range's
/// ID once it is cut off.
async fn split_command(fixture: &Fixture, old: &RangeDescriptor, key: Bytes) -> Option<Split> {
    let allocate = |node: Node| async move {
        node.store().propose_command(META_RANGE, CommandKind::AllocateIds(1)).await
    };
    let ids = join_all(NODES.map(|node| fixture.start(node, allocate))).await;
    let range_id = ids.into_iter().flatten().flatten().next().filter(|_| old.start < key)?;
    let generation = old.generation + 1;
    let left = RangeDescriptor { end: key.clone(), generation, ..old.clone() };
    Some(Split { left, right: RangeDescriptor { range_id, start: key, generation, ..old.clone() } })
}

/// Ends the leaseholder's isolation in the way that `fate` requires.
async fn decide(fixture: &Fixture, holder: NodeId, fate: Fate) {
    sleep(CUT_OFF).await;
    if fate == Fate::PowerLoss {
        fixture.cluster.crash(holder).await;
    }
    if matches!(fate, Fate::PowerLoss | Fate::LeaseChange) {
        sleep(FAILOVER).await;
    }
    fixture.cluster.network.heal_all();
    fixture.cluster.restart(holder);
}

/// Checks a probe's answers, and the value of its row without the predecessor's share.
fn judge(probe: &Probe, session: &Session, is_lost: bool, own_share: i64) -> Result<()> {
    let Session { answers, has_failed, .. } = session;
    let has = |part| answers.iter().any(|answer| answer.contains(part));
    ensure!(
        !(is_lost && probe.reveals.is_some_and(has)),
        "TXN-PROVISIONAL-1: {:?} revealed a lost value: {answers:?}",
        probe.during
    );
    let is_explained = match has_failed {
        true => [0, probe.adds].contains(&own_share),
        false => own_share == if has("UPDATE 1") { probe.adds } else { 0 },
    };
    ensure!(
        is_explained,
        "SERVER-PROVISIONAL-4: {:?} added {own_share} to its row: {answers:?}",
        probe.during
    );
    Ok(())
}

async fn round(fixture: &Fixture, prefix: &[u8], apart: usize, fate: Fate) -> Result<()> {
    let (first, last) = (apart + 1, apart + 1 + PROBES.len());
    let mut predecessor = Session::open(fixture, [first, last, apart]).await?;
    let rows = format!("SELECT id, 0 FROM generate_series({apart}, {last}) id");
    predecessor.insist(&format!("INSERT INTO hot {rows} ON CONFLICT DO NOTHING")).await?;
    let mut sessions = Vec::new();
    for (row, probe) in (first..).zip(&PROBES) {
        let mut session = Session::open(fixture, [row, last, apart]).await?;
        let level = if fixture.rng.percent(50) { "serializable" } else { "read committed" };
        session.insist(&format!("SET default_transaction_isolation = '{level}'")).await?;
        session.run(probe.before).await?;
        sessions.push(session);
    }
    sleep(FIRST_HEARTBEAT).await;
    let last_key = last_key(fixture, prefix)?;
    let (range, holder) = fixture.observer.locate(&last_key).context("the table has no lease")?;
    let split = match fate {
        Fate::Split => split_command(fixture, &range, last_key).await,
        _ => None,
    };
    let add = format!("UPDATE hot SET n = n + {ADDED} WHERE id BETWEEN $row AND $last");
    predecessor.run(&["BEGIN", &add]).await?;
    fixture.others(holder).into_iter().for_each(|follower| fixture.cut(holder, follower));
    if let Some(split) = split {
        let (id, split) = (range.id(), CommandKind::Split(split));
        fixture.start(holder, |node| async move { node.store().propose_command(id, split).await });
        sleep(STAGGER).await;
    }
    let evaluated = fixture.observer.trap(&[Path::OnePhaseEvaluated], &[holder]);
    let probing = async {
        // In seeds with small buffers the predecessor has intents, and the probes wait for those.
        let _ = timeout(CUT_OFF / 4, evaluated).await;
        let all = &Barrier::new(PROBES.len() + 1);
        let probes =
            sessions.iter_mut().zip(&PROBES).zip(1..).map(|((session, probe), at)| async move {
                sleep(STAGGER * at).await;
                let probed = session.run(probe.during).await;
                // A predecessor that is sent again waits for the locks of this transaction, and
                // another probe may wait for that predecessor.
                let _ = timeout(MAX_IDLE, all.wait()).await;
                probed.and(session.run(probe.after).await)
            });
        let decided = decide(fixture, holder, fate).then(|()| all.wait());
        tokio::join!(join_all(probes), decided).0.into_iter().collect::<Result<()>>()
    };
    let (committed, probed) = tokio::join!(predecessor.run(&["COMMIT"]), probing);
    probed.and(committed)?;
    fixture.recover().await.map_err(|problem| anyhow!(problem))?;
    let read = format!("SELECT n FROM hot WHERE id BETWEEN {first} AND {last} ORDER BY id");
    let mut values = Session::open(fixture, [0; 3]).await?.insist(&read).await?;
    let added =
        values.pop().filter(|_| values.len() == PROBES.len()).context("rows are missing")?;
    let is_acknowledged = !predecessor.has_failed;
    ensure!(added == ADDED || added == 0 && !is_acknowledged, "the predecessor added {added}");
    if added == 0 {
        fixture.observer.reach(holder, Path::PredecessorLost);
    }
    let mut probes = PROBES.iter().zip(&sessions).zip(values);
    probes.try_for_each(|((probe, session), n)| judge(probe, session, added == 0, n - added))
}

/// The callbacks of a batch whose predecessors were appended in this term.
struct DependsOn(u64);

impl ProposalCallbacks for DependsOn {
    fn required_term(&self) -> Option<u64> {
        Some(self.0)
    }
    fn certain(&mut self) {}
    fn settled(self: Box<Self>, _: ProposalOutcome) {}
}

/// Proposes a dependent of an earlier term. A leaseholder would have to lose and regain leadership
/// between an evaluation and its proposal, which no fault can aim at.
async fn propose_outdated(fixture: &Fixture) -> Result<()> {
    let (range, holder) = fixture.range(RIGHT);
    let (node, _) = fixture.cluster.node(holder).context("the leaseholder is down")?;
    let unused = key(RIGHT, "unused");
    let end = successor(&unused);
    let access = Access::write((&unused, &end), node.env().clock.now());
    let Ok(eval) = node.store().begin(range.id(), &access) else { return Ok(()) };
    let (mut batch, ts) = (WriteBatch::default(), eval.min_write_ts());
    batch.delete(Space::Lock, unused, Bytes::new());
    let earlier = DependsOn(fixture.observer.term(range.id()) - 1);
    if let Ok(Ok(())) =
        timeout(FAILOVER, node.store().propose(eval, batch, ts, Box::new(earlier))).await
    {
        bail!("CERTAIN-2: {} applied a dependent of an earlier term", range.id());
    }
    Ok(())
}

/// Writes a key without reading it, while its last version is provisional. That version must reach
/// the history. The probes cannot show its loss, because each commit checks the version that it read.
pub(super) async fn overwrite(fixture: &Fixture) -> Result<()> {
    let (holder, row) = (fixture.range(RIGHT).1, || key(RIGHT, "overwritten"));
    let write = |value: &'static str| {
        fixture.start(holder, |node| async move {
            let mut txn = node.db().begin(TxnOptions::default());
            txn.put(row(), value.into())?;
            txn.commit().await
        })
    };
    fixture.others(holder).into_iter().for_each(|follower| fixture.cut(holder, follower));
    let first = write("first");
    sleep(STAGGER).await;
    let second = write("second");
    sleep(STAGGER).await;
    fixture.cluster.network.heal_all();
    let (Ok(Ok(ts)), _) = tokio::join!(first, second) else { return Ok(()) };
    let read = fixture.start(holder, |node| async move {
        node.db().begin(TxnOptions { as_of: Some(ts), ..TxnOptions::default() }).get(row()).await
    });
    let found = read.await??;
    ensure!(
        found == Some("first".into()),
        "SERVER-PROVISIONAL-3: a read at a commit's timestamp returned {found:?}"
    );
    Ok(())
}

pub(super) async fn run(fixture: &Fixture, fates: &[Fate]) -> Result<()> {
    propose_outdated(fixture).await?;
    let mut session = Session::open(fixture, [0; 3]).await?;
    let columns = "id int PRIMARY KEY, n int CHECK (n BETWEEN 0 AND 1000)";
    session.insist(&format!("CREATE TABLE IF NOT EXISTS hot ({columns})")).await?;
    let oid = session.insist("SELECT 'hot'::regclass::oid::bigint").await?.pop();
    let table = TableId(oid.context("the table has no ID")?.try_into()?);
    let prefix = index_prefix(DatabaseId::FIRST.place(table), FIRST_INDEX);
    for (number, fate) in fates.iter().enumerate() {
        fixture.cluster.note(&|| format!("hot rows: {fate:?}"));
        Box::pin(round(fixture, &prefix, number * ROUND_IDS, *fate)).await?;
    }
    Ok(())
}
