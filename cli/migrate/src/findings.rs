//! What the check reports.

use crate::text::shown;

#[derive(Default)]
pub(crate) struct Findings {
    /// What prevents the migration, each with its remedy.
    refusals: Vec<[String; 2]>,
    /// What raises no error, but may surprise.
    differences: Vec<[String; 2]>,
    /// What fails only if certain code runs. These are the last differences, unless the check is strict.
    risks: Vec<[String; 2]>,
}

impl Findings {
    pub(crate) fn refuse(&mut self, what: impl Into<String>, remedy: impl Into<String>) {
        self.refusals.push([what.into(), remedy.into()]);
    }

    pub(crate) fn differ(&mut self, what: impl Into<String>, remedy: impl Into<String>) {
        self.differences.push([what.into(), remedy.into()]);
    }

    pub(crate) fn risk(&mut self, what: impl Into<String>, remedy: impl Into<String>) {
        self.risks.push([what.into(), remedy.into()]);
    }

    /// Makes the risks refusals or differences.
    pub(crate) fn rank_risks(&mut self, is_strict: bool) {
        if is_strict { &mut self.refusals } else { &mut self.differences }.append(&mut self.risks);
    }

    pub(crate) fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    pub(crate) fn report(&self) -> String {
        let mut text = String::new();
        for (label, findings) in [("Difference", &self.differences), ("Refusal", &self.refusals)] {
            for [what, remedy] in findings {
                text += &format!("{label}: {}\n  Remedy: {}\n", shown(what), shown(remedy));
            }
        }
        text + &format!(
            "Refusals: {}. Differences: {}.",
            self.refusals.len(),
            self.differences.len()
        )
    }
}
