//! The commands that a new cluster prints, and the help.

use std::process::Command;

use crate::harness::{eventually, meridian, run, text};
use crate::secure::{SecureCluster, path, succeeds};

/// Returns the command that follows `label` in `output`, with `store` in place of DIR.
fn printed(output: &str, label: &str, store: &str) -> Option<Command> {
    let (_, rest) = output.split_once(&format!("{label}: meridian "))?;
    let words = rest.split_once('\n')?.0.split(' ');
    Some(meridian(&words.map(|word| if word == "DIR" { store } else { word }).collect::<Vec<_>>()))
}

#[test]
fn the_printed_shell_command_logs_in_and_the_join_command_has_other_ports() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::start(directory.path(), 1);
    let mut shell = eventually("shell", || printed(&cluster.node(0).log(), "shell", ""));
    assert_eq!(succeeds(shell.args(["-e", "SELECT current_user"]).output().unwrap()), "root\n");

    let store = directory.path().join("second");
    let join = eventually("join", || printed(&cluster.stdout(0), "add a node", path(&store)));
    let words: Vec<String> = join.get_args().map(|word| word.to_str().unwrap().into()).collect();
    let value = |flag| &words[words.iter().position(|word| word == flag).unwrap() + 1];
    let addresses = ["--sql-addr", "--rpc-addr", "--join"].map(value);
    assert!(addresses[0] != addresses[1] && addresses[2] == cluster.rpc_address(0));
    for own in &addresses[..2] {
        assert!(own.starts_with("127.0.0.1:"), "{own}");
        assert!(![cluster.sql_address(0), cluster.rpc_address(0)].contains(&own.as_str()));
    }
}

#[test]
fn help_lines_are_short() {
    let root = succeeds(run(&["--help"]));
    let commands = root.split("\n\n").find_map(|part| part.strip_prefix("Commands:\n")).unwrap();
    let names = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for name in names.filter(|name| !["", "help"].contains(name)) {
        let help = succeeds(run(&[name, "--help"]));
        assert!(help.contains("\nConfiguration and logging:\n"), "{help}");
        assert!(help.lines().all(|line| line.len() <= 110), "{help}");
    }
    assert!(
        text(
            &run(&["demo", "--nodes", "1", "--sql-addr", "127.0.0.1:0", "-e", "\\h SPLIT"]).stderr
        )
        .contains("SPLIT AT")
    );
}
