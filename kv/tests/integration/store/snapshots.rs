//! Interrupts a snapshot installation at every step.

use super::scripts::World;

/// Stages a snapshot durably on node 2, installs `batches` batches, runs the script `then`, and
/// returns each node's final contents.
fn life(batches: usize, then: &str) -> Vec<String> {
    let keys = |names: &str| -> String {
        names.chars().map(|name| format!("put {name} on=n3\n")).collect()
    };
    let script = format!(
        "logs 8\ntick 30\n{}\nput y on=n3\nsync\ncut n2\n{}\ndelete y on=n3\ntick 50\nsync\ntick 1\n{}\nsync\ntick 20\nheal\ntick 3\n\
         slow n2\nsync n2\nportion n2 {batches}\n{then}\n{}put z on=n3\ntick 5\nkeys\n---\n",
        keys("ab"),
        keys("cdefg"),
        keys("hijklm"),
        "tick 10\nsync\n".repeat(8),
    );
    let shown = goldenscript::generate(&mut World::new(), &script).unwrap();
    let found = shown.lines().filter(|line| line.contains("applied ") && line.starts_with('n'));
    found.map(|line| line[4..].to_owned()).collect()
}

#[test]
fn replica_converges_after_an_interrupted_installation() {
    let mut ends = std::collections::BTreeSet::new();
    for batches in 0..18 {
        for then in [
            "lose n2\nstart n2".to_owned(),
            "kill n2\nstart n2".to_owned(),
            format!("lose n2 seed={batches}\nstart n2"),
            format!("lose n2 seed={}\nstart n2", 100 + batches),
            // Crash after the engine sync.
            "sync n2\nlose n2\nstart n2".to_owned(),
        ] {
            let found = life(batches, &then);
            assert_eq!(found.len(), 3, "{batches} {then}");
            assert!(found.iter().all(|line| *line == found[0]), "{batches} {then}: {found:?}");
            assert!(found[0].ends_with(": a b c d e f g h i j k l m z"), "{found:?}");
            ends.insert(found[0].clone());
        }
    }
    assert_eq!(ends.len(), 1, "no life needs more entries than the others: {ends:?}");
}
