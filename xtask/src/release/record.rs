//! The last result of each step. The file is committed, so a release can resume on another machine.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;

use super::checkout::Checkout;
use super::steps::Step;
use crate::external::process::Result;

const FILE: &str = ".ci/release.tsv";
const HEADER: &str = "step\tresult\tbuild\tcommit\tseconds\tnote\tcommands\n";

/// The result of a step.
pub(super) struct Entry {
    passed: bool,
    /// The commit that the checked binary reports.
    pub(super) build: String,
    /// The commit for whose files the result holds.
    pub(super) commit: String,
    pub(super) seconds: u64,
    /// The reasons why the result was kept across changes.
    pub(super) note: String,
    commands: String,
}

impl Entry {
    pub(super) fn new(step: &Step, passed: bool, build: &str, commit: &str, seconds: u64) -> Entry {
        let (build, commit) = (build.to_owned(), commit.to_owned());
        Entry { passed, build, commit, seconds, note: String::new(), commands: commands(step) }
    }

    pub(super) fn result(&self) -> &'static str {
        if self.passed { "passed" } else { "failed" }
    }

    fn parse(line: &str) -> Option<(String, Entry)> {
        let fields: Vec<String> = line.split('\t').map(String::from).collect();
        let [step, result, build, commit, seconds, note, commands] = fields.try_into().ok()?;
        let (passed, seconds) = (result == "passed", seconds.parse().ok()?);
        let is_valid =
            (passed || result == "failed") && commit.chars().all(|c| c.is_ascii_hexdigit());
        is_valid.then_some((step, Entry { passed, build, commit, seconds, note, commands }))
    }
}

fn commands(step: &Step) -> String {
    step.command_lines().join("; ")
}

/// What the record says about a step on the current sources.
pub(super) enum State {
    Absent,
    /// A result, and the change that outdates it.
    Outdated(Entry, String),
    Current(Entry),
}

/// The record of a checkout.
pub(super) struct Record {
    pub(super) checkout: Checkout,
}

impl Record {
    pub(super) fn of(checkout: Checkout) -> Record {
        Record { checkout }
    }

    pub(super) fn state(&self, step: &Step) -> Result<State> {
        let Some(entry) = self.read()?.remove(step.name) else { return Ok(State::Absent) };
        if entry.commands != commands(step) {
            return Ok(State::Outdated(entry, "its commands have changed".into()));
        }
        Ok(match self.checkout.change_since(&entry.commit, step.inputs)? {
            Some(change) => State::Outdated(entry, change),
            None => State::Current(entry),
        })
    }

