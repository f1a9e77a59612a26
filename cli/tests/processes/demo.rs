//! Tests of the demo's failover commands.

use crate::harness::{free, run, text};

/// A restart also fails if a reference cycle keeps the killed node's store open.
#[test]
fn the_sample_survives_a_kill_a_restart_and_a_new_node() {
    let [sql, http] = free();
    let script = "\\demo kill 1\nSELECT sum(balance) FROM bank.accounts;\n\\demo restart 1\n\\demo add\n\\demo ls\n\\demo kill 5";
    let output = run(&["demo", "--sample", "--sql-addr", &sql, "--http-addr", &http, "-e", script]);
    let all = text(&output.stdout) + &text(&output.stderr);
    for expected in [
        "Reconnected to",
        "\n1000000\n",
        "n1    running",
        "n4    running",
        "no node \"5\"",
        http.as_str(),
    ] {
        assert!(all.contains(expected), "{expected}: {all}");
    }
}

#[test]
fn regions_can_be_visited_killed_and_restarted() {
    let [sql] = free();
    let script = "SELECT 'in ' || gateway_region();\n\\demo connect eu\nSELECT 'in ' || gateway_region();\n\
                  \\demo kill ap\n\\demo ls\n\\demo restart ap\n\\demo kill mars";
    let output = run(&["demo", "--regions", "3", "--sql-addr", &sql, "-e", script]);
    let all = text(&output.stdout) + &text(&output.stderr);
    for expected in [
        "in us\nin eu\n",
        "Killed region ap.",
        "n6    running",
        "n7    killed",
        "n9    killed",
        "n9 is running",
        "the regions us, eu and ap",
    ] {
        assert!(all.contains(expected), "{expected}: {all}");
    }
}
