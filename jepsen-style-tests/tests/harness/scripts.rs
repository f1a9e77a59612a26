//! Users' pgbench scripts: the language, and the verdicts of `scripts`.

mod external;

use std::process::Command;

use jepsen_style_tests::pgbench::{Action, Expression, Script, Value, Variables};
use jepsen_style_tests::rng::SeedRng;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/lost-update");

fn output(command: &mut Command) -> (Option<i32>, String) {
    let output = command.current_dir(EXAMPLE).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Runs a short seed on the example's table.
fn scripts(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-style-tests"));
    output(command.args(["scripts", "--setup=setup.sql", "--time=10s"]).args(arguments))
}

/// Runs one client, which must never choose the example's script.
fn with_texts(script: &str, invariants: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    let [script, invariants] =
        [("file", script), ("invariants", invariants)].map(|(flag, text)| {
            let path = directory.path().join(flag);
            std::fs::write(&path, text).unwrap();
            format!("--{flag}={}", path.display())
        });
    scripts(&["-ftransfer.sql@0", &script, &invariants, "-c1", "-s2", "-Dstep=0"])
}

/// Checks that the output has two transfers, of which one overwrote the other from a stale read.
fn assert_names_a_lost_update(printed: &str) {
    let finding = printed.split_once("\n  Statement ").expect(printed).1;
    let (number, rest) = finding.split_once(" of ").unwrap();
    let (reader, writer) = (&rest[..2], &rest.split_once("the commit of ").unwrap().1[..2]);
    assert!(printed.contains(&format!("first break it at {reader}.")), "{printed}");
    let read = printed.lines().find(|line| line.trim_start().starts_with(&format!("{number} ")));
    let select = format!("{reader}  SELECT balance FROM account WHERE id = ");
    let account = read.unwrap().split_once(&select).expect(printed).1.split(' ').next().unwrap();
    for txn in [reader, writer] {
        let is_write = |line: &str| {
            line.contains(&format!("{txn}  UPDATE")) && line.contains(&format!("id = {account} "))
        };
        assert!(printed.lines().any(is_write), "{printed}");
    }
    assert_eq!(printed.matches("transfer.sql on client").count(), 2, "{printed}");
}

#[test]
fn a_lost_update_is_found_at_read_committed_and_not_at_serializable() {
    let at = |level| {
        scripts(&["-ftransfer.sql@2", "--invariants=invariants.sql", "-Dnote=it's $1", level])
    };
    let (code, printed) = at("--isolation=read-committed");
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("VIOLATED by seed 1: invariants.sql:2:"), "{printed}");
    assert_names_a_lost_update(&printed);
    let replay = printed.split_once("replay: ").unwrap().1;
    assert_eq!(output(Command::new("sh").args(["-c", replay])), (code, printed.clone()));
    let (code, printed) = at("--isolation=serializable");
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("40001") && !printed.contains(" 0 faults"), "{printed}");
}

#[test]
fn a_conflict_is_named_although_a_serial_repetition_keeps_the_invariant() {
    let directory = tempfile::tempdir().unwrap();
    let (script, invariants) = (directory.path().join("file"), directory.path().join("invariants"));
    let claim = r"BEGIN;
        INSERT INTO account SELECT 100 + :client_id, 7
            WHERE NOT EXISTS (SELECT FROM account WHERE balance = 7);
        \sleep 200 ms
        COMMIT;";
    std::fs::write(&script, claim).unwrap();
    std::fs::write(&invariants, "SELECT count(*) < 2 FROM account WHERE balance = 7").unwrap();
    let [script, invariants] = [&script, &invariants].map(|path| path.to_str().unwrap());
    let (code, printed) =
        scripts(&["-f", script, "--invariants", invariants, "-c2", "--isolation=repeatable-read"]);
    assert_eq!(code, Some(1), "{printed}");
    for expected in ["they keep it", "returned [INSERT 0 1]", "it returns [INSERT 0 0]"] {
        assert!(printed.contains(expected), "{printed}");
    }
}

#[test]
fn a_run_that_proves_nothing_does_not_pass() {
    let idle = "SET work_mem = 64; BEGIN; DELETE FROM account; ROLLBACK;
        DELETE FROM account WHERE id = 0;\n\\sleep 1";
    for (script, invariants, expected) in [
        (idle, "SELECT true", "no transaction that read or wrote a row committed"),
        ("SELECT 1;\n\\sleep 1", "SELECT true LIMIT 0", "invariants:1: the condition returned no"),
        ("SELECT 1", "-- none", "invariants: the file has no SQL"),
        ("SELECT 1", "SET work_mem = 64", "invariants:1: an invariant must be one query"),
        ("SELECT 1", "SELECT NULL::bool", "before any script has run"),
        ("SELECT 1;\nTABLE missing", "SELECT true", "file:2: 42P01"),
        ("TABLE account \\gset", "SELECT true", "file:1: \\gset needs one row"),
        ("BEGIN", "SELECT true", "file: the script ends within a transaction"),
    ] {
        let (code, printed) = with_texts(script, invariants);
        assert!(code == Some(2) && printed.contains(expected), "{expected}: {printed}");
    }
}

