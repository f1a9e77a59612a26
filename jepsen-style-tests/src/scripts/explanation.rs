//! Describes the transactions behind a violation, with their statements interleaved.

use anyhow::Result;

use super::journal::{Effect, Outcome, ScriptRun, Step, Txn};
use super::replay::{Conflict, Diagnosis};
use super::{Evidence, ScriptedWorkload};
use crate::history::abridged;
use crate::report::printable;

/// The transactions that are shown if none stands out.
const MAX_RECENT: usize = 5;
/// The most statements that are listed, and the characters of each.
const MAX_STATEMENTS: usize = 100;
const TEXT_CHARS: usize = 200;

/// Returns a heading, and indented lines.
pub(super) fn text(
    workload: &ScriptedWorkload,
    evidence: &Evidence,
    diagnosis: Result<Diagnosis<'_>>,
) -> String {
    let all = evidence.journal.in_commit_order();
    let is_recent_write = |txn: &&Txn| {
        // A tag such as `UPDATE 0` shows that no row changed.
        let is_write =
            |step: &Step| step.effect == Effect::Write && !step.statement.result().ends_with(" 0");
        let has_written = txn.steps.iter().any(is_write);
        txn.ended_ns >= evidence.held_ns && (has_written || txn.steps[0].effect == Effect::End)
    };
    let recent: Vec<&Txn> = all.iter().copied().filter(is_recent_write).collect();
    let involved: Vec<&Txn> = match &diagnosis {
        Ok(Diagnosis { culprit, conflicts, .. }) => {
            conflicts.iter().flat_map(|it| [it.reader, it.writer]).chain(*culprit).collect()
        }
        Err(_) => recent[recent.len().saturating_sub(MAX_RECENT)..].to_vec(),
    };
    let listing = Listing::of(&all, &involved);
    let (held, count) = (seconds(evidence.held_ns), recent.len());
    let mut lines =
        vec![format!("It last held at {held}. Since then, {count} transactions may have written.")];
    match &diagnosis {
        Ok(diagnosis) => lines.extend(listing.findings(diagnosis)),
        Err(why) => {
            lines.push(format!("Repeating them singled out none: {why:#}."));
            lines.push("The last ones follow; --trace lists all.".to_owned());
        }
    }
    lines.extend(listing.legend(workload, &all));
    lines.extend(listing.statements());
    let lines = lines.iter().map(|line| format!("\n  {}", printable(line)));
    let place = printable(&workload.invariants[evidence.invariant].place);
    format!("transactions behind the violation of {place}:{}", String::from_iter(lines))
}

fn seconds(time_ns: u64) -> String {
    format!("{:.3} s", time_ns as f64 / 1e9)
}

/// Whole runs of scripts, since one may read in one transaction and write in the next.
struct Listing<'e> {
    /// Called `T1`, `T2` and so on, in the order of their first statements.
    runs: Vec<ScriptRun>,
    /// Their statements, in the order in which they were sent.
    steps: Vec<(ScriptRun, &'e Step)>,
}

impl<'e> Listing<'e> {
    fn of(all: &[&'e Txn], involved: &[&Txn]) -> Self {
        let (mut runs, mut steps) = (Vec::new(), Vec::new());
        for txn in all.iter().copied().filter(|txn| involved.iter().any(|it| it.run == txn.run)) {
            steps.extend(txn.steps.iter().map(|step| (txn.run, step)));
        }
        steps.sort_by_key(|(_, step)| step.statement.sent_ns);
        for (run, _) in &steps {
            if !runs.contains(run) {
                runs.push(*run);
            }
        }
        Listing { runs, steps }
    }

    fn name(&self, run: ScriptRun) -> String {
        format!("T{}", 1 + self.runs.iter().take_while(|other| **other != run).count())
    }

    fn findings(&self, diagnosis: &Diagnosis<'_>) -> Vec<String> {
        let outcome = match diagnosis.culprit {
            Some(culprit) => format!("first break it at {}", self.name(culprit.run)),
            None => "keep it, but these results change".to_owned(),
        };
        let mut lines = vec![format!("Repeated one at a time in commit order, they {outcome}.")];
        for Conflict { reader, step, writer, result } in &diagnosis.conflicts {
            let step = &reader.steps[*step];
            let number = 1 + self.steps.iter().take_while(|it| !std::ptr::eq(it.1, step)).count();
            lines.push(format!(
                "Statement {number} of {} returned [{}]. After the commit of {}, it returns [{}].",
                self.name(reader.run),
                step.statement.result(),
                self.name(writer.run),
                abridged(result, TEXT_CHARS),
            ));
        }
        if diagnosis.is_doubtful {
            lines.push(
                "Its results differ from those below, so the repetition may be inexact.".into(),
            );
        } else if diagnosis.conflicts.is_empty() {
            lines.push("No concurrent transaction changed what it read.".into());
        }
        lines
    }

    fn legend(&self, workload: &ScriptedWorkload, all: &[&Txn]) -> Vec<String> {
        let line = |run: &ScriptRun| {
            let is_certain =
                all.iter().all(|it| it.run != *run || it.outcome == Outcome::Committed);
            let doubt = if is_certain { "" } else { ", with a commit that was not acknowledged" };
            let script = &workload.scripts[run.script].0.name;
            format!("{}: {script} on client {}{doubt}", self.name(*run), run.client)
        };
        self.runs.iter().map(line).collect()
    }

    fn statements(&self) -> Vec<String> {
        let line = |(number, (run, step)): (usize, &(ScriptRun, &Step))| {
            let (statement, time) = (&step.statement, seconds(step.statement.sent_ns));
            let text = Vec::from_iter(statement.text.lines().map(str::trim)).join(" ");
            let result = match statement.result() {
                tag if tag.eq_ignore_ascii_case(&text) => String::new(),
                result => format!("  -> {result}"),
            };
            let (name, text) = (self.name(*run), abridged(&text, TEXT_CHARS));
            format!("{number:>3} {time:>10}  {name}  {text}{result}")
        };
        let mut lines = Vec::from_iter((1..).zip(&self.steps).take(MAX_STATEMENTS).map(line));
        if self.steps.len() > MAX_STATEMENTS {
            lines.push(format!("{} more statements follow.", self.steps.len() - MAX_STATEMENTS));
        }
        lines
    }
}
