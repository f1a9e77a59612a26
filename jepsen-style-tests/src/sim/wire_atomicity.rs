//! Checks atomicity in the wire protocol. A *parcel* is a set of rows sent as a pipeline ending in
//! Sync, as COPY data, or as a multi-transaction query. Some fail on purpose, and some clients
//! disconnect midway. Pipelines send notifications; a *word* is a notification without rows.
//!
//! - WIRE-ATOMICITY-1. An acknowledged parcel is fully visible on every node. A failed or abandoned
//!   one is absent. An indeterminate one is all or nothing.
//! - WIRE-ATOMICITY-2. An error skips the rest of a pipeline.
//! - WIRE-ATOMICITY-3. The tally row, which each pipeline increments, equals the number present:
//!   none ran twice.
//! - WIRE-ATOMICITY-4. A query returns each row once and in the requested order, even when streamed
//!   in batches.
//! - WIRE-ATOMICITY-5. Listeners are notified only of committed parcels and words, once each and in
//!   the same order. They miss none acknowledged between their LISTEN and the start of one that
//!   they received.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use kv::env::Rng;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::cluster::{Cluster, MAX_OFFSET};
use super::settings::NODES;
use super::wire_client::{Responses, WireClient};
use crate::activity::spawn_client;
use crate::rng::SeedRng;
use crate::sql_client::{Servers, tolerates};
use crate::worker::OP_TIMEOUT;

const CLIENTS: u64 = 3;
const LISTENERS: u64 = 2;
/// Longest pause between two parcels.
const THINK: Duration = Duration::from_millis(400);
/// Longest that a listener stays at a node; most stay for a moment.
const STAY: Duration = Duration::from_secs(20);
const MOMENT: Duration = Duration::from_secs(2);
const MOMENTS_PERCENT: u64 = 70;
/// Time limit for the final check after healing.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// The first number of a COPY's rows: those of pipelines are below.
const COPIED: u64 = 100;
/// Most rows of a COPY.
const MAX_COPY: u64 = 40;

/// Creates the tables.
pub(super) const CREATION: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS parcel (id BIGINT, part INT, PRIMARY KEY (id, part))",
    "CREATE TABLE IF NOT EXISTS tally (id INT PRIMARY KEY, n BIGINT NOT NULL)",
    "INSERT INTO tally VALUES (1, 0) ON CONFLICT DO NOTHING",
];
/// Counts each parcel's rows.
const ALL: &str = "SELECT id, count(*) FROM parcel GROUP BY id";
/// Returns rows only if the tally is wrong (WIRE-ATOMICITY-3).
const MISCOUNTED: &str = "SELECT n, (SELECT count(*) FROM parcel WHERE part = 1) FROM tally \
                          WHERE n <> (SELECT count(*) FROM parcel WHERE part = 1)";
/// A query whose result exceeds the result buffer.
const LARGE_QUERY: &str =
    "SELECT id, part, repeat('-', 300) FROM parcel ORDER BY id, part LIMIT 200";
/// Streams rows before reading the last table. Other clients write both tables meanwhile.
const MORE: &str = "SELECT 0, k, repeat('-', 3000) FROM register \
                    UNION ALL SELECT 1, 0, CASE WHEN pg_sleep(0.1) IS NULL THEN '' ELSE '-' END \
                    UNION ALL SELECT 2, k, '' FROM list";
/// Streams a row and later locks it. Unlike a read-only query, this fails if the row has changed.
const LOCKING: &str = "SELECT 0, g, repeat('-', 3000) FROM tally, generate_series(1, 10) g \
                       UNION ALL SELECT 1, 0, CASE WHEN pg_sleep(0.3) IS NULL THEN '' ELSE '-' END \
                       UNION ALL SELECT 2, id, '' FROM (SELECT id FROM tally FOR UPDATE) locked";

/// How a parcel is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Pipeline,
    /// A pipeline with a failing statement.
    Broken,
    /// A pipeline whose client disconnects before Sync.
    Left,
    Copy,
    /// The client aborts the COPY.
    CopyFailed,
    /// The client disconnects before CopyDone.
    CopyLeft,
    /// `BEGIN; …; COMMIT; BEGIN; …; COMMIT`.
    Text,
    /// Only a notification. Its gateway contacts no other node first, so its clock may lag.
    Word,
}

