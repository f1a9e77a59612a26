//! Compares both plugins' output with PostgreSQL 15's, which `recorded.txt` holds.
//!
//! A case has a `==` title, setup statements, `--`, one transaction per line, and for each `>` line
//! the output with that plugin and those options. With `POSTGRES` set to a connection string for
//! psql, the test first records the file again. It replaces the database `decoding` there.

use std::process::Command;

use super::support::{World, words};
use super::wire;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/decoding/recorded.txt");

struct Case<'t> {
    title: &'t str,
    setup: &'t str,
    changes: &'t str,
    /// Plugins with their options, and their output.
    outputs: Vec<(&'t str, Vec<&'t str>)>,
}

fn cases(text: &str) -> impl Iterator<Item = Case<'_>> {
    text.split("== ").skip(1).map(|case| {
        let (title, rest) = case.split_once('\n').unwrap();
        let (setup, rest) = rest.split_once("--\n").unwrap();
        let mut sections = rest.split("\n> ");
        let changes = sections.next().unwrap();
        let outputs = sections.map(|section| {
            let mut lines = section.trim_end().lines();
            (lines.next().unwrap(), lines.collect())
        });
        Case { title, setup, changes, outputs: outputs.collect() }
    })
}

/// Shows messages, without descriptions that repeat the last: PostgreSQL sends those whenever its
/// cache has been invalidated.
fn show(plugin: &str, messages: &[Vec<u8>]) -> Vec<String> {
    if plugin.starts_with("test_decoding") {
        return messages.iter().map(|data| String::from_utf8(data.clone()).unwrap()).collect();
    }
    let (mut lines, mut types) = (Vec::<String>::new(), Vec::new());
    for line in wire::show(messages.iter().map(Vec::as_slice)) {
        let name = |line: &str| Vec::from_iter(line.split(' ').take(2)).join(" ");
        let last = lines.iter().rfind(|earlier| name(earlier) == name(&line));
        match line.as_bytes()[0] {
            b'Y' => types.push(line),
            b'R' if last == Some(&line) => types.clear(),
            _ => lines.extend(types.drain(..).chain([line])),
        }
    }
    lines
}

fn psql<'c>(connection: &str, commands: impl Iterator<Item = &'c str>) -> String {
    let mut psql = Command::new("psql");
    psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", connection]);
    let output = psql.args(commands.flat_map(|command| ["-c", command])).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn record(connection: &str, case: &Case<'_>) -> String {
    psql(connection, ["drop database if exists decoding", "create database decoding"].into_iter());
    let connection = &format!("{connection} dbname=decoding");
    let slots = "select pg_create_logical_replication_slot(name, name) \
                 from unnest('{pgoutput,test_decoding}'::name[]) name";
    psql(connection, case.setup.lines().chain([slots]).chain(case.changes.lines()));
    let mut text = format!("== {}\n{}--\n{}\n", case.title, case.setup, case.changes);
    for (plugin, _) in &case.outputs {
        let (slot, options) = words(plugin);
        let options = options
            .iter()
            .map(|(name, value)| format!(", '{name}', '{}'", value.as_ref().unwrap()));
        let query = format!(
            "select encode(data, 'hex') from pg_logical_slot_peek_binary_changes('{slot}', null, null{})",
            String::from_iter(options)
        );
        let byte = |line: &str, at: usize| u8::from_str_radix(&line[at..at + 2], 16).unwrap();
        let bytes = |line: &str| (0..line.len()).step_by(2).map(|at| byte(line, at)).collect();
        let messages: Vec<_> = psql(connection, [&*query].into_iter()).lines().map(bytes).collect();
        text += &format!("> {plugin}\n");
        text.extend(show(plugin, &messages).into_iter().map(|line| line + "\n"));
    }
    text
}

#[tokio::test(start_paused = true)]
#[allow(clippy::disallowed_methods, reason = "reads and records its cases")]
async fn the_plugins_write_what_postgresql_does() {
    let mut text = std::fs::read_to_string(CASES).unwrap();
    if let Ok(connection) = std::env::var("POSTGRES") {
        text = Vec::from_iter(cases(&text).map(|case| record(&connection, &case))).join("\n");
        std::fs::write(CASES, &text).unwrap();
    }
    let mut failures = Vec::new();
    for case in cases(&text) {
        let mut world = World::new(case.setup).await;
        for line in case.changes.lines() {
            world.ok(line).await;
        }
        for (plugin, expected) in &case.outputs {
            assert!(!expected.is_empty(), "{} is not recorded", case.title);
            let messages = world.peek(plugin).await.into_iter().map(|it| it.data.to_vec());
            let found = show(plugin, &Vec::from_iter(messages));
            let at = found.iter().zip(expected).take_while(|(ours, theirs)| ours == theirs).count();
            if at < found.len().max(expected.len()) {
                let (ours, theirs) = (found.get(at), expected.get(at));
                failures
                    .push(format!("{}, {plugin}, line {at}:\n{ours:?}\n{theirs:?}", case.title));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
