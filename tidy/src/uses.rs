//! Extracts a file's references to its own crate: paths that begin with `crate::` or `super::`.

/// Path segments from the crate root.
pub(crate) type Path<'s> = Vec<&'s str>;

/// Returns a file's crate directory and module path, or `None` for test code and non-module files.
pub(crate) fn module_of(file: &str) -> Option<(&str, Path<'_>)> {
    let (root, rest) = file.strip_suffix(".rs")?.split_once("/src/")?;
    let mut module: Path = rest.split('/').collect();
    module.pop_if(|last| matches!(*last, "mod" | "lib" | "main"));
    let is_test = module.contains(&"tests") || module.contains(&"testing");
    (!is_test).then_some((root, module))
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns each path in a module's code with its position. Expands brace groups.
pub(crate) fn paths<'s>(code: &'s str, module: &[&'s str]) -> Vec<(usize, Path<'s>)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..at].ends_with(|c| is_word(c) || c == ':') {
            tree(&code[at..], module.to_vec(), &mut |path| found.push((at, path)));
        }
    }
    found.sort();
    found
}

/// Parses the rest of a use tree, including brace groups. Returns the remaining text.
fn tree<'s>(mut text: &'s str, mut path: Path<'s>, found: &mut dyn FnMut(Path<'s>)) -> &'s str {
    loop {
        text = text.trim_start();
        if let Some(mut rest) = text.strip_prefix('{') {
            while !rest.trim_start().starts_with('}') {
                rest = tree(rest, path.clone(), found);
                // Past `as name`, or `*`.
                rest = rest.trim_start_matches(|c| c != ',' && c != '}');
                let Some(next) = rest.strip_prefix(',') else { break };
                rest = next;
            }
            return rest.trim_start().strip_prefix('}').unwrap_or(rest);
        }
        let (name, rest) = text.split_at(text.find(|c| !is_word(c)).unwrap_or(text.len()));
        match name {
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" | "" => {}
            name => path.push(name),
        }
        let Some(rest) = rest.strip_prefix("::") else {
            found(path);
            return rest;
        };
        text = rest;
    }
}

#[test]
fn every_way_to_name_a_module_is_seen() {
    let code = "use crate::{a, b::{self, c as x, d::*,}, e}; use crate::f::g; super::h::i::<T>(); super::super::j(); xcrate::k";
    let found: Vec<String> =
        paths(code, &["m", "n"]).into_iter().map(|(_, path)| path.join("::")).collect();
    assert_eq!(found, ["a", "b", "b::c", "b::d", "e", "f::g", "m::h::i", "j"]);
    assert_eq!(module_of("sql/exec/src/op/mod.rs"), Some(("sql/exec", vec!["op"])));
    assert_eq!(module_of("kv/src/store/tests.rs"), None);
}
