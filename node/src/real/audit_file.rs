//! Writes the audit log to a file. A thread does the I/O, so a slow disk blocks no session.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use sql::auth::audit::{AuditEvent, AuditLog, AuditSink};

/// Events that may wait for the disk. Further ones are counted and dropped.
const QUEUE_EVENTS: usize = 4_096;
const BATCH_EVENTS: usize = 256;
/// The size at which the file is rotated.
const FILE_BYTES: u64 = 64 << 20;
/// Rotated files that are kept, as `NAME.1` (newest) and up.
const OLD_FILES: u32 = 9;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a log that appends to `path`. Fails if the file cannot be opened.
pub(super) fn open(path: &Path) -> io::Result<AuditLog> {
    open_file(path).map_err(|error| {
        let text = format!("cannot open the audit log {}: {error}", path.display());
        io::Error::new(error.kind(), text)
    })?;
    let (lines, queue) = sync_channel(QUEUE_EVENTS);
    let (path, counts) = (path.to_owned(), Arc::<Counts>::default());
    let sink = Queue { lines, counts: counts.clone() };
    let thread = std::thread::Builder::new().name("audit".into());
    thread.spawn(move || write_lines(&path, &queue, &counts))?;
    Ok(AuditLog::new(Arc::new(sink)))
}

/// Waits briefly for queued events to be written.
pub(super) async fn drain(log: &AuditLog) {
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
    lost: AtomicUsize,
}

struct Queue {
    lines: SyncSender<String>,
    counts: Arc<Counts>,
}

impl AuditSink for Queue {
    fn record(&self, event: AuditEvent) {
        self.counts.waiting.fetch_add(1, Ordering::SeqCst);
        if self.lines.try_send(line(&event)).is_err() {
            self.counts.lost.fetch_add(1, Ordering::SeqCst);
            self.counts.waiting.fetch_sub(1, Ordering::SeqCst);
        }
    }

    fn has_backlog(&self) -> bool {
        self.counts.waiting.load(Ordering::SeqCst) > 0
    }
}

fn line(event: &AuditEvent) -> String {
    event.to_json(format_args!("{:.6}", jiff::Timestamp::now())) + "\n"
}

fn write_lines(path: &Path, queue: &Receiver<String>, counts: &Counts) {
    let mut is_failing = false;
    while let Ok(first) = queue.recv() {
        let batch: Vec<_> =
            [first].into_iter().chain(queue.try_iter()).take(BATCH_EVENTS).collect();
        let (mut text, lost) = (batch.concat(), counts.lost.swap(0, Ordering::SeqCst));
        if lost > 0 {
            text += &line(&AuditEvent::new("lost_events").with("count", lost));
        }
        let written = append(path, &text);
        if let Err(error) = &written {
            counts.lost.fetch_add(lost + batch.len(), Ordering::SeqCst);
            if !is_failing {
                tracing::error!(%error, path = %path.display(), "cannot write the audit log");
            }
        }
        is_failing = written.is_err();
        counts.waiting.fetch_sub(batch.len(), Ordering::SeqCst);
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
    fn events_lost_to_a_write_error_are_counted_in_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let log = open(&path).unwrap();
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
