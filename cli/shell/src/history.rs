//! The shell's history file, without statements that may contain a password.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use reedline::{
    FileBackedHistory, History, HistoryItem, HistoryItemId, HistorySessionId, Result, SearchQuery,
};
use sql_auth::redact::may_contain_password;

const MAX_ENTRIES: usize = 10_000;

/// Omits entries instead of masking them: a recalled statement would set the mask as the password.
pub(crate) struct FilteredHistory(FileBackedHistory);

impl FilteredHistory {
    /// Opens the file, or creates it with access for its owner only.
    pub(crate) fn open(path: PathBuf) -> Option<Self> {
        File::options().append(true).create(true).mode(0o600).open(&path).ok()?;
        FileBackedHistory::with_file(MAX_ENTRIES, path).ok().map(FilteredHistory)
    }
}

/// Covers connection strings in `\c`, and variables that are named after passwords.
fn is_sensitive(entry: &str) -> bool {
    let has_login = |line: &str| {
        let (command, rest) = line.trim_start().split_once(' ').unwrap_or_default();
        matches!(command, "\\c" | "\\connect" | "\\set")
            && (rest.to_lowercase().contains("pass") || rest.contains("://") && rest.contains('@'))
    };
    may_contain_password(entry) || entry.lines().any(has_login)
}

impl History for FilteredHistory {
    fn save(&mut self, item: HistoryItem) -> Result<HistoryItem> {
        if is_sensitive(&item.command_line) { Ok(item) } else { self.0.save(item) }
    }

    fn load(&self, id: HistoryItemId) -> Result<HistoryItem> {
        self.0.load(id)
    }

    fn count(&self, query: SearchQuery) -> Result<i64> {
        self.0.count(query)
    }

    fn search(&self, query: SearchQuery) -> Result<Vec<HistoryItem>> {
        self.0.search(query)
    }

    fn update(
        &mut self,
        id: HistoryItemId,
        with: &dyn Fn(HistoryItem) -> HistoryItem,
    ) -> Result<()> {
        self.0.update(id, with)
    }

    fn clear(&mut self) -> Result<()> {
        self.0.clear()
    }

    fn delete(&mut self, id: HistoryItemId) -> Result<()> {
        self.0.delete(id)
    }

    fn sync(&mut self) -> std::io::Result<()> {
        self.0.sync()
    }

    fn session(&self) -> Option<HistorySessionId> {
        self.0.session()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_saved() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        let mut history = FilteredHistory::open(path.clone()).unwrap();
        for line in [
            "ALTER USER a\nPASSWORD 'x';",
            "SELECT 1;",
            "\\c postgres://u:x@h",
            "\\c password=x",
            "CREATE ROLE a PASSWORD x;",
        ] {
            history.save(HistoryItem::from_command_line(line)).unwrap();
        }
        history.sync().unwrap();
        assert_eq!(std::fs::read_to_string(path).unwrap(), "SELECT 1;\n");
    }
}