/// A parcel's recorded outcome.
#[derive(Clone, Debug)]
struct Parcel {
    kind: Kind,
    start: Duration,
    /// When all of it was acknowledged.
    done: Option<Duration>,
    /// The possible row counts. For a word, two entries mark an indeterminate outcome.
    rows: Vec<u64>,
}

impl Parcel {
    /// Returns true for a word that may have been delivered.
    fn is_word(&self) -> bool {
        self.kind == Kind::Word && (self.done.is_some() || self.rows.len() > 1)
    }
}

/// The notifications that a listener received.
#[derive(Clone, Debug)]
struct Notifications {
    /// When its LISTEN was acknowledged.
    since: Duration,
    parcels: Vec<u64>,
}

#[derive(Debug, Default)]
struct Ledger {
    parcels: BTreeMap<u64, Parcel>,
    received: Vec<Notifications>,
}

/// The parcel workload.
#[derive(Clone)]
pub(crate) struct Parcels {
    cluster: Rc<Cluster>,
    start: Instant,
    book: Rc<RefCell<Ledger>>,
}

/// The outcome that a client observed, usually the possible row counts.
enum End {
    Rows(Vec<u64>),
    /// A bare notification was acknowledged.
    Notified,
    /// An unexpected error.
    Odd(String),
}

impl Parcels {
    /// Creates the workload.
    pub(crate) fn new(cluster: &Rc<Cluster>) -> Self {
        Parcels { cluster: cluster.clone(), start: Instant::now(), book: Rc::default() }
    }

    /// Starts the clients.
    pub(crate) fn start(&self, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
        let rng = |number| SeedRng::stream(seed, "parcels", number);
        let clients = (0..CLIENTS)
            .map(|number| spawn_client("parcels", self.clone().work(rng(number), number, end)));
        let listeners = (0..LISTENERS).map(|number| {
            let first = (CLIENTS + number) * 1_000_000;
            spawn_client("parcels", self.clone().listen(rng(100 + number), first, end))
        });
        clients.chain(listeners).collect()
    }

