//! `scripts --url`, against a temporary PostgreSQL that asks for a password.

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use super::{assert_names_a_lost_update, output, scripts};

/// The user `nobody`, since PostgreSQL does not run as root.
const NOBODY: u32 = 65_534;

/// A server that listens only on a socket in its directory.
struct Postgres(tempfile::TempDir);

impl Postgres {
    fn start() -> Postgres {
        let server = Postgres(tempfile::tempdir().unwrap());
        let path = server.0.path();
        std::fs::write(path.join("password"), "secret").unwrap();
        if path.metadata().unwrap().uid() == 0 {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let init = ["-U", "postgres", "--auth=scram-sha-256", "--pwfile=password", "--no-sync"];
        let options = format!("-h '' -p 5432 -k {} -c fsync=off", path.display());
        for (name, arguments) in
            [("initdb", init), ("pg_ctl", ["start", "-l", "log", "-o", &options])]
        {
            let output = server.program(name).args(arguments).output();
            let output = output.expect("install PostgreSQL 15, or set PG_BINDIR");
            assert!(output.status.success(), "{output:?}");
        }
        server
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(binary(name));
        if self.0.path().metadata().unwrap().uid() == NOBODY {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.current_dir(&self.0).env("LC_ALL", "C").args(["-D", "data"]);
        command
    }

    fn url(&self, password: &str) -> String {
        let directory = self.0.path().display();
        format!("host={directory} port=5432 dbname=postgres user=postgres password={password}")
    }

    fn query(&self, sql: &str) -> String {
        output(Command::new(binary("psql")).args(["-XAtq", "-d", &self.url("secret"), "-c", sql])).1
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.program("pg_ctl").args(["stop", "-m", "immediate"]).output();
    }
}

fn binary(name: &str) -> PathBuf {
    let directory = std::env::var_os("PG_BINDIR");
    directory.map_or("/usr/lib/postgresql/15/bin".into(), PathBuf::from).join(name)
}

#[test]
fn scripts_explain_a_lost_update_on_postgresql_and_leave_its_tables_alone() {
    let server = Postgres::start();
    assert_eq!(server.query("CREATE TABLE account AS SELECT 7 AS own"), "");
    let at = |password, level| {
        let url = format!("--url={}", server.url(password));
        scripts(&["-ftransfer.sql", "--invariants=invariants.sql", &url, level])
    };
    let (code, printed) = at("secret", "--isolation=read-committed");
    assert!(code == Some(1) && !printed.contains("secret"), "{printed}");
    assert_names_a_lost_update(&printed);
    let (code, printed) = at("secret", "--isolation=serializable");
    assert!(code == Some(0) && printed.contains("40001"), "{printed}");
    let (code, printed) = at("wrong", "--isolation=serializable");
    assert!(code == Some(2) && printed.contains("password authentication failed"), "{printed}");
    // The repetition draws other numbers from this sequence, so it must blame no transaction.
    assert_eq!(server.query("CREATE SEQUENCE turn"), "");
    let once = server.0.path().join("once.sql");
    std::fs::write(&once, "DELETE FROM account WHERE id = 1 AND (SELECT nextval('turn')) = 2")
        .unwrap();
    let (file, url) = (format!("-f{}", once.display()), format!("--url={}", server.url("secret")));
    let (code, printed) = scripts(&[&file, "--invariants=invariants.sql", "-c1", &url]);
    assert!(code == Some(1) && printed.contains("singled out none"), "{printed}");
    assert!(printed.contains("-> DELETE 1") && !printed.contains("DELETE 0"), "{printed}");
    assert_eq!(server.query("TABLE account"), "7\n");
    assert_eq!(server.query("SELECT nspname FROM pg_namespace WHERE nspname ~ 'scripts'"), "");
}
