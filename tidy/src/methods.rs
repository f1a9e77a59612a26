//! Limits the number of files that add methods to one type. Method calls need no import, so a type
//! that spreads over many files hides dependencies from the checks of module order and cycles.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Source, sources};

/// Maximum files with an inherent `impl` block for one type.
const FILES_MAX: usize = 12;

/// Returns the types that have an inherent `impl` block in `code`.
fn implemented_types(code: &str) -> impl Iterator<Item = String> {
    code.match_indices("impl").filter_map(|(at, keyword)| {
        let before = code[..at].rsplit('\n').next()?;
        let header = code[at + keyword.len()..].split('{').next()?;
        if !before.trim().is_empty() || !header.starts_with([' ', '<']) {
            return None;
        }
        let header = without_generics(header);
        let mut words = header.split_whitespace().take_while(|word| *word != "where");
        let (path, is_trait) = (words.next()?, words.next().is_some());
        path.rsplit("::").next().filter(|_| !is_trait).map(str::to_owned)
    })
}

fn without_generics(header: &str) -> String {
    let (mut depth, mut plain) = (0, String::new());
    for char in header.replace("->", "").chars() {
        match char {
            '<' => depth += 1,
            '>' => depth -= 1,
            _ if depth == 0 => plain.push(char),
            _ => {}
        }
    }
    plain
}

/// Describes each type over the limit. Types of one crate that share a name count together.
fn violations(sources: &[Source]) -> Vec<String> {
    let mut files: BTreeMap<(&str, String), BTreeSet<&str>> = BTreeMap::new();
    for file in sources {
        let Some((package, _)) = file.path.split_once("/src/") else { continue };
        for name in implemented_types(&file.code) {
            files.entry((package, name)).or_default().insert(&file.path);
        }
    }
    files
        .into_iter()
        .filter(|(_, files)| files.len() > FILES_MAX)
        .map(|((_, name), files)| format!("{name} has methods in {} files: {files:?}", files.len()))
        .collect()
}

#[test]
fn no_type_has_methods_in_too_many_files() {
    let violations = violations(sources());
    assert!(
        violations.is_empty(),
        "the limit is {FILES_MAX} files: use free functions or a new type\n{}",
        violations.join("\n")
    );
}

#[test]
fn inherent_blocks_count_and_trait_blocks_do_not() {
    let files = |count, code| -> Vec<Source> {
        (0..count).map(|n| Source::rust(&format!("a/src/{n}.rs"), code)).collect()
    };
    let inherent = "impl<F: Fn() -> u8> super::Wide<'_, F>\nwhere F: Send {}";
    assert!(violations(&files(FILES_MAX, inherent)).is_empty());
    assert!(violations(&files(FILES_MAX + 1, inherent))[0].starts_with("Wide has methods in 13"));
    assert!(violations(&files(FILES_MAX + 1, "impl From<u8> for Wide {}")).is_empty());
}