    async fn work(self, rng: SeedRng, number: u64, end: Instant) {
        let mut id = number * 1_000_000;
        let mut kept = None;
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            let at = *rng.pick(&NODES);
            let client = match kept.take().filter(|_| rng.percent(80)) {
                Some(client) => Some(client),
                None => self.open(at).await,
            };
            let Some(mut client) = client else { continue };
            if rng.percent(10) {
                let text = *rng.pick(&[LARGE_QUERY, MORE, LOCKING]);
                let look =
                    tokio::time::timeout(OP_TIMEOUT, self.read_much(&mut client, text)).await;
                kept = look.is_ok_and(|is_usable| is_usable).then_some(client);
                continue;
            }
            id += 1;
            kept = self.send(client, &rng, id).await;
            if rng.percent(60) {
                self.inspect_rows(id, *rng.pick(&NODES)).await;
            }
        }
    }

    async fn open(&self, at: kv::ids::NodeId) -> Option<WireClient> {
        tokio::time::timeout(OP_TIMEOUT, WireClient::open(&self.cluster, at)).await.ok()?
    }

    /// Sends a parcel of any kind.
    async fn send(&self, client: WireClient, rng: &SeedRng, id: u64) -> Option<WireClient> {
        let kind = match rng.below(14) {
            0..4 => Kind::Pipeline,
            4 => Kind::Broken,
            5 | 6 => Kind::Left,
            7 | 8 => Kind::Copy,
            9 => Kind::CopyFailed,
            10 => Kind::CopyLeft,
            _ => Kind::Text,
        };
        self.deliver(client, rng, (id, kind)).await
    }

    /// Sends a parcel and records the outcome. Returns the connection if it is still usable.
    async fn deliver(
        &self,
        mut client: WireClient,
        rng: &SeedRng,
        (id, kind): (u64, Kind),
    ) -> Option<WireClient> {
        let start = self.start.elapsed();
        // The possible row counts, set once the parcel may have committed.
        let mut in_doubt = None;
        let sending = async {
            match kind {
                Kind::Pipeline | Kind::Broken | Kind::Left => {
                    pipeline(&mut client, rng, (id, kind), &mut in_doubt).await
                }
                Kind::Copy | Kind::CopyFailed | Kind::CopyLeft => {
                    copy(&mut client, rng, (id, kind), &mut in_doubt).await
                }
                Kind::Text => blocks(&mut client, id, &mut in_doubt).await,
                Kind::Word => word(&mut client, id, &mut in_doubt).await,
            }
        };
        let sent = tokio::time::timeout(OP_TIMEOUT, sending).await;
        let is_notified = matches!(sent, Ok(Ok(End::Notified)));
        let is_usable = matches!(sent, Ok(Ok(_))) && ![Kind::Left, Kind::CopyLeft].contains(&kind);
        let rows = match sent {
            Ok(Ok(End::Rows(rows))) => rows,
            Ok(Ok(End::Notified)) => vec![0],
            Ok(Ok(End::Odd(what))) => {
                self.cluster.report_violation(format!("parcel {id}, {kind:?}: {what}"));
                vec![0]
            }
            // The connection is lost, or nothing comes from it.
            Ok(Err(_)) | Err(_) => in_doubt.unwrap_or(vec![0]),
        };
        self.cluster.note(&|| format!("parcel {id} {kind:?}: {rows:?} rows"));
        // A `Text` parcel is complete only with its second transaction.
        let least = if kind == Kind::Text { 2 } else { 1 };
        let is_done = is_notified || rows.len() == 1 && rows[0] >= least;
        let done = is_done.then(|| self.start.elapsed());
        self.book.borrow_mut().parcels.insert(id, Parcel { kind, start, done, rows });
        is_usable.then_some(client)
    }

    /// Checks that a later read matches the recorded outcome (WIRE-ATOMICITY-1).
    async fn inspect_rows(&self, id: u64, at: kv::ids::NodeId) {
        let Some(mut client) = self.open(at).await else { return };
        let count = format!("SELECT count(*) FROM parcel WHERE id = {id}");
        let found = tokio::time::timeout(OP_TIMEOUT, client.query(&count)).await;
        let Ok(Ok(Responses { rows, .. })) = found else { return };
        if let Some(found) = rows.first().and_then(|row| number(row, 0)) {
            self.judge_rows(id, found);
        }
    }

    fn judge_rows(&self, id: u64, found: u64) {
        let book = self.book.borrow();
        let known = book.parcels.get(&id);
        if known.is_none_or(|parcel| !parcel.rows.contains(&found)) {
            self.cluster.report_violation(format!("parcel {id} has {found} rows: {known:?}"));
        }
    }

    /// Reads many rows at once (WIRE-ATOMICITY-4). False: the connection is lost.
    async fn read_much(&self, client: &mut WireClient, text: &str) -> bool {
        let Ok(responses) = client.query(text).await else { return false };
        let key = |row: &Vec<Option<String>>| (number(row, 0), number(row, 1));
        let mut keys: Vec<_> = responses.rows.iter().map(key).collect();
        if text != LARGE_QUERY {
            // These queries have no ORDER BY.
            keys.sort_unstable();
        }
        if !keys.is_sorted_by(|one, other| one < other) {
            self.cluster.report_violation(format!("{text} gives {keys:?}"));
        }
        true
    }

    async fn listen(self, rng: SeedRng, mut id: u64, end: Instant) {
        while Instant::now() < end {
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            let Some(mut client) = self.open(*rng.pick(&NODES)).await else { continue };
            // A second session notifies right after the LISTEN.
            let other = self.open(*rng.pick(&self.cluster.nodes())).await;
            let listens = tokio::time::timeout(OP_TIMEOUT, client.query("LISTEN parcels")).await;
            let Ok(Ok(responses)) = listens else { continue };
            if responses.error.is_some() {
                continue;
            }
            let mut received = Notifications { since: self.start.elapsed(), parcels: Vec::new() };
            if let Some(other) = other {
                id += 1;
                self.deliver(other, &rng, (id, Kind::Word)).await;
            }
            let longest = if rng.percent(MOMENTS_PERCENT) { MOMENT } else { STAY };
            let gone = Instant::now() + rng.duration_between(THINK, longest);
            let mut notifications = responses.notifications;
            loop {
                received
                    .parcels
                    .extend(notifications.iter().filter_map(|id| id.parse::<u64>().ok()));
                let next = client.receive(|responses| !responses.notifications.is_empty());
                match tokio::time::timeout_at(gone.min(end), next).await {
                    Ok(Ok(responses)) => notifications = responses.notifications,
                    _ => break,
                }
            }
            self.book.borrow_mut().received.push(received);
        }
    }

    /// Runs the final check after healing and returns the violations.
    pub(crate) async fn judge(&self, rng: SeedRng) -> Vec<String> {
        let deadline = Instant::now() + FINAL_CHECK_TIMEOUT;
        let there = loop {
            if Instant::now() > deadline {
                return vec!["a healed cluster does not show the parcels".into()];
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            let Some(mut client) = self.open(*rng.pick(&NODES)).await else { continue };
            let looks = async {
                let miscounted = client.query(MISCOUNTED).await?;
                let all = client.query(ALL).await?;
                Ok::<_, io::Error>((miscounted, all))
            };
            let Ok(Ok((miscounted, all))) = tokio::time::timeout(OP_TIMEOUT, looks).await else {
                continue;
            };
            if miscounted.error.is_some() || all.error.is_some() {
                continue;
            }
            if !miscounted.rows.is_empty() {
                let rows = miscounted.rows;
                self.cluster
                    .report_violation(format!("the tally and the parcels counted are {rows:?}"));
            }
            let count = |row: &Vec<Option<String>>| Some((number(row, 0)?, number(row, 1)?));
            break all.rows.iter().filter_map(count).collect::<BTreeMap<u64, u64>>();
        };
        let numbers: Vec<u64> = self.book.borrow().parcels.keys().copied().collect();
        for id in numbers {
            self.judge_rows(id, there.get(&id).copied().unwrap_or(0));
        }
        self.book.borrow().check_notifications(&there)
    }
}

