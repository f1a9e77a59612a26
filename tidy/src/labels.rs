//! Checks the names of invariants, which consist of a topic and a number, as in LOG-3.
//!
//! A list item in a comment defines a name: `- TOPIC-1. …`. Each topic belongs to one file, so a
//! name is unique in the workspace. Any other use of a name in a comment or a page cites it.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::sources;

/// Standards and other terms that have the form of a name.
const OTHER_TOPICS: &[&str] = &["CRC", "PL", "SHA", "UTF"];

/// Returns the topic of a word that has the form of a name.
fn topic(word: &str) -> Option<&str> {
    let (topic, number) = word.rsplit_once('-')?;
    let is_topic = topic.len() > 1 && topic.bytes().all(|c| c.is_ascii_uppercase() || c == b'-');
    (is_topic && is_number(number) && !OTHER_TOPICS.contains(&topic)).then_some(topic)
}

fn is_number(text: &str) -> bool {
    (1..=2).contains(&text.len()) && text.bytes().all(|c| c.is_ascii_digit())
}

/// Returns the words of a line outside backticks.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_');
    line.split('`').step_by(2).flat_map(move |text| text.split(is_separator))
}

/// Returns the label with which a list item begins.
fn item_label(line: &str) -> Option<&str> {
    let item = line.trim_start_matches([' ', '/', '!']).strip_prefix("- ")?;
    Some(item.split_once(['.', ':'])?.0)
}

/// Checks files, given as paths and prose. Returns the number of invariants, and the violations.
fn check(files: &[(&str, &str)]) -> (usize, Vec<String>) {
    let lines =
        || files.iter().flat_map(|(path, prose)| prose.lines().zip(1..).map(|line| (*path, line)));
    let (mut homes, mut names, mut violations) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    for (path, (line, number)) in lines() {
        let Some(name) = item_label(line) else { continue };
        if let Some(topic) = topic(name) {
            let home = *homes.entry(topic).or_insert(path);
            if !names.insert(name) || home != path {
                violations.push(format!("{path}:{number}: {name} or its topic is taken in {home}"));
            }
        } else if name.strip_prefix(|c: char| c.is_ascii_uppercase()).is_some_and(is_number) {
            violations.push(format!("{path}:{number}: {name} needs a topic, as in LOG-3"));
        }
    }
    for (path, (line, number)) in lines() {
        let unknown = words(line).filter(|word| topic(word).is_some() && !names.contains(word));
        violations.extend(unknown.map(|name| format!("{path}:{number}: no invariant is {name}")));
    }
    (names.len(), violations)
}

#[test]
fn every_name_stands_for_one_invariant() {
    let files = sources().iter().filter(|file| !file.path.starts_with("tidy/"));
    let files: Vec<_> = files.map(|file| (file.path.as_str(), file.prose.as_str())).collect();
    let (invariants, violations) = check(&files);
    assert!(invariants > 200, "implausibly few found");
    assert!(violations.is_empty(), "names of invariants:\n{}", violations.join("\n"));
}

#[test]
fn taken_unknown_and_bare_names_are_found() {
    let violations = |text| check(&[("a.rs", "//! - RAFT-LOG-1. One."), ("b.rs", text)]).1.len();
    assert_eq!(violations("// Syncs UTF-8 (RAFT-LOG-1), unlike `GMT-2`.\n//! - LOG-1: Two."), 0);
    for wrong in ["// See RAFT-LOG-2.", "//! - RAFT-LOG-2. Two.", "//! - I1. Two."] {
        assert_eq!(violations(wrong), 1, "{wrong}");
    }
    assert_eq!(violations("//! - LOG-1. One.\n//! - LOG-1. Two."), 1);
}
