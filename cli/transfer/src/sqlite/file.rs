//! Opens a database without changing it.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::{Context, anyhow};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, Params, Row, ffi};

use crate::input::{Input, NO_ROOM};

/// The header's byte that is 2 in WAL mode.
const WRITE_VERSION_AT: usize = 18;

pub(crate) struct Database {
    pub(super) connection: Connection,
    /// SQLite's locks keep the content from changing, even if a writer changes the file.
    pub has_snapshot: bool,
}

impl Database {
    pub(crate) fn open(input: &Input) -> anyhow::Result<Database> {
        let mut header = Vec::new();
        File::open(&input.path)?.take(100).read_to_end(&mut header)?;
        let is_wal = header.get(WRITE_VERSION_AT) == Some(&2);
        if input.is_copy() {
            if is_wal {
                eprintln!(
                    "note: the database is in WAL mode, and piped or compressed input lacks \
                    the commits that are still in its -wal file"
                );
            }
            // SQLite needs a name, which can go as soon as the file is open.
            let mut named = tempfile::NamedTempFile::new().context(NO_ROOM)?;
            io::copy(&mut File::open(&input.path)?, named.as_file_mut()).context(NO_ROOM)?;
            return Database::connect(named.path(), false).map_err(explain);
        }
        let path = input.path.canonicalize()?;
        let mut log = path.clone().into_os_string();
        log.push("-wal");
        // Locking a closed database in WAL mode would create two files beside it.
        Database::connect(&path, !is_wal || Path::new(&log).exists()).map_err(explain)
    }

    fn connect(path: &Path, has_snapshot: bool) -> rusqlite::Result<Database> {
        let name = percent_encode(path.as_os_str().as_bytes(), NON_ALPHANUMERIC);
        let uri = format!("file:{name}?immutable={}", u8::from(!has_snapshot));
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY
            | OpenFlags::SQLITE_OPEN_URI
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(uri, flags)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false)?;
        // A virtual table can take its rows from a view, which may never end.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW, false)?;
        // The first read starts the snapshot, which lasts as long as the connection.
        connection.execute_batch("PRAGMA cell_size_check = ON; BEGIN")?;
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))?;
        Ok(Database { connection, has_snapshot })
    }

    pub(super) fn select<T>(
        &self,
        query: &str,
        parameters: impl Params,
        read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<Vec<T>> {
        self.connection.prepare(query)?.query_map(parameters, read)?.collect()
    }
}

pub(super) fn explain(error: rusqlite::Error) -> anyhow::Error {
    let cause = match error.sqlite_extended_error_code() {
        Some(ffi::SQLITE_READONLY_ROLLBACK) => {
            "the SQLite database has an unfinished transaction. Open it once with sqlite3, \
            which rolls that back"
        }
        Some(ffi::SQLITE_BUSY) => "another program is writing the SQLite database",
        Some(ffi::SQLITE_NOTADB | ffi::SQLITE_CORRUPT) => {
            "the SQLite database is damaged, incomplete or encrypted"
        }
        _ => "SQLite cannot read the database",
    };
    anyhow!("{cause}: {error}")
}