impl Ledger {
    /// Checks notifications (WIRE-ATOMICITY-5) against `there`, the row count of each stored
    /// parcel.
    fn check_notifications(&self, there: &BTreeMap<u64, u64>) -> Vec<String> {
        let mut found = Vec::new();
        let mut places: Vec<BTreeMap<u64, usize>> = Vec::new();
        for received in &self.received {
            let mut place = BTreeMap::new();
            for (at, id) in received.parcels.iter().enumerate() {
                if !there.contains_key(id) && !self.parcels.get(id).is_some_and(Parcel::is_word) {
                    found.push(format!("a listener was told of parcel {id}, which is not there"));
                }
                if place.contains_key(id) {
                    found.push(format!("a listener was told twice of parcel {id}"));
                } else {
                    place.insert(*id, at);
                }
            }
            found.extend(self.missed(received, &place));
            for other in &places {
                let both = received.parcels.iter().filter_map(|id| Some((other.get(id)?, id)));
                if let Some(((_, one), (_, next))) =
                    both.clone().zip(both.skip(1)).find(|(one, next)| one.0 > next.0)
                {
                    found.push(format!("parcels {one} and {next} were told in both orders"));
                }
            }
            places.push(place);
        }
        found
    }

    /// Finds a missing or late notification that was acknowledged before a received one began.
    fn missed(&self, received: &Notifications, place: &BTreeMap<u64, usize>) -> Option<String> {
        let notifies = |kind| [Kind::Pipeline, Kind::Text, Kind::Word].contains(&kind);
        for (at, id) in received.parcels.iter().enumerate() {
            let Some(later) = self.parcels.get(id) else { continue };
            for (other, parcel) in self.parcels.iter().filter(|(_, other)| notifies(other.kind)) {
                // The tally row orders other parcels, but only clocks order words.
                let is_by_clock = [parcel.kind, later.kind].contains(&Kind::Word);
                let apart = if is_by_clock { MAX_OFFSET } else { Duration::ZERO };
                let was_before = parcel.start >= received.since
                    && parcel.done.is_some_and(|done| done + apart < later.start);
                if was_before && place.get(other).is_none_or(|before| *before > at) {
                    return Some(format!(
                        "a listener since {:?} was told of parcel {id}, and not of {other} before it: {parcel:?}",
                        received.since
                    ));
                }
            }
        }
        None
    }
}

