//! Tries every access path on every kind of object with every privilege, and compares the outcomes
//! with PostgreSQL 15's, or with those of 18 where a file says so.
//!
//! `testdata/privileges/NAME.matrix` defines the axes, one `keyword: SQL` per line. `@` stands for
//! the object and `;;` separates statements.
//!
//! | keyword | meaning |
//! |---|---|
//! | `setup` | runs once, as a superuser |
//! | `object` | a value of `@` |
//! | `grant` | gives `matrix_user` a privilege; the first column has none |
//! | `revoke` | undoes any `grant` |
//! | `path` | runs as `matrix_user`, in a transaction that is rolled back |
//! | `skip` | a path, with `@` replaced, on which Meridian is known to differ |
//!
//! `NAME.answers` has a line for each object and path, with an outcome for each privilege: `ok`,
//! the rows, `-` for 42501, or `!` and another SQLSTATE. To record it again, set `RECORD` to the
//! connection string of a superuser on a scratch PostgreSQL server. `ONLY` selects files by name.

use std::path::Path;
use std::process::Command;

use super::Runner;

const PROLOGUE: &str = "create role matrix_owner; create role matrix_user; \
    create role matrix_other; grant all on schema public to public";

/// A statement of the generated script.
struct Step {
    sql: String,
    /// For an access path, its line in the answers.
    line: Option<usize>,
}

/// Returns the script of a matrix and the titles of its lines.
fn generate(matrix: &str) -> (Vec<Step>, Vec<String>) {
    let axis = |keyword: &str| -> Vec<&str> {
        matrix.lines().filter_map(|line| line.strip_prefix(keyword)).collect()
    };
    let plain = |sql: &str| Step { sql: sql.to_owned(), line: None };
    let mut steps: Vec<Step> = [PROLOGUE].into_iter().chain(axis("setup: ")).map(plain).collect();
    let mut titles = Vec::new();
    for object in axis("object: ") {
        let of_object = |keyword: &str| -> Vec<String> {
            axis(keyword).iter().map(|sql| sql.replace('@', object)).collect()
        };
        let mut paths = of_object("path: ");
        paths.retain(|path| !axis("skip: ").contains(&path.as_str()));
        for grant in [String::new()].into_iter().chain(of_object("grant: ")) {
            steps.push(plain(&grant));
            for (path, line) in paths.iter().zip(titles.len()..) {
                steps.push(plain("begin ;; set local session authorization matrix_user"));
                steps.push(Step { sql: path.clone(), line: Some(line) });
                steps.push(plain("rollback"));
            }
            steps.extend(of_object("revoke: ").iter().map(|sql| plain(sql)));
        }
        titles.extend(paths);
    }
    (steps, titles)
}

fn outcome(step: &Step, state: &str, rows: &[String]) -> String {
    assert!(step.line.is_some() || state == "00000", "{}: {state}", step.sql);
    match state {
        "00000"
            if rows.is_empty()
                || step.sql.starts_with("copy")
                || step.sql.starts_with("explain") =>
        {
            "ok".to_owned()
        }
        "00000" => rows.join(",").replace(' ', "_"),
        "42501" => "-".to_owned(),
        other => format!("!{other}"),
    }
}

async fn run_on_meridian(steps: &[Step]) -> Vec<String> {
    let (mut runner, mut outcomes) = (Runner::new(), Vec::new());
    for step in steps {
        outcomes.push(match runner.run(&step.sql.replace(";;", ";")).await {
            Ok(output) => {
                let rows: Vec<String> = output.rows.iter().map(|row| row.join("|")).collect();
                outcome(step, "00000", &rows)
            }
            Err((_, error)) => outcome(step, error.state.as_str(), &[]),
        });
    }
    outcomes
}

fn run_on_postgres(connection: &str, steps: &[Step]) -> Vec<String> {
    let mut script = "\\set home :DBNAME\n\\set ON_ERROR_STOP on\n\
        create database privilege_matrix;\n\\c privilege_matrix\n\\set ON_ERROR_STOP off\n"
        .to_owned();
    for step in steps {
        let data = if step.sql.ends_with("from stdin") { "\\.\n" } else { "" };
        script += &format!("{};\n{data}\\echo =state :SQLSTATE\n", step.sql.replace(";;", "\\;"));
    }
    script += "\\c :home\ndrop database privilege_matrix;\n";
    script += "drop role matrix_owner, matrix_user, matrix_other;\n";
    let path = std::env::temp_dir().join(format!("privilege-matrix-{}.sql", std::process::id()));
    std::fs::write(&path, script).expect("writes the script");
    let output = Command::new("psql")
        .args(["-XqAt", "-Pnull=NULL", "-d", connection, "-f"])
        .arg(&path)
        .output();
    std::fs::remove_file(&path).expect("removes the script");
    let (mut outcomes, mut rows) = (Vec::new(), Vec::new());
    for line in String::from_utf8_lossy(&output.expect("runs psql").stdout).lines() {
        match line.strip_prefix("=state ") {
            Some(state) => {
                outcomes.push(outcome(&steps[outcomes.len()], state, &std::mem::take(&mut rows)))
            }
            None => rows.push(line.to_owned()),
        }
    }
    assert_eq!(outcomes.len(), steps.len(), "psql ended early");
    outcomes
}

/// Arranges the outcomes in lines. A path that fails with every privilege does not apply to the
/// object, and it does not matter which error is found first.
fn tabulate(steps: &[Step], titles: &[String], outcomes: Vec<String>) -> Vec<String> {
    let mut lines = vec![Vec::new(); titles.len()];
    for (step, outcome) in steps.iter().zip(outcomes) {
        if let Some(line) = step.line {
            lines[line].push(outcome);
        }
    }
    let mut table = Vec::new();
    for (title, line) in titles.iter().zip(lines) {
        let fails =
            line.iter().all(|outcome| outcome.starts_with(['-', '!']) && outcome != "!XX000");
        let is_inapplicable = fails && line.iter().any(|outcome| outcome != "-");
        table.push(format!(
            "{title} => {}",
            if is_inapplicable { "fails".to_owned() } else { line.join(" ") }
        ));
    }
    table
}

#[tokio::test(start_paused = true)]
async fn privilege_matrix_matches_postgres() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/privileges");
    let only = std::env::var("ONLY").unwrap_or_default();
    let mut differences = Vec::new();
    let names = "relations columns sequences routines schemas owners policies large_objects \
        expressions restricted types languages all_data triggers newer_writes";
    for name in names.split(' ') {
        if !name.contains(&only) {
            continue;
        }
        let matrix = std::fs::read_to_string(folder.join(format!("{name}.matrix")));
        let (steps, titles) = generate(&matrix.expect("reads the matrix"));
        let answers = folder.join(format!("{name}.answers"));
        if let Ok(connection) = std::env::var("RECORD") {
            let table = tabulate(&steps, &titles, run_on_postgres(&connection, &steps));
            std::fs::write(&answers, table.join("\n") + "\n").expect("writes the answers");
        }
        let expected = std::fs::read_to_string(answers).expect("reads the answers");
        let found = tabulate(&steps, &titles, run_on_meridian(&steps).await);
        assert_eq!(expected.lines().count(), found.len(), "{name} must be recorded again");
        for (expected, found) in expected.lines().zip(found) {
            if expected != found {
                let outcomes = found.rsplit(" => ").next().unwrap_or_default();
                differences.push(format!("{name}: {expected}\n    found {outcomes}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