    /// Returns the steps that have not passed on the current sources.
    pub(super) fn unfinished<'a>(&self, steps: &[&'a Step]) -> Result<Vec<&'a Step>> {
        let mut unfinished = Vec::new();
        for step in steps {
            if !matches!(self.state(step)?, State::Current(entry) if entry.passed) {
                unfinished.push(*step);
            }
        }
        Ok(unfinished)
    }

    /// Declares that the changes since a step passed cannot affect it. The entry keeps its build.
    pub(super) fn keep(&self, step: &Step, reason: &str) -> Result<()> {
        if reason.trim().is_empty() || reason.contains(char::is_control) {
            return Err("--keep needs a reason of one line".into());
        }
        match self.state(step)? {
            State::Current(entry) if entry.passed => Ok(()),
            State::Outdated(mut entry, _) if entry.passed && entry.commands == commands(step) => {
                entry.note += if entry.note.is_empty() { "kept: " } else { "; " };
                entry.note += reason;
                entry.commit = self.checkout.head.clone();
                self.put(step, entry)
            }
            _ => Err(format!("{} has not passed with its present commands", step.name).into()),
        }
    }

    pub(super) fn put(&self, step: &Step, entry: Entry) -> Result<()> {
        // Both lanes write, and so may another run. The file itself is replaced, so it cannot be locked.
        let directory = File::open(&self.checkout.root)?;
        directory.lock()?;
        let mut entries = self.read()?;
        entries.insert(step.name.to_owned(), entry);
        let mut text = HEADER.to_owned();
        for (name, entry @ Entry { build, commit, seconds, note, commands, .. }) in &entries {
            let result = entry.result();
            text +=
                &format!("{name}\t{result}\t{build}\t{commit}\t{seconds}\t{note}\t{commands}\n");
        }
        let path = self.checkout.root.join(FILE);
        let partial = path.with_extension("partial");
        fs::write(&partial, text)?;
        Ok(fs::rename(partial, path)?)
    }

    fn read(&self) -> Result<BTreeMap<String, Entry>> {
        let text = match fs::read_to_string(self.checkout.root.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let parse = |(line, number)| {
            Entry::parse(line).ok_or_else(|| format!("line {number} of {FILE} is malformed").into())
        };
        text.lines().zip(1..).skip(1).map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::checkout::{PRODUCT, git};
    use super::super::steps::Lane;
    use super::*;
    use crate::external::servers::random_secret;

    const STEP: Step = Step {
        name: "step",
        lane: Lane::Foreground,
        inputs: &[PRODUCT, "cli/tests"],
        needs: "",
        commands: &["crash"],
    };

    struct Repository(PathBuf);

    impl Repository {
        /// Creates a repository in which the step has a result.
        fn with_result(passed: bool) -> Repository {
            let repository = Repository(std::env::temp_dir().join(random_secret().unwrap()));
            fs::create_dir_all(repository.0.join(".ci")).unwrap();
            git(&repository.0, "init").unwrap();
            let record = repository.commit("kv/src/lib.rs");
            record.put(&STEP, Entry::new(&STEP, passed, "b", &record.checkout.head, 1)).unwrap();
            repository
        }

        fn commit(&self, file: &str) -> Record {
            fs::create_dir_all(self.0.join(file).parent().unwrap()).unwrap();
            fs::write(self.0.join(file), random_secret().unwrap()).unwrap();
            git(&self.0, "add .").unwrap();
            let identity = "-c user.name=test -c user.email=test@example.com";
            git(&self.0, &format!("{identity} commit --no-gpg-sign --no-verify -m change"))
                .unwrap();
            Record::of(Checkout::at(&self.0).unwrap())
        }
    }

    impl Drop for Repository {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0).unwrap();
        }
    }

    fn must_run(record: &Record, step: &Step) -> bool {
        !record.unfinished(&[step]).unwrap().is_empty()
    }

    #[test]
    fn only_a_change_of_its_inputs_outdates_a_result() {
        for (file, is_input) in [
            ("docs/README.md", false),
            ("sql/exec/tests/a.rs", false),
            ("sql/exec/src/a.rs", true),
            ("Cargo.lock", true),
            ("cli/tests/a.rs", true),
        ] {
            let repository = Repository::with_result(true);
            assert_eq!(must_run(&repository.commit(file), &STEP), is_input, "{file}");
        }
    }

    #[test]
    fn a_kept_result_names_its_build_and_reason_until_the_next_change() {
        let repository = Repository::with_result(true);
        let record = repository.commit("kv/src/lib.rs");
        assert!(record.keep(&STEP, "two\nlines").is_err());
        record.keep(&STEP, "a comment").unwrap();
        let State::Current(entry) = record.state(&STEP).unwrap() else { panic!("not kept") };
        assert_eq!((entry.build.as_str(), entry.note.as_str()), ("b", "kept: a comment"));
        assert!(must_run(&repository.commit("kv/src/lib.rs"), &STEP));
    }

    #[test]
    fn a_failed_or_redefined_step_runs_again_and_cannot_be_kept() {
        for (passed, step) in [(false, STEP), (true, Step { commands: &["fuzz"], ..STEP })] {
            let repository = Repository::with_result(passed);
            for file in ["README.md", "kv/src/lib.rs"] {
                let record = repository.commit(file);
                assert!(record.keep(&step, "reason").is_err());
                assert!(must_run(&record, &step));
            }
        }
    }

    #[test]
    fn uncommitted_sources_and_a_damaged_record_are_refused() {
        let repository = Repository::with_result(true);
        let record = repository.commit("README.md");
        record.checkout.require_committed(STEP.inputs).unwrap();
        fs::write(repository.0.join("kv/src/new.rs"), "").unwrap();
        assert!(record.checkout.require_committed(STEP.inputs).is_err());
        fs::write(repository.0.join(FILE), format!("{HEADER}step\tpassed\n")).unwrap();
        assert!(record.state(&STEP).is_err_and(|error| error.to_string().contains("line 2")));
    }
}