fn number(row: &[Option<String>], column: usize) -> Option<u64> {
    row.get(column)?.as_ref()?.parse().ok()
}

/// Maps an error to an outcome. `unknown` holds the row counts if it is indeterminate.
fn end_of(error: &(String, String), unknown: Vec<u64>) -> End {
    let (state, message) = error;
    match state.as_str() {
        "40003" => End::Rows(unknown),
        _ if tolerates(state, message) => End::Rows(vec![0]),
        _ => End::Odd(format!("{state} {message}")),
    }
}

fn insert(id: u64, part: u64) -> String {
    format!("INSERT INTO parcel (id, part) VALUES ({id}, {part})")
}

const COUNT: &str = "UPDATE tally SET n = n + 1 WHERE id = 1";

/// Statements up to a Sync, in one go or with a Flush between them.
async fn pipeline(
    client: &mut WireClient,
    rng: &SeedRng,
    (id, kind): (u64, Kind),
    in_doubt: &mut Option<Vec<u64>>,
) -> io::Result<End> {
    let parts = 1 + rng.below(4);
    let mut statements = vec![format!("NOTIFY parcels, '{id}'"), COUNT.to_owned()];
    statements.extend((1..=parts).map(|part| insert(id, part)));
    rng.shuffle(&mut statements);
    let breaks = rng.below(statements.len() as u64) as usize;
    if kind == Kind::Broken {
        statements.insert(breaks, "SELECT 1 / (SELECT n - n FROM tally)".into());
    }
    let flushes = rng.below(2 * statements.len() as u64) as usize;
    let mut done = 0;
    for (at, statement) in statements.iter().enumerate() {
        client.add(statement);
        if at == flushes || (kind == Kind::Left && at + 1 == statements.len()) {
            client.put(b'H', b"");
            client.send().await?;
            let left = at + 1 - done;
            let responses = client
                .receive(|responses| responses.done.len() >= left || responses.error.is_some())
                .await?;
            done += responses.done.len();
            if let Some(error) = responses.error {
                // After seeing the error, the client skips the remaining statements.
                client.put(b'S', b"");
                client.send().await?;
                client.receive(Responses::is_over).await?;
                let expected = kind == Kind::Broken && error.0 == "22012";
                return Ok(if expected { End::Rows(vec![0]) } else { end_of(&error, vec![0]) });
            }
        }
    }
    if kind == Kind::Left {
        return Ok(End::Rows(vec![0]));
    }
    *in_doubt = Some(if kind == Kind::Broken { vec![0] } else { vec![0, parts] });
    client.put(b'S', b"");
    client.send().await?;
    let responses = client.receive(Responses::is_over).await?;
    done += responses.done.len();
    Ok(match (kind, &responses.error) {
        (Kind::Broken, None) => End::Odd("a division by zero was carried out".into()),
        (Kind::Broken, Some(error)) if error.0 == "22012" && done != breaks => {
            End::Odd(format!("{done} statements were done, and the error came behind {breaks}"))
        }
        (Kind::Broken, Some(error)) if error.0 == "22012" => End::Rows(vec![0]),
        (_, Some(error)) => end_of(error, vec![0, parts]),
        (_, None) => End::Rows(vec![parts]),
    })
}

async fn word(
    client: &mut WireClient,
    id: u64,
    in_doubt: &mut Option<Vec<u64>>,
) -> io::Result<End> {
    *in_doubt = Some(vec![0, 1]);
    let responses = client.query(&format!("NOTIFY parcels, '{id}'")).await?;
    Ok(responses.error.map_or(End::Notified, |error| end_of(&error, vec![0, 1])))
}

