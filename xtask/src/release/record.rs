//! The results of one commit's steps. They lie in a directory with its binaries and logs.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::checkout::Checkout;
use super::steps::Step;
use crate::external::process::Result;

/// The result of a step.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    pub(super) passed: bool,
    pub(super) seconds: u64,
}

impl Outcome {
    pub(super) fn word(self) -> &'static str {
        if self.passed { "passed" } else { "failed" }
    }

    fn parse(text: &str) -> Option<Outcome> {
        let (word, seconds) = text.trim().split_once(' ')?;
        let outcome = Outcome { passed: word == "passed", seconds: seconds.parse().ok()? };
        (outcome.word() == word).then_some(outcome)
    }
}

/// The record of a checkout's commit. Another commit starts with an empty one.
pub(super) struct Record {
    pub(super) checkout: Checkout,
    pub(super) directory: PathBuf,
}

impl Record {
    pub(super) fn of(checkout: Checkout, target: &Path) -> Result<Record> {
        let directory = target.join("candidates").join(&checkout.head);
        fs::create_dir_all(&directory)?;
        Ok(Record { checkout, directory })
    }

    fn file(&self, step: &Step) -> PathBuf {
        self.directory.join(step.name).with_extension("result")
    }

    pub(super) fn outcome(&self, step: &Step) -> Result<Option<Outcome>> {
        let file = self.file(step);
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let malformed = || format!("{} is malformed: delete it", file.display()).into();
        Outcome::parse(&text).map(Some).ok_or_else(malformed)
    }

    /// Returns the steps that have not passed.
    pub(super) fn unfinished<'a>(&self, steps: &[&'a Step]) -> Result<Vec<&'a Step>> {
        let mut unfinished = Vec::new();
        for step in steps {
            if !self.outcome(step)?.is_some_and(|outcome| outcome.passed) {
                unfinished.push(*step);
            }
        }
        Ok(unfinished)
    }

    /// Fails if the sources have changed, because the step may then have checked others.
    pub(super) fn put(&self, step: &Step, outcome: Outcome) -> Result<()> {
        self.checkout.require_frozen()?;
        Ok(fs::write(self.file(step), format!("{} {}\n", outcome.word(), outcome.seconds))?)
    }
}

#[cfg(test)]
mod tests {
    use super::super::checkout::git;
    use super::super::steps::Lane;
    use super::*;
    use crate::external::servers::random_secret;

    const STEP: Step =
        Step { name: "step", lane: Lane::Foreground, needs: "", commands: &["crash"] };
    const PASSED: Outcome = Outcome { passed: true, seconds: 1 };

    struct Repository(PathBuf);

    impl Repository {
        fn new() -> Repository {
            let repository = Repository(std::env::temp_dir().join(random_secret().unwrap()));
            fs::create_dir_all(&repository.0).unwrap();
            git(&repository.0, "init").unwrap();
            repository.commit("lib.rs");
            repository
        }

        fn change(&self, file: &str) {
            fs::write(self.0.join(file), random_secret().unwrap()).unwrap();
        }

        fn commit(&self, file: &str) {
            self.change(file);
            git(&self.0, "add .").unwrap();
            let identity = "-c user.name=test -c user.email=test@example.com";
            git(&self.0, &format!("{identity} commit --no-gpg-sign --no-verify -m change"))
                .unwrap();
        }

        fn record(&self) -> Record {
            Record::of(Checkout::at(&self.0).unwrap(), &self.0.join(".git")).unwrap()
        }

        fn must_run(&self) -> bool {
            !self.record().unfinished(&[&STEP]).unwrap().is_empty()
        }
    }

    impl Drop for Repository {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0).unwrap();
        }
    }

    #[test]
    fn a_run_resumes_only_after_a_pass_on_the_same_commit() {
        let repository = Repository::new();
        assert!(repository.must_run());
        repository.record().put(&STEP, Outcome { passed: false, ..PASSED }).unwrap();
        assert!(repository.must_run());
        repository.record().put(&STEP, PASSED).unwrap();
        assert!(!repository.must_run());
        repository.commit("notes.md");
        assert!(repository.must_run());
    }

    #[test]
    fn a_result_is_refused_once_the_sources_have_changed() {
        let repository = Repository::new();
        let record = repository.record();
        // The step `figures` writes this file.
        repository.change("README.md");
        record.put(&STEP, PASSED).unwrap();
        repository.change("lib.rs");
        assert!(record.put(&STEP, PASSED).unwrap_err().to_string().contains("lib.rs"));
        repository.commit("lib.rs");
        assert!(record.put(&STEP, PASSED).unwrap_err().to_string().contains("is checked out"));
    }

    #[test]
    fn a_damaged_result_is_refused() {
        let repository = Repository::new();
        let record = repository.record();
        for text in ["", "passed", "kept 1"] {
            fs::write(record.file(&STEP), text).unwrap();
            assert!(record.outcome(&STEP).is_err(), "{text}");
        }
    }
}
