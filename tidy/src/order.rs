//! Checks that each module uses only those that `lib.rs` lists before it.
//!
//! A crate with several modules must say "in reading order" in the documentation of its `lib.rs`.
//! Test-only code is exempt.

use std::collections::BTreeMap;

use crate::source::{Source, sources};
use crate::uses::{module_of, paths};

/// The workspace crates to check.
const CRATES: [&str; 29] = [
    "kv",
    "kv/fjall",
    "txn",
    "node",
    "cli/client",
    "cli/migrate",
    "cli/shell",
    "cli/transfer",
    "cli/workload",
    "jepsen-style-tests",
    "sql",
    "sql/auth",
    "sql/values",
    "sql/catalog",
    "sql/functions",
    "sql/parse",
    "sql/plan",
    "sql/planner",
    "sql/exec",
    "sql/testing",
    "sql/records",
    "sql/catalog-store",
    "sql/monitoring",
    "sql/settings",
    "sql/statement",
    "sql/ddl",
    "sql/backup",
    "sql/replication",
    "tidy",
];

/// The modules that a `lib.rs` declares, in its order.
fn modules(lib: &Source) -> Vec<String> {
    let code = lib.shipped();
    let words: Vec<&str> = code.split_inclusive([' ', '\n', ';']).collect();
    let mut modules = Vec::new();
    for pair in words.windows(2) {
        if pair[0].trim() == "mod"
            && let Some(name) = pair[1].strip_suffix(';')
        {
            modules.push(name.to_owned());
        }
    }
    modules
}

fn violations(root: &str) -> Vec<String> {
    let src = format!("{root}/src/");
    let files = || sources().iter().filter(|file| file.path.starts_with(&src));
    let Some(lib) = files().find(|file| file.path == format!("{src}lib.rs")) else {
        return vec![format!("{src}lib.rs is missing")];
    };
    let modules = modules(lib);
    if modules.len() > 1 && !lib.prose.contains("in reading order") {
        return vec![format!("{src}lib.rs does not say that its modules are in reading order")];
    }
    let rank: BTreeMap<&str, usize> =
        modules.iter().enumerate().map(|(rank, name)| (name.as_str(), rank)).collect();
    let mut violations = Vec::new();
    for file in files() {
        let Some((_, path)) = module_of(&file.path) else { continue };
        let Some((module, own)) = path.first().and_then(|top| rank.get_key_value(top)) else {
            continue;
        };
        for (at, used) in paths(&file.shipped(), &path) {
            if let Some(used) = used.first()
                && rank.get(used).is_some_and(|rank| rank > own)
            {
                violations.push(format!(
                    "{}:{}: `{module}` uses `{used}`, which {src}lib.rs lists after it",
                    file.path,
                    file.line(at)
                ));
            }
        }
    }
    violations
}

#[test]
fn modules_use_only_those_listed_before_them() {
    let violations: Vec<String> = CRATES.iter().flat_map(|root| violations(root)).collect();
    assert!(
        violations.is_empty(),
        "move the misplaced code, or reorder the modules in lib.rs:\n{}",
        violations.join("\n")
    );
}
