//! The reports and exit codes of `check` and `run`.

use std::path::Path;
use std::process::Command;

/// Runs `check` and returns its exit code and output.
fn check(name: &str, history: &str, model: &str) -> (Option<i32>, String) {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&file, history).unwrap();
    let page = file.with_extension("html");
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"))
        .args(["check", "--model", model, "--report"])
        .args([&page, &file])
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

const SKEW: &str = "{:type :invoke, :process 0, :f :txn, :value [[:r 1 nil] [:append 2 1]]}
{:type :invoke, :process 1, :f :txn, :value [[:r 2 nil] [:append 1 1]]}
{:type :ok, :process 0, :f :txn, :value [[:r 1 []] [:append 2 1]]}
{:type :ok, :process 1, :f :txn, :value [[:r 2 []] [:append 1 1]]}";

#[test]
fn the_exit_code_is_the_verdict() {
    let (code, printed) = check("skew.edn", SKEW, "serializable");
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("G2-item: T1 before T2 before T1"), "{printed}");
    let (code, printed) = check("skew.edn", SKEW, "snapshot-isolation");
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("G2-item: 1, allowed"), "{printed}");
    let json = r#"{"type":"invoke","process":0,"f":"txn","value":[["w","x",1]]}
        {"type":"fail","process":0,"f":"txn","value":[["w","x",1]]}"#;
    let (code, printed) = check("nothing.json", json, "read-committed");
    assert_eq!(code, Some(2), "{printed}");
    assert_eq!(check("broken.edn", "{:type", "serializable").0, Some(2));
}

#[test]
fn the_summary_comes_first_and_counts_every_violation() {
    let garbage = |key| {
        let op = |kind, list| {
            format!("{{:type :{kind}, :process 0, :f :txn, :value [[:r {key} {list}]]}}\n")
        };
        op("invoke", "nil") + &op("ok", "[7]")
    };
    let (_, printed) =
        check("garbage.edn", &String::from_iter((0..20).map(garbage)), "serializable");
    let total: Vec<_> = printed.lines().nth(3).unwrap().split_whitespace().collect();
    assert_eq!(total, ["total", "INVALID", "20", "20", "20", "0", "0"], "{printed}");
    for expected in ["INVALID, 20 violations", "garbage-read: 20", "and 15 more"] {
        assert!(printed.contains(expected), "{printed}");
    }
}

fn run(arguments: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"))
        .args(["run", "--world", "sim", "--output"])
        .arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("short-run"))
        .args(arguments.split(' '))
        .output()
        .unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn a_short_run_warns_and_its_model_follows_the_isolation_level() {
    let printed = run("--time 1s --nemesis crash,pause --isolation repeatable-read");
    for expected in ["model: snapshot-isolation", "only 0 of 2 requested", "few operations of"] {
        assert!(printed.contains(expected), "{printed}");
    }
    let printed = run("--time 1s --through kv --model serializable");
    assert!(printed.contains("model: serializable") && !printed.contains("injected"), "{printed}");
}

#[test]
fn the_help_lists_workloads_and_faults() {
    let printed = run("--help");
    assert!(printed.contains("bank-deletes") && printed.contains("majority-ring"), "{printed}");
}

#[test]
fn check_finds_the_sql_that_run_has_written() {
    let directory = tempfile::tempdir().unwrap();
    let harness = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
        command.args(arguments.split(' ')).current_dir(&directory).output().unwrap().status.code()
    };
    let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
    let run =
        "run --world sim --time 3s --isolation read-committed --model serializable --output .";
    assert_eq!(harness(run), Some(1));
    assert!(!read("list-append.jsonl").contains("SELECT"));
    assert_eq!(harness("check list-append.edn --report again.html"), Some(1));
    for page in [read("report.html"), read("again.html")] {
        assert!(page.contains("<code>COMMIT</code>") && !page.contains("No SQL was recorded"));
    }
    std::fs::remove_file(directory.path().join("list-append.statements")).unwrap();
    assert_eq!(harness("check list-append.edn --report again.html"), Some(1));
    assert!(read("again.html").contains("No SQL was recorded"));
}
