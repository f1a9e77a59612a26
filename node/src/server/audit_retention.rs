//! Keeps each user's last events when the audit log's oldest file is deleted. Without this, a user
//! could erase the others' events by writing enough of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The largest size of the file of kept events.
const KEPT_BYTES: usize = 64 << 20;
/// The most that one share keeps.
const SHARE_BYTES: usize = 4 << 20;

/// A user, and whether the events are its logins, which are far more frequent than its changes.
type Share = (String, bool);

/// Adds the events of `oldest` to those in `kept`, and keeps the newest of each share.
pub(crate) fn retain(oldest: &Path, kept: &Path) -> io::Result<()> {
    let mut left = BTreeMap::<Share, usize>::new();
    for_each_event([kept, oldest], |share, line| {
        *left.entry(share).or_default() += line.len();
        Ok(())
    })?;
    let limit = SHARE_BYTES.min(KEPT_BYTES / left.len().max(1));
    let new = kept.with_added_extension("new");
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    let mut out = BufWriter::new(file);
    for_each_event([kept, oldest], |share, line| {
        let left = left.entry(share).or_default();
        let is_kept = *left <= limit;
        *left = left.saturating_sub(line.len());
        if is_kept { out.write_all(line.as_bytes()) } else { Ok(()) }
    })?;
    out.into_inner()?.sync_all()?;
    fs::rename(new, kept)
}

fn for_each_event(
    paths: [&Path; 2],
    mut visit: impl FnMut(Share, &str) -> io::Result<()>,
) -> io::Result<()> {
    for path in paths.into_iter().filter(|path| path.exists()) {
        let mut reader = BufReader::new(File::open(path)?);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line)? > 0 {
            // A crash may have left an incomplete line.
            if let Some(text) = str::from_utf8(&line).ok().filter(|text| text.ends_with("}\n")) {
                visit(share_of(text), text)?;
            }
            line.clear();
        }
    }
    Ok(())
}

fn share_of(line: &str) -> Share {
    let event: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
    // Only the events of sessions' statements have a role.
    let is_statement = event.get("role").is_some();
    let is_access = !is_statement && (event["event"] != "admin" || event["outcome"] == "failure");
    // Before a login has succeeded, the client chooses the name.
    let is_anonymous = is_access && event["outcome"] == "failure";
    let user = event["user"].as_str().filter(|_| !is_anonymous);
    (user.unwrap_or_default().to_owned(), is_access)
}
