//! Writes the audit log to a file. A thread does the I/O, so a slow disk blocks no session.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv::pinned::PinnedPath;
use sql::auth::audit::{AuditEvent, AuditLog, AuditSink};

use super::audit_retention::retain;

/// Events other than changes that may wait for the disk. Further ones are counted and dropped.
const QUEUE_EVENTS: usize = 4_096;
/// Changes are never dropped. Instead, a user with this many bytes waiting can make no more.
const USER_BACKLOG_BYTES: usize = 16 << 20;
const BATCH_EVENTS: usize = 256;
/// The size at which the file is rotated.
const FILE_BYTES: u64 = 64 << 20;
/// Rotated files that are kept, as `NAME.1` (newest) and up.
const OLD_FILES: u32 = 9;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a log that appends to `path`. Fails if the file cannot be opened.
pub(crate) fn open(path: PinnedPath) -> io::Result<AuditLog> {
    open_file(&path).map_err(|error| {
        let text = format!("cannot open the audit log {}: {error}", path.display());
        io::Error::new(error.kind(), text)
    })?;
    let (lines, queue) = channel();
    let counts = Arc::<Counts>::default();
    let sink = Queue { lines, counts: counts.clone() };
    let thread = std::thread::Builder::new().name("audit".into());
    thread.spawn(move || write_lines(&path, &queue, &counts))?;
    Ok(AuditLog::new(Arc::new(sink)))
}

/// Waits briefly for queued events to be written.
pub(crate) async fn drain(log: &AuditLog) {
    let drained = async {
        while log.has_backlog() {
            tokio::time::sleep(DRAIN_TIMEOUT / 100).await;
        }
    };
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::warn!("stopping with unwritten audit events");
    }
}

#[derive(Default)]
struct Counts {
    waiting: AtomicUsize,
    /// The waiting events that are not changes.
    droppable: AtomicUsize,
    /// The size of each user's waiting changes.
    change_bytes: Mutex<BTreeMap<String, usize>>,
    lost: AtomicUsize,
}

impl Counts {
    fn change_bytes(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.change_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn release(&self, Queued { event, is_change, .. }: &Queued) {
        if *is_change {
            let mut all = self.change_bytes();
            let left = all.remove(event.user()).unwrap_or(0).saturating_sub(event.bytes());
            all.extend((left > 0).then(|| (event.user().to_owned(), left)));
        } else {
            self.droppable.fetch_sub(1, Ordering::SeqCst);
        }
        self.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

struct Queued {
    time: jiff::Timestamp,
    event: AuditEvent,
    is_change: bool,
}

struct Queue {
    lines: Sender<Queued>,
    counts: Arc<Counts>,
}

impl AuditSink for Queue {
    fn record(&self, event: AuditEvent, is_change: bool) {
        let counts = &self.counts;
        if is_change {
            *counts.change_bytes().entry(event.user().to_owned()).or_default() += event.bytes();
        } else if counts.droppable.fetch_add(1, Ordering::SeqCst) >= QUEUE_EVENTS {
            counts.droppable.fetch_sub(1, Ordering::SeqCst);
            counts.lost.fetch_add(1, Ordering::SeqCst);
            return;
        }
        counts.waiting.fetch_add(1, Ordering::SeqCst);
        // The thread ends only when this sender is dropped.
        let _ = self.lines.send(Queued { time: jiff::Timestamp::now(), event, is_change });
    }

    fn has_backlog(&self) -> bool {
        self.counts.waiting.load(Ordering::SeqCst) > 0
    }

    fn is_full_for(&self, user: &str) -> bool {
        self.counts.change_bytes().get(user).is_some_and(|bytes| *bytes >= USER_BACKLOG_BYTES)
    }
}

fn line(event: &AuditEvent, time: jiff::Timestamp) -> String {
    event.to_json(format_args!("{time:.6}")) + "\n"
}

fn write_lines(path: &PinnedPath, queue: &Receiver<Queued>, counts: &Counts) {
    let mut is_failing = false;
    while let Ok(first) = queue.recv() {
        let batch: Vec<_> =
            [first].into_iter().chain(queue.try_iter()).take(BATCH_EVENTS).collect();
        let mut text: String = batch.iter().map(|one| line(&one.event, one.time)).collect();
        let lost = counts.lost.swap(0, Ordering::SeqCst);
        if lost > 0 {
            let event = AuditEvent::new("lost_events").with("count", lost);
            text += &line(&event, jiff::Timestamp::now());
        }
        let written = append(path, &text);
        if let Err(error) = &written {
            counts.lost.fetch_add(lost + batch.len(), Ordering::SeqCst);
            if !is_failing {
                tracing::error!(%error, path = %path.display(), "cannot write the audit log");
            }
        }
        is_failing = written.is_err();
        batch.iter().for_each(|queued| counts.release(queued));
    }
}

/// Opens the file for each batch, so an external tool may move it at any time.
fn append(path: &Path, text: &str) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.len() >= FILE_BYTES) {
        rotate(path)?;
    }
    let mut file = open_file(path)?;
    let length = file.metadata()?.len();
    // Remove a partial line. Only a regular file supports that.
    file.write_all(text.as_bytes()).inspect_err(|_| drop(file.set_len(length)))
}

fn open_file(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).mode(0o600).open(path)
}

