//! A run as text for a terminal.

use super::{Page, Part, headline, models, stats};
use crate::checker::Verdict;
use crate::report::causes::causes;
use crate::report::finding::Finding;
use crate::report::{Grouped, printable};

/// The examples of one workload, unless it has more kinds of violations.
const MAX_SHOWN: usize = 5;
/// The causes of failures that are shown for one workload.
const MAX_CAUSES: usize = 3;

impl Page<'_> {
    /// The verdicts, and each kind of anomaly with its definition and examples.
    pub fn text(&self) -> String {
        let mut lines = vec![format!("model: {}", self.model.name())];
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(self.parts.iter().flat_map(lines_of));
        lines.extend(self.availability.iter().cloned());
        lines.extend(self.violations.iter().map(|complaint| format!("complaint: {complaint}")));
        lines.push(format!("again: {}", self.replay));
        let text = format!("{}\n{}{}", self.title, self.summary().text(), lines.join("\n"));
        // A history file, or a server's error, may hold control characters.
        text.split('\n').map(|line| printable(line) + "\n").collect()
    }
}

fn lines_of(part: &Part<'_>) -> Vec<String> {
    let violations = part.violations();
    let mut lines = vec![format!("{}: {}", part.name, headline(&part.verdict, violations))];
    let mut line = |text: &str| lines.push(format!("  {}", text.replace('\n', "\n  ")));
    line(&stats(part));
    if let Some(analysis) = part.analysis() {
        line(&models(analysis));
    }
    for finding in &part.findings {
        let allowed = if finding.is_forbidden { "" } else { ", allowed" };
        line(&format!("{}: {}{allowed}", finding.name, Grouped(finding.count as u64)));
        line(&format!("  = {}", finding.definition));
    }
    let shown = shown(&part.findings);
    shown.iter().for_each(|example| line(example));
    if violations > shown.len() {
        line(&format!("and {} more", violations - shown.len()));
    }
    if let Verdict::Unknown(why) = &part.verdict {
        line(why);
    }
    for cause in causes(part.history).iter().take(MAX_CAUSES) {
        let error = printable(&cause.error);
        line(&format!("cause of {} {}: {error}", Grouped(cause.count), cause.outcome));
    }
    lines
}

/// Returns an example of each forbidden kind, and further ones from each kind in turn.
fn shown(findings: &[Finding]) -> Vec<&str> {
    let forbidden: Vec<&Finding> = findings.iter().filter(|it| it.is_forbidden).collect();
    let mut turns = Vec::new();
    for (kind, finding) in forbidden.iter().enumerate() {
        turns.extend((0..finding.examples.len().min(MAX_SHOWN)).map(|turn| (turn, kind)));
    }
    turns.sort_unstable();
    turns.truncate(MAX_SHOWN.max(forbidden.len()));
    turns.sort_by_key(|(_, kind)| *kind);
    turns.into_iter().map(|(turn, kind)| forbidden[kind].examples[turn].text.as_str()).collect()
}
