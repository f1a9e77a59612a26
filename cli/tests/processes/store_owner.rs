//! Stores that root opens for another user, and files that a user may not open.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::geteuid;
use tempfile::TempDir;

use crate::embedded::shell;
use crate::harness::{Node, free, meridian, run, text, wait_until};

const NOBODY: u32 = 65_534;
/// Enough incompressible rows for new table files, and for a new journal when the engine closes.
const FILL: &str = "INSERT INTO t SELECT (SELECT string_agg(md5(a || '.' || b), '') \
                    FROM generate_series(1, 64) b) FROM generate_series(1, 900) a";

/// The directory of a user other than root, with a binary that this user can reach.
struct Home(TempDir);

impl Home {
    fn with_store() -> Home {
        let home = Home(tempfile::tempdir_in("/tmp").unwrap());
        let (built, own) = (meridian(&[]).get_program().to_owned(), home.0.path().join("meridian"));
        if fs::hard_link(&built, &own).is_err() {
            // A file that this process writes stays busy while another test forks.
            assert!(Command::new("cp").arg(built).arg(own).status().unwrap().success());
        }
        if geteuid().is_root() {
            chown(home.0.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        home.shell("CREATE TABLE t (v text)").unwrap();
        home
    }

    fn store(&self) -> PathBuf {
        self.0.path().join("alone")
    }

    fn shell(&self, statements: &str) -> Result<String, String> {
        let mut command = Command::new(self.0.path().join("meridian"));
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let output =
            command.arg("sql").arg(self.store()).args(["-e", statements]).output().unwrap();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

fn files_of_root(store: &Path) -> String {
    text(&Command::new("find").arg(store).args(["-user", "root"]).output().unwrap().stdout)
}

#[test]
fn root_leaves_a_store_to_its_owner() {
    if !geteuid().is_root() {
        // The test runner would hide the output of `eprintln!`.
        let notice = b"SKIPPED root_leaves_a_store_to_its_owner: only root can act as two users\n";
        std::io::Write::write_all(&mut std::io::stderr(), notice).unwrap();
        return;
    }
    let home = Home::with_store();
    let store = home.store();
    shell(&store, FILL).unwrap();
    assert_eq!(files_of_root(&store), "");
    assert_eq!(home.shell("SELECT count(*) FROM t").unwrap(), "900\n");

    fs::remove_dir_all(store.join("log")).unwrap();
    assert!(run(&["debug", "reset-log", "--store", store.to_str().unwrap()]).status.success());
    assert_eq!(files_of_root(&store), "");

    let node = Node::start_alone(home.0.path(), &free());
    node.sql(FILL);
    wait_until("the files are returned", || files_of_root(&store).is_empty());
    drop(node);
    assert_eq!(home.shell("SELECT count(*) FROM t").unwrap(), "1800\n");

    // Root's other files stay root's, even if the store has links to them.
    let others = ["linked", "hard", "alone/notes"].map(|name| home.0.path().join(name));
    for file in &others {
        fs::write(file, "").unwrap();
    }
    symlink(&others[0], store.join("audit.log.1")).unwrap();
    fs::hard_link(&others[1], store.join("audit.log.2")).unwrap();
    shell(&store, "SELECT 1").unwrap();
    assert_eq!(others.map(|file| file.metadata().unwrap().uid()), [0; 3]);
}

#[test]
fn an_error_names_the_file_that_the_user_may_not_open() {
    let home = Home::with_store();
    for name in ["meridian.store", "data/0.jnl", "data/keyspaces", "log/LOCK", "log", "watermark"] {
        let file = home.store().join(name);
        let mode = file.metadata().unwrap().permissions();
        fs::set_permissions(&file, Permissions::from_mode(0o000)).unwrap();
        let error = home.shell("SELECT 1").unwrap_err();
        assert!(error.contains(file.to_str().unwrap()) && !error.contains("/proc/"), "{error}");
        fs::set_permissions(&file, mode).unwrap();
    }
    assert_eq!(home.shell("SELECT count(*) FROM t").unwrap(), "0\n");
}
