//! Which reads and writes each kind of schema change blocks, and which it waits for.
//!
//! With `POSTGRES` set to a connection string for psql, the test also checks the matrix's first
//! column against that server. It replaces the schema `public` and the role `reader` there.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use sql::session::Session;

use super::lock_levels::{LONG, SETUP, pair};
use super::outcome;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/locks/levels.txt");

/// From the fewest blocked statements to the most.
const CLASSES: [&str; 4] = ["nobody", "writers", "lockers", "all"];
/// Each use of table `t`, with the first class that includes it.
const USES: [(&str, &str); 7] = [
    ("writers", "insert into t values (2, 2, 2, 2, 'calm', 2)"),
    ("writers", "with gone as (delete from t where id = 3) select"),
    ("lockers", "insert into child values (1, 1)"),
    ("lockers", "select from t where id = 1 for update"),
    ("all", "select count(*) from t"),
    ("all", "select twice(n), 'calm'::mood, d from t"),
    ("all", "update other set n = 1 where exists (select from t where id = 1)"),
];

fn rank(class: &str) -> usize {
    CLASSES.iter().position(|known| *known == class).expect(class)
}

enum Client {
    Meridian(Box<Session>),
    Postgres(Child, BufReader<ChildStdout>),
}

impl Client {
    fn postgres(connection: &str) -> Client {
        let mut command = Command::new("psql");
        command.args(["-Xq", "-o", "/dev/null", connection]).env("PGOPTIONS", "-c lock_timeout=40");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut psql = command.spawn().expect("starts psql");
        let output = BufReader::new(psql.stdout.take().expect("has a pipe"));
        Client::Postgres(psql, output)
    }

    /// Returns the SQLSTATE, or "waits".
    async fn outcome(&mut self, text: &str, millis: u64) -> String {
        match self {
            Client::Meridian(session) => outcome(session, text, millis).await.to_owned(),
            Client::Postgres(psql, output) => {
                // `\gexec` sends one query, which the first error ends. A failed block refuses it.
                let query = match text {
                    "rollback" => "rollback;".to_owned(),
                    _ => format!("select '{}' \\gexec", text.replace('\'', "''")),
                };
                let input = psql.stdin.as_mut().expect("has a pipe");
                writeln!(input, "{query}\n\\echo :SQLSTATE").expect("writes");
                let mut state = String::new();
                output.read_line(&mut state).expect("reads");
                state.trim().replace("55P03", "waits")
            }
        }
    }

    async fn ok(&mut self, text: &str) {
        assert_eq!(self.outcome(text, 60_000).await, "00000", "{text}");
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if let Client::Postgres(psql, _) = self {
            psql.wait().expect("psql ends with its input");
        }
    }
}

/// Parses a class, or the class that an open change blocks and the one that it waits for.
fn classes(cell: &str) -> [usize; 2] {
    let (blocks, awaits) = cell.split_once('/').unwrap_or((cell, cell));
    [rank(blocks), rank(awaits)]
}

/// Runs a change before and after each use, and returns the outcomes that differ from its classes.
async fn check(
    [changer, user]: &mut [Client; 2],
    (level, change): (&str, &str),
    [blocks, awaits]: [usize; 2],
) -> Vec<String> {
    let [change, begin] = [change, ""].map(|it| format!("begin isolation level {level}; {it}"));
    let mut failures = Vec::new();
    let mut expect = |found: String, waits: bool, what: &str| {
        if found != if waits { "waits" } else { "00000" } {
            failures.push(format!("{found}: {change} / {what}"));
        }
    };
    changer.ok(&change).await;
    for (needs, text) in USES {
        expect(user.outcome(&format!("{begin} {text}"), 100).await, rank(needs) <= blocks, text);
        user.ok("rollback").await;
    }
    changer.ok("rollback").await;

    // The change passes all uses outside its class, and waits for the weakest one inside.
    let (awaited, free) = USES.split_at(USES.partition_point(|it| rank(it.0) <= awaits));
    for (uses, waits) in [(free, false), (&awaited[awaited.len().saturating_sub(1)..], true)] {
        if !uses.is_empty() {
            let text = uses.iter().fold(begin.clone(), |all, it| format!("{all}{}; ", it.1));
            user.ok(&text).await;
            expect(changer.outcome(&change, LONG).await, waits, &format!("open: {text}"));
            changer.ok("rollback").await;
            user.ok("rollback").await;
        }
    }
    failures
}

#[tokio::test(start_paused = true)]
async fn a_change_blocks_no_more_than_in_postgresql() {
    let (cases, mut failures) = (std::fs::read_to_string(CASES).expect(CASES), Vec::new());
    for section in cases.split("\n@").skip(1) {
        let (variant, cases) = section.split_once('\n').expect("a section has cases");
        let setup = SETUP.replace("/* variant */", variant);
        let mut ours = (*pair(&setup).await).map(|session| Client::Meridian(Box::new(session)));
        let connection = std::env::var("POSTGRES").ok();
        let mut theirs = connection.map(|it| [Client::postgres(&it), Client::postgres(&it)]);
        if let Some([client, _]) = &mut theirs {
            let reset = "drop schema public cascade; drop role if exists reader";
            client.ok(&format!("{reset}; create schema public; {setup}")).await;
        }
        let mut is_listed = false;
        for line in cases.lines().filter(|line| !line.is_empty()) {
            is_listed |= line.starts_with("# More");
            if line.starts_with('#') {
                continue;
            }
            let [postgres, committed, serializable] =
                [0, 12, 24].map(|at| classes(line[at..at + 11].trim()));
            let blocks_more = (0..2).any(|at| committed[at].max(serializable[at]) > postgres[at]);
            assert_eq!(blocks_more, is_listed, "{line}");
            let change = &line[36..];
            for (level, class) in [("read committed", committed), ("serializable", serializable)] {
                failures.extend(check(&mut ours, (level, change), class).await);
            }
            if let Some(theirs) = &mut theirs {
                let found = check(theirs, ("read committed", change), postgres).await;
                failures.extend(found.iter().map(|failure| format!("PostgreSQL: {failure}")));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}
