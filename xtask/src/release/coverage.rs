//! Tests that a release leaves out no long task and no ignored test.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::steps::STEPS;
use crate::tasks::{self, GROUPS};

/// The tasks that no step runs, with the reasons. CI is responsible for the group `Checks`.
const EXEMPT_TASKS: &[(&str, &str)] = &[
    ("backup-s3", "part of `processes`"),
    ("bench", "`figures` runs its cases, those with large data too"),
    ("postgres-exporter", "part of `processes`"),
    ("prometheus", "part of `processes`"),
    ("terminal", "part of `processes`"),
    ("upgrade", "`upgrade-release` runs the same script from the real binary"),
    ("traces", "compares two commits of a refactoring"),
    ("node", "a tool for scripts"),
    ("hot-functions", "writes a source file"),
    ("write-fixtures", "writes the files that `fixtures` checks"),
    ("build-times", "a measurement without a limit"),
    ("package", "`check-packages` builds the packages"),
];

/// The ignored tests that no step runs, with the reasons.
const EXEMPT_TESTS: &[(&str, &str)] = &[];

/// A test function.
#[derive(Debug)]
struct Test {
    package: String,
    /// The name of an integration test, or `lib`.
    target: String,
    /// The path within the target, without inline modules.
    name: String,
    is_ignored: bool,
}

/// The tests that a `cargo test` command selects.
#[derive(Debug, Default)]
struct Selection<'a> {
    packages: Vec<&'a str>,
    target: Option<&'a str>,
    filters: Vec<&'a str>,
    skipped: Vec<&'a str>,
    omits_ordinary: bool,
    has_ignored: bool,
}

impl Selection<'_> {
    fn parse(command: &str) -> Option<Selection<'_>> {
        let mut words = command.split_once("cargo test ")?.1.split(' ');
        let mut selection = Selection::default();
        while let Some(word) = words.next() {
            match word {
                "-p" => selection.packages.extend(words.next()),
                "--test" => selection.target = words.next(),
                "--lib" => selection.target = Some("lib"),
                "--skip" => selection.skipped.extend(words.next()),
                "--ignored" => (selection.has_ignored, selection.omits_ordinary) = (true, true),
                "--include-ignored" => selection.has_ignored = true,
                "--" | "--release" | "--locked" | "--nocapture" | "--test-threads=1" => {}
                _ if word.starts_with('-') => panic!("unknown flag {word} in {command}"),
                _ => selection.filters.push(word),
            }
        }
        Some(selection)
    }

    /// Returns whether the command would run the test without its filters.
    fn offers(&self, test: &Test) -> bool {
        self.packages.contains(&test.package.as_str())
            && self.target.is_none_or(|target| target == test.target)
            && if test.is_ignored { self.has_ignored } else { !self.omits_ordinary }
    }

    fn runs(&self, test: &Test) -> bool {
        let matches = |patterns: &[&str]| patterns.iter().any(|it| test.name.contains(it));
        self.offers(test)
            && (self.filters.is_empty() || matches(&self.filters))
            && !matches(&self.skipped)
    }
}

/// Returns the tasks that the steps run, directly or through other tasks.
fn tasks_of_steps() -> BTreeSet<&'static str> {
    let (mut names, mut lines) = (BTreeSet::new(), Vec::new());
    lines.extend(STEPS.iter().flat_map(|step| step.commands));
    while let Some(line) = lines.pop() {
        for call in str::split(line, "cargo xtask ") {
            let task = tasks::all().find(|task| call.split(' ').next() == Some(task.name));
            lines.extend(
                task.filter(|it| names.insert(it.name)).into_iter().flat_map(|it| it.commands),
            );
        }
    }
    names
}

/// Returns the names of the test functions in a source file, and whether each is ignored.
fn test_functions(source: &str) -> Vec<(&str, bool)> {
    let (mut functions, mut is_test, mut is_ignored) = (Vec::new(), false, false);
    for line in source.lines().map(str::trim_start) {
        is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
        is_ignored |= line.starts_with("#[ignore")
            || line.starts_with("#[cfg_attr(") && line.contains(", ignore");
        if let Some(rest) = line.trim_start_matches("async ").strip_prefix("fn ") {
            let name = rest.split('(').next().unwrap();
            functions.extend((is_test || is_ignored).then_some((name, is_ignored)));
            (is_test, is_ignored) = (false, false);
        }
    }
    functions
}