/// Sends rows by COPY, split into messages at random offsets.
async fn copy(
    client: &mut WireClient,
    rng: &SeedRng,
    (id, kind): (u64, Kind),
    in_doubt: &mut Option<Vec<u64>>,
) -> io::Result<End> {
    let rows = 1 + rng.below(MAX_COPY);
    let responses = client.query("COPY parcel (id, part) FROM STDIN").await?;
    if let Some(error) = &responses.error {
        return Ok(end_of(error, vec![0]));
    }
    let lines: Vec<String> = (0..rows).map(|row| format!("{id}\t{}\n", COPIED + row)).collect();
    let data = lines.concat().into_bytes();
    let mut rest = &data[..];
    while !rest.is_empty() {
        let (part, more) = rest.split_at(1 + rng.below(rest.len() as u64) as usize);
        client.put(b'd', part);
        rest = more;
    }
    client.send().await?;
    match kind {
        Kind::CopyLeft => return Ok(End::Rows(vec![0])),
        Kind::CopyFailed => client.put(b'f', b"never mind\0"),
        _ => {
            *in_doubt = Some(vec![0, rows]);
            client.put(b'c', b"");
        }
    }
    client.send().await?;
    let responses = client.receive(|responses| responses.is_ready).await?;
    Ok(match &responses.error {
        Some(error) => end_of(error, vec![0, rows]),
        None if kind == Kind::CopyFailed => End::Odd("a COPY that was given up is done".into()),
        None if responses.done != [format!("COPY {rows}")] => {
            End::Odd(format!("{rows} rows are {:?}", responses.done))
        }
        None => End::Rows(vec![rows]),
    })
}

/// Sends two transactions in one query. When a conflict on the tally retries the second, the first
/// must not run again.
async fn blocks(
    client: &mut WireClient,
    id: u64,
    in_doubt: &mut Option<Vec<u64>>,
) -> io::Result<End> {
    let text = format!(
        "BEGIN; {}; COMMIT; BEGIN; SELECT n FROM tally; {COUNT}; {}; NOTIFY parcels, '{id}'; COMMIT",
        insert(id, 0),
        insert(id, 1)
    );
    *in_doubt = Some(vec![0, 1, 2]);
    let responses = client.query(&text).await?;
    let commits = responses.done.iter().filter(|tag| *tag == "COMMIT").count() as u64;
    let end = match &responses.error {
        None => End::Rows(vec![2]),
        Some(error) => match end_of(error, vec![0, 1]) {
            End::Rows(rows) => End::Rows(rows.iter().map(|more| commits + more).collect()),
            odd => odd,
        },
    };
    // An error leaves its block open.
    client.query("ROLLBACK").await?;
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn book(received: &[(u64, &[u64])]) -> Ledger {
        let at = Duration::from_millis;
        let parcel = |id: u64| {
            let (start, done) = (at(10 * id), Some(at(10 * id + 5)));
            (id, Parcel { kind: Kind::Pipeline, start, done, rows: vec![1] })
        };
        let received = received
            .iter()
            .map(|(since, parcels)| Notifications { since: at(*since), parcels: parcels.to_vec() });
        Ledger { parcels: (1..=4).map(parcel).collect(), received: received.collect() }
    }

    #[test]
    fn listeners_receive_all_notifications_once_in_the_same_order() {
        let there = BTreeMap::from([(1, 1), (2, 1), (3, 1), (4, 1)]);
        let judge = |received: &[(u64, &[u64])]| book(received).check_notifications(&there).len();
        assert_eq!(judge(&[(0, &[1, 2, 3, 4]), (15, &[2, 3])]), 0);
        assert_eq!(judge(&[(0, &[1, 3])]), 1, "not of 2");
        assert_eq!(judge(&[(25, &[3, 4, 3])]), 1, "twice of 3");
        assert_eq!(judge(&[(35, &[4, 5])]), 1, "5 is not there");
        let mut book = book(&[(0, &[1, 2]), (0, &[2, 1])]);
        // They were sent at once.
        book.parcels.values_mut().for_each(|parcel| parcel.start = Duration::from_millis(1));
        assert_eq!(book.check_notifications(&there).len(), 1);
    }
}