#[test]
fn branches_and_variables_reach_the_database() {
    let script = r"\set step :step + 1
        \if :step = 1
            \set n 1
        \elif :step = 2
            SELECT 0 AS n \; SELECT :n::int * 10 + :scale AS n, false AS no \gset last_
            \if :last_no
                \set n 0
            \else
                \set n :last_n * 10 \
                    + :client_id
            \endif
        \else
            UPDATE account SET balance = :n WHERE id = 20;
        \endif";
    let (code, printed) = with_texts(script, "SELECT * FROM account WHERE balance <> 1000");
    assert!(code == Some(1) && printed.contains("hold\n  id = 20, balance = 120\n"), "{printed}");
    for expected in ["No concurrent transaction", "T1  UPDATE account SET balance = 120 WHERE"] {
        assert!(printed.contains(expected), "{printed}");
    }
}

#[test]
fn commands_end_outside_quotes_in_every_encoding() {
    let commands = [
        r#"SELECT 'é;''\', E'\';', "a;", $x$ $$; $x$, a$b$"#,
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC\nSELECT CASE WHEN true THEN 1 END; END",
        "END",
    ];
    let text = format!("-- it's\n/* /* ; */ ' */ {}", commands.join(";;\n"));
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
        let script = Script::parse("f", bytes).unwrap();
        assert_eq!(
            Vec::from_iter(script.commands.iter().map(|it| &it.place)),
            ["f:2", "f:3", "f:5"]
        );
        for (found, expected) in script.commands.iter().zip(commands) {
            assert!(matches!(&found.action, Action::Sql { text, .. } if text == expected));
        }
    }
}

#[test]
fn a_mistake_names_its_file_and_line() {
    let deep = format!("\\set x {}", "(".repeat(5_000));
    for (line, expected) in [
        (&b"\\shell ls"[..], "\\shell is not supported"),
        (b"\\set x permute(1, 2)", "\"permute\" is not supported"),
        (b"\\set x random(1)", "wrong number of arguments"),
        (b"\\set x 1 +", "incomplete"),
        (b"\\sleep 1 h", "expected \\sleep"),
        (b"\\gset", "must follow a query"),
        (b"\\if 1", "no \\endif"),
        (b"\\else", "no \\if"),
        (b"SELECT 'a;", "not closed"),
        (b"COPY t FROM stdin;", "use INSERT"),
        (b"SELECT '\xe9';", "UTF-8"),
        (deep.as_bytes(), "tokens"),
    ] {
        let error =
            Script::parse("f", &[b"\\set a 1\n", line, b"\nSELECT 1"].concat()).unwrap_err();
        let error = format!("{error:#}");
        assert!(error.starts_with("f:2: ") && error.contains(expected), "{error}");
    }
}

fn evaluate(text: &str, rng: &SeedRng) -> anyhow::Result<Value> {
    Expression::parse(text).unwrap().evaluate(&Variables::default(), rng)
}

#[test]
fn expressions_have_the_values_that_pgbench_15_gives() {
    let rng = SeedRng::stream(1, "test", 0);
    for (text, expected) in [
        ("2 + 3 * -4 - 7 / 2 % 2", "-11"),
        ("1 | 6 & 3 << 1 + 1 # 5", "9"),
        ("~1 + 2", "-4"),
        ("-9223372036854775808", "-9223372036854775808"),
        ("0.1 + 2e-1", "0.3"),
        ("int(5.4 + 3.3) + int(2.5)", "11"),
        ("NOT 1 > 2 AND 1 != 1.0 IS NOT TRUE", "true"),
        ("true OR 1 / 0 = 1", "true"),
        ("NULL OR true", "NULL"),
        ("1 + NULL ISNULL", "true"),
        ("CASE WHEN 0 THEN 1 / 0 WHEN 0.5 THEN 2 ELSE 3 END", "2"),
        ("greatest(1, 3, 2.5) / 2 + least(7, 9) / 2", "4.5"),
        ("abs(mod(-7, 4)) * pow(2, 3) + sqrt(exp(ln(4))) + PI()", "29.1415926535898"),
        ("hash(10, 7)", "6238128896627759358"),
        ("hash_fnv1a(-10, 7)", "7228704427673388291"),
    ] {
        assert_eq!(evaluate(text, &rng).unwrap().to_string(), expected, "{text}");
    }
    for text in ["1 / 0", "1 % 0", "9223372036854775807 + 1", "random(2, 1)", ":x", "1 AND true"] {
        assert!(evaluate(text, &rng).is_err(), "{text}");
    }
}

#[test]
fn random_functions_follow_their_distributions() {
    let rng = SeedRng::stream(1, "test", 0);
    for (text, expected) in [
        ("random(1, 4)", [1_000, 1_000, 1_000, 1_000]),
        ("random_exponential(1, 4, 2)", [1_820, 1_104, 670, 406]),
        ("random_gaussian(1, 4, 2)", [570, 1_430, 1_430, 570]),
        ("random_zipfian(1, 4, 2)", [2_810, 702, 312, 176]),
    ] {
        let mut counts = [0u32; 4];
        for _ in 0..4_000 {
            counts[evaluate(text, &rng).unwrap().int().unwrap() as usize - 1] += 1;
        }
        let is_close = counts.iter().zip(expected).all(|(count, mean)| count.abs_diff(mean) < 100);
        assert!(is_close, "{text}: {counts:?}");
    }
}