fn rotate(path: &Path) -> io::Result<()> {
    let numbered = |number: u32| -> PathBuf { path.with_added_extension(number.to_string()) };
    if numbered(OLD_FILES).exists()
        && let Err(error) = retain(&numbered(OLD_FILES), &path.with_added_extension("older"))
    {
        // Rotating anyway frees the space that the log needs to continue.
        tracing::warn!(%error, "cannot keep events from the oldest audit log file");
    }
    for number in (1..OLD_FILES).rev().filter(|number| numbered(*number).exists()) {
        fs::rename(numbered(number), numbered(number + 1))?;
    }
    fs::rename(path, numbered(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_files_are_rotated_and_the_oldest_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        for round in 0..12 {
            open_file(&path).unwrap().set_len(FILE_BYTES + round).unwrap();
            append(&path, "line\n").unwrap();
        }
        let size = |name| fs::metadata(directory.path().join(name)).ok().map(|file| file.len());
        assert_eq!(
            ["audit.log", "audit.log.1", "audit.log.9", "audit.log.10"].map(size),
            [Some(5), Some(FILE_BYTES + 11), Some(FILE_BYTES + 3), None]
        );
    }

    #[test]
    fn one_users_events_do_not_rotate_away_those_of_others() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let event = |kind, user, text: &str| {
            let event = AuditEvent::new(kind).with("user", user).with("statement", text);
            let event = if kind == "login" { event } else { event.with("role", user) };
            line(&event, jiff::Timestamp::UNIX_EPOCH)
        };
        let grant = event("privilege", "root", "GRANT x TO y");
        append(&path, &grant).unwrap();
        let padding = r#"","user":"root"#.repeat(1_000);
        let flood = event("ddl", "ann", &padding) + &event("login", "root", &padding);
        for _ in 0..OLD_FILES + 3 {
            append(&path, &flood.repeat(100)).unwrap();
            rotate(&path).unwrap();
        }
        let older = fs::read_to_string(directory.path().join("audit.log.older")).unwrap();
        assert!(older.starts_with(&grant) && older.ends_with(&flood));
        assert!((7 << 20..=8 << 20).contains(&(older.len() - grant.len())), "{}", older.len());
    }

    #[test]
    fn a_full_queue_keeps_changes_and_stops_only_their_user() {
        let (lines, queue) = channel();
        let sink = Queue { lines, counts: Arc::default() };
        let event = AuditEvent::new("ddl").with("user", "ann").with("statement", "x".repeat(4_096));
        for is_change in [false, true] {
            (0..5_000).for_each(|_| sink.record(event.clone(), is_change));
        }
        assert!(sink.is_full_for("ann") && !sink.is_full_for("bob"));
        let queued: Vec<_> = queue.try_iter().collect();
        assert_eq!(queued.len(), QUEUE_EVENTS + 5_000);
        queued.iter().for_each(|one| sink.counts.release(one));
        assert!(!sink.is_full_for("ann") && !sink.has_backlog());
    }

    #[test]
    fn events_lost_to_a_write_error_are_counted_in_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let log = open(path.clone().into()).unwrap();
        let record = || {
            log.record(AuditEvent::new("test"));
            while log.has_backlog() {
                std::thread::yield_now();
            }
        };
        fs::remove_dir_all(&directory).unwrap();
        record();
        fs::create_dir(&directory).unwrap();
        record();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.ends_with("\"event\":\"lost_events\",\"count\":\"1\"}\n"), "{text}");
    }
}