/// Collects the tests in the files at or below `path`, whose components begin with `src` or `tests`.
fn collect(package: &str, path: &Path, components: &[&str], tests: &mut Vec<Test>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()) {
            let stem = entry.file_stem().unwrap().to_str().unwrap();
            collect(package, &entry, &[components, &[stem]].concat(), tests);
        }
    } else if path.extension() == Some("rs".as_ref()) {
        let (target, modules) = match components {
            ["tests", target, modules @ ..] => (*target, modules),
            _ => ("lib", &components[1..]),
        };
        let modules = modules.iter().filter(|name| !["lib", "main", "mod"].contains(name));
        let prefix: String = modules.flat_map(|name| [*name, "::"]).collect();
        for (name, is_ignored) in test_functions(&fs::read_to_string(path).unwrap()) {
            let (package, target) = (package.to_owned(), target.to_owned());
            tests.push(Test { package, target, name: format!("{prefix}{name}"), is_ignored });
        }
    }
}

fn all_tests() -> Vec<Test> {
    let (root, mut tests) = (crate::workspace_root(), Vec::new());
    let manifest = |directory: &Path| fs::read_to_string(directory.join("Cargo.toml")).unwrap();
    let workspace = manifest(&root);
    let members = workspace.split_once("members = [").unwrap().1.split_once(']').unwrap().0;
    for member in members.split('"').skip(1).step_by(2).map(|member| root.join(member)) {
        let manifest = manifest(&member);
        let package = manifest.split_once("name = \"").unwrap().1.split_once('"').unwrap().0;
        for kind in ["src", "tests"] {
            collect(package, &member.join(kind), &[kind], &mut tests);
        }
    }
    tests
}

/// Asserts that the items without a step are exactly the exempt ones.
fn assert_exempt(left_out: &BTreeSet<&str>, exempt: &[(&str, &str)]) {
    let exempt: BTreeSet<_> = exempt.iter().map(|(name, _reason)| *name).collect();
    let missing: Vec<_> = left_out.difference(&exempt).collect();
    assert!(missing.is_empty(), "add a release step or an exemption for {missing:?}");
    let stale: Vec<_> = exempt.difference(left_out).collect();
    assert!(stale.is_empty(), "remove the exemptions of {stale:?}");
}

#[test]
fn each_long_task_is_in_a_step_or_exempt() {
    let groups = GROUPS.iter().filter(|(title, _)| *title != "Checks");
    let long: BTreeSet<_> = groups.flat_map(|(_, tasks)| *tasks).map(|task| task.name).collect();
    assert_exempt(&(&long - &tasks_of_steps()), EXEMPT_TASKS);
}

#[test]
fn each_ignored_test_is_in_a_step_or_exempt() {
    let (names, tests) = (tasks_of_steps(), all_tests());
    let commands = tasks::all().filter(|it| names.contains(it.name)).flat_map(|it| it.commands);
    let selections: Vec<_> = commands.filter_map(|command| Selection::parse(command)).collect();
    let is_left_out = |test: &&Test| test.is_ignored && !selections.iter().any(|it| it.runs(test));
    let left_out = tests.iter().filter(is_left_out).map(|test| test.name.as_str());
    assert_exempt(&left_out.collect(), EXEMPT_TESTS);
}

/// Cargo succeeds if a filter matches nothing, so a renamed test would silently empty its task.
#[test]
fn each_filter_of_a_task_matches_a_test() {
    let tests = all_tests();
    let commands = tasks::all().flat_map(|task| task.commands);
    for selection in commands.filter_map(|command| Selection::parse(command)) {
        assert!(tests.iter().any(|test| selection.runs(test)), "{selection:?}");
        for pattern in selection.filters.iter().chain(&selection.skipped) {
            let matches = |test: &Test| selection.offers(test) && test.name.contains(pattern);
            assert!(tests.iter().any(matches), "{pattern} in {selection:?}");
        }
    }
}

#[test]
fn a_command_runs_an_ignored_test_only_if_all_its_flags_admit_it() {
    let source = "#[test]\nfn a() {}\nfn helper() {}\n#[tokio::test]\n#[ignore]\nasync fn b() {}\n";
    assert_eq!(test_functions(source), [("a", false), ("b", true)]);
    let [package, target, name] = ["p", "t", "m::b"].map(String::from);
    let test = Test { package, target, name, is_ignored: true };
    for (flags, is_run) in [
        ("-p p --test t m:: -- --ignored", true),
        ("-p q -p p -- --include-ignored", true),
        ("-p p --test t m::", false),
        ("-p q --test t -- --ignored", false),
        ("-p p --lib -- --ignored", false),
        ("-p p other -- --ignored", false),
        ("-p p -- --ignored --skip ::b", false),
    ] {
        let command = format!("A=1 cargo test {flags}");
        assert_eq!(Selection::parse(&command).unwrap().runs(&test), is_run, "{flags}");
    }
}
