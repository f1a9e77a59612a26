//! The results of a run, which render as self-contained HTML or as terminal text.

mod html;
mod summary;
#[cfg(test)]
mod tests;
mod text;

use self::summary::Table;
use super::finding::{Finding, findings};
use super::{Outcomes, plot};
use crate::checker::Verdict;
use crate::checker::transactions::{Analysis, Model};
use crate::client::Workload;
use crate::history::{Counts, History};
use crate::judge::{Guarantees, Judgement};

/// The result of one workload.
pub struct Part<'a> {
    name: &'a str,
    history: &'a History,
    judgement: Judgement,
    verdict: Verdict,
    findings: Vec<Finding>,
}

impl<'a> Part<'a> {
    /// Judges the history of a workload.
    pub fn judged(workload: Workload, history: &'a History, promise: &Guarantees) -> Self {
        let judgement = Judgement::of(workload, history, promise);
        let verdict = judgement.verdict(promise.model);
        let findings = findings(&judgement, promise.model);
        Part { name: workload.name(), history, judgement, verdict, findings }
    }

    /// Checks several histories.
    pub fn judged_all(histories: &'a [(Workload, History)], promise: &Guarantees) -> Vec<Self> {
        histories
            .iter()
            .map(|(workload, history)| Self::judged(*workload, history, promise))
            .collect()
    }

    /// The number of violations. The verdict lists only a few examples of each phenomenon.
    fn violations(&self) -> usize {
        self.findings.iter().filter(|it| it.is_forbidden).map(|finding| finding.count).sum()
    }

    /// Anomalies under any model, for workloads checked by dependencies.
    fn analysis(&self) -> Option<&Analysis> {
        match &self.judgement {
            Judgement::Transactions(analysis) => analysis.as_ref().ok(),
            Judgement::Registers(..) | Judgement::Rules(_) => None,
        }
    }
}

/// A run.
pub struct Page<'a> {
    /// The run's title.
    pub title: String,
    /// The consistency model checked.
    pub model: Model,
    /// Workload by workload.
    pub parts: Vec<Part<'a>>,
    /// Violations found outside the histories.
    pub violations: Vec<String>,
    /// Why the verdict may mean less than it appears to.
    pub warnings: Vec<String>,
    /// Availability by fault kind.
    pub availability: Vec<String>,
    /// The command that repeats the run.
    pub replay: String,
}

impl Page<'_> {
    /// Returns the combined verdict.
    pub fn verdict(&self) -> Verdict {
        let parts = self.parts.iter().map(|part| part.verdict.clone());
        parts.fold(Verdict::of(self.violations.clone()), Verdict::and)
    }

    fn violations(&self) -> usize {
        let parts = self.parts.iter().map(Part::violations);
        parts.sum::<usize>() + self.violations.len()
    }

    fn summary(&self) -> Table {
        let (mut table, mut total) = (Table::default(), Counts::default());
        for part in &self.parts {
            let counts = part.history.counts();
            table.add(part.name, word(&part.verdict), part.violations(), counts);
            total = total + counts;
        }
        if !self.violations.is_empty() {
            table.add("complaints", "INVALID", self.violations.len(), Counts::default());
        }
        table.add("total", word(&self.verdict()), self.violations(), total);
        table
    }
}

fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid(_) => "INVALID",
        Verdict::Unknown(_) => "unknown",
    }
}

fn headline(verdict: &Verdict, violations: usize) -> String {
    match verdict {
        Verdict::Invalid(_) => format!("INVALID, {violations} violations"),
        other => word(other).into(),
    }
}

/// Outcomes and latencies in a line.
fn stats(part: &Part<'_>) -> String {
    let ended = plot::ended(std::iter::once(part.history));
    let ok = ended.iter().filter(|op| op.kind == crate::history::Kind::Ok);
    let mut times: Vec<f64> = ok.map(|op| op.took).collect();
    times.sort_by(f64::total_cmp);
    let [half, most, longest] =
        [500, 990, 1_000].map(|per_mille| plot::time(plot::quantile(&times, per_mille)));
    let outcomes = Outcomes(part.history.counts());
    format!("{outcomes}; half took {half} or less, 99 % {most}, the longest {longest}")
}

fn models(analysis: &Analysis) -> String {
    let (mut kept, mut broken) = (Vec::new(), Vec::new());
    for (name, model) in Model::ALL {
        if analysis.allows(model) { kept.push(name) } else { broken.push(name) }
    }
    match (kept.is_empty(), broken.is_empty()) {
        (_, true) => "consistent with every model".into(),
        (true, _) => "consistent with no model".into(),
        _ => format!("consistent with {}; not with {}", kept.join(", "), broken.join(", ")),
    }
}
