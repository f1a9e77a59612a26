//! Turns a store that the Python package wrote into a secure cluster of three nodes.

use std::time::Duration;

use launch::{Node, Role};

use super::project::{Project, expect};
use crate::external::process::{Result, free_port};
use crate::external::servers::{Login, random_secret};

const DEADLINE: Duration = Duration::from_secs(180);
const DIGEST: &str =
    "SELECT count(*) || ' rows, ' || md5(string_agg(notes::text, '' ORDER BY id)) FROM notes";
const WRITER: &str = r#"
import meridian, psycopg, sys
with meridian.open("n1") as db, psycopg.connect(db.url) as connection:
    connection.execute("CREATE TABLE notes (id serial PRIMARY KEY, body text UNIQUE)")
    connection.execute("INSERT INTO notes (body) SELECT md5(g::text) FROM generate_series(1, 20000) g")
    print(connection.execute(sys.argv[1]).fetchone()[0])
"#;

/// Returns whether `meridian node status` shows three nodes with all replicas.
fn is_replicated(status: &str) -> bool {
    let replicas = |line: &str| line.split_whitespace().nth(3)?.parse::<u32>().ok();
    let counts: Vec<_> = status.lines().filter_map(replicas).collect();
    counts.first().is_some_and(|first| *first > 0 && counts == [*first; 3])
}

pub(super) fn run(project: &Project) -> Result<()> {
    project.write("writer.py", WRITER)?;
    let digest = project.shell(&format!("python writer.py \"{DIGEST}\""))?;
    let password = random_secret()?;
    project.shell("umask 077; touch password")?;
    project.write("password", &password)?;
    let (mut nodes, mut logins, mut status) = (Vec::new(), Vec::new(), String::new());
    let mut flags = "--convert-to-secure --root-password-file password".to_owned();
    for store in ["n1", "n2", "n3"] {
        let (port, rpc) = (free_port()?, free_port()?);
        let mut installed = project.command(r#"exec "$0" "$@""#);
        installed.arg("meridian");
        let node = Node::new(installed, Role::Member(&[]), &project.directory.join(store));
        let node = node.at(format!("127.0.0.1:{port}"), format!("127.0.0.1:{rpc}"));
        let mut node = node.flags(flags.split(' ')).take()?;
        node.deadline = DEADLINE;
        let ca = Some(project.directory.join("n1/certs/ca.crt"));
        let (user, database) = ("root".to_owned(), "defaultdb".to_owned());
        let login = Login { port, user, password: password.clone(), database, ca };
        node.wait_until(|| login.sql("SELECT 1").is_ok())?;
        let without_tls = Login { ca: None, ..login.clone() };
        let wrong_password = Login { password: "wrong".to_owned(), ..login.clone() };
        if without_tls.sql("SELECT 1").is_ok() || wrong_password.sql("SELECT 1").is_ok() {
            return Err(format!("{store} admits a client without TLS or the password").into());
        }
        if nodes.is_empty() {
            flags = format!("--join 127.0.0.1:{rpc} --token-file n1/certs/join-token");
            status =
                format!("meridian node status --certs-dir n1/certs --rpc-addr 127.0.0.1:{rpc}");
        }
        nodes.push(node);
        logins.push(login);
    }
    nodes[0].wait_until(|| project.shell(&status).is_ok_and(|shown| is_replicated(&shown)))?;
    // Without the original store, only the new replicas can supply the rows.
    drop(nodes.remove(0));
    for login in &logins[1..] {
        expect(&login.sql(DIGEST)?, &digest)?;
    }
    logins[2].sql("INSERT INTO notes (body) VALUES ('grown')")?;
    expect(&logins[1].sql("SELECT count(*) FROM notes")?, "20001")
}
