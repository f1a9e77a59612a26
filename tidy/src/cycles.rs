//! Checks that sibling modules have no dependency cycles, at any depth.
//!
//! A module uses a sibling if any code in it names an item in that sibling. Parents and children
//! may use each other, since a parent declares its children and holds their shared code.
//!
//! Not detected: method calls that do not name the module of the `impl`, and names imported through
//! a parent's `use`.

use std::collections::BTreeMap;

use crate::source::{Source, sources};
use crate::uses::{module_of, paths};

/// For each module, the siblings that it uses, with one source location each.
type Uses = BTreeMap<String, BTreeMap<String, String>>;

fn uses_of(files: &[Source]) -> Uses {
    let mut uses = Uses::new();
    for file in files {
        let Some((root, module)) = module_of(&file.path) else { continue };
        let code = file.shipped();
        for (at, path) in paths(&code, &module) {
            let Some(depth) = module.iter().zip(&path).position(|(own, used)| own != used) else {
                continue;
            };
            let name = |path: &[&str]| format!("{root}::{}", path[..=depth].join("::"));
            let line = || format!("{}:{}", file.path, file.line(at));
            uses.entry(name(&module)).or_default().entry(name(&path)).or_insert_with(line);
        }
    }
    uses
}

/// Returns the shortest cycle through `start`, one line per edge. Visits only modules that sort
/// after `start`, so that each cycle is reported once.
fn cycle(uses: &Uses, start: &String) -> Option<String> {
    let mut ways = vec![(start, String::new())];
    let mut next = 0;
    while let Some((module, way)) = ways.get(next).cloned() {
        for (used, line) in uses.get(module).into_iter().flatten() {
            let way = format!("{way}\n  {line}: {module} uses {used}");
            if used == start {
                return Some(way);
            }
            if used > start && ways.iter().all(|(seen, _)| *seen != used) {
                ways.push((used, way));
            }
        }
        next += 1;
    }
    None
}

fn cycles(uses: &Uses) -> Vec<String> {
    uses.keys().filter_map(|module| cycle(uses, module)).collect()
}

#[test]
fn no_modules_use_one_another_in_a_cycle() {
    let uses = uses_of(sources());
    assert!(uses.len() > 500, "implausibly few found");
    let cycles = cycles(&uses);
    assert!(cycles.is_empty(), "module cycles; extract the shared code:{}", cycles.join("\n"));
}

#[test]
fn a_cycle_is_found_however_deep_it_lies() {
    let cycles_with = |last: &str| {
        cycles(&uses_of(&[
            Source::rust("k/src/m/mod.rs", "use self::a::A; use crate::m::c::C;"),
            Source::rust("k/src/m/a/deep.rs", "use super::super::b::B; use super::A;"),
            Source::rust("k/src/m/b.rs", "fn f() { crate::m::c::g() }"),
            Source::rust("k/src/m/c.rs", last),
        ]))
    };
    assert_eq!(cycles_with("use super::Shared;"), [""; 0]);
    assert_eq!(cycles_with("#[cfg(test)]\nmod tests { use crate::m::a::A; }"), [""; 0]);
    let cycle = "\n  k/src/m/a/deep.rs:1: k::m::a uses k::m::b\
                  \n  k/src/m/b.rs:1: k::m::b uses k::m::c\
                  \n  k/src/m/c.rs:1: k::m::c uses k::m::a";
    assert_eq!(cycles_with("use super::{Shared, a::A};"), [cycle]);
}
