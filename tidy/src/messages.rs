//! Checks that log messages are constant. Debug bundles keep messages and redact fields, so a value
//! in a message could disclose user data.

use crate::source::{Source, root, sources};

const CHECKED: [&str; 4] = ["kv/", "txn/", "sql/", "node/"];
/// Code whose messages name only nodes, ranges and files, or that the bundle redacts as a whole.
const MAY_FORMAT: [&str; 10] = [
    "kv/src/service/health/",
    "kv/src/store/clock_bound.rs",
    "kv/src/store/consistency.rs",
    "kv/src/store/shared.rs",
    "kv/src/store/stall.rs",
    "node/src/pki/",
    "node/src/real/files.rs",
    "node/src/real/temp_files.rs",
    "node/src/real_node/mod.rs",
    "node/src/setup/",
];

/// Returns whether the macro call at the start of `text` has a format string with a placeholder.
/// `code` is the same text with its strings blanked.
fn has_placeholder(code: &str, text: &str) -> bool {
    let mut depth = 0;
    for pair in code.bytes().zip(text.bytes()) {
        match pair {
            (b'(', _) => depth += 1,
            (b')', _) if depth == 1 => break,
            (b')', _) => depth -= 1,
            (b' ', b'{') if depth == 1 => return true,
            _ => {}
        }
    }
    false
}

#[test]
fn log_messages_are_constant() {
    let mut violations = Vec::new();
    for file in sources() {
        let is_in = |paths: &[&str]| paths.iter().any(|path| file.path.starts_with(path));
        if !is_in(&CHECKED) || is_in(&MAY_FORMAT) || !file.code.contains("tracing::") {
            continue;
        }
        let text = std::fs::read_to_string(root().join(&file.path)).unwrap();
        for name in ["error!(", "warn!(", "info!(", "debug!(", "trace!(", "event!("] {
            let calls = file.code.match_indices(name).map(|(at, _)| at);
            let formatted = calls.filter(|at| has_placeholder(&file.code[*at..], &text[*at..]));
            violations.extend(formatted.map(|at| format!("{}:{}", file.path, file.line(at))));
        }
    }
    assert!(violations.is_empty(), "put the values of these messages in fields: {violations:#?}");
}

#[test]
fn only_placeholders_in_the_message_count() {
    let check = |text| has_placeholder(&Source::rust("a.rs", text).code, text);
    assert!(check(r#"warn!(a = f(), "bad (key) {key}")"#));
    assert!(!check(r#"warn!(a = format!("{key}"), "bad"); f("{b}")"#));
}
