//! Removes the parts of a script that a finding does not need.

use super::layout::Layout;
use super::script::{SESSIONS, Script, transactions};
use super::tester::{Counts, Finding, Tester};

struct Shrinker<'a> {
    tester: &'a mut Tester,
    best: Finding,
}

/// Returns a finding of the same kind with fewer steps and rows. With `whole`, it also gets a
/// simpler set-up, which costs a new cluster for each attempt.
pub fn shrink(tester: &mut Tester, finding: Finding, whole: bool) -> Finding {
    let mut shrinker = Shrinker { tester, best: finding };
    shrinker.steps();
    for at in (0..shrinker.best.script.schedule.rows.len()).rev() {
        shrinker.attempt(|script| drop(script.schedule.rows.remove(at)));
    }
    if whole {
        shrinker.setup();
    }
    shrinker.best
}

/// Returns true if the finding also appears on a new cluster, as in a replay.
pub fn is_reproducible(tester: &mut Tester, finding: &Finding) -> bool {
    tester.stop_cluster();
    find_again(tester, finding, &finding.script).is_some()
}

fn find_again(tester: &mut Tester, finding: &Finding, script: &Script) -> Option<Finding> {
    // An error means that the set-up or the rows need a part that the script has lost.
    let found = tester.test(script, &mut Counts::new()).ok()??;
    (found.problem.kind == finding.problem.kind).then_some(found)
}

impl Shrinker<'_> {
    /// Keeps a change if the finding remains.
    fn attempt(&mut self, change: impl FnOnce(&mut Script)) {
        let mut script = self.best.script.clone();
        change(&mut script);
        if script != self.best.script
            && transactions(&script.schedule.steps).is_some_and(|all| !all.is_empty())
            && let Some(found) = find_again(self.tester, &self.best, &script)
        {
            self.best = found;
        }
    }

    fn steps(&mut self) {
        self.attempt(|script| script.schedule.gap_ms = None);
        for session in 0..SESSIONS.len() {
            self.attempt(|script| script.schedule.steps.retain(|step| step.session != session));
        }
        loop {
            let before = self.best.script.schedule.steps.len();
            for at in (0..before).rev() {
                self.attempt(|script| remove_step(script, at));
            }
            if self.best.script.schedule.steps.len() == before {
                return;
            }
        }
    }

    fn setup(&mut self) {
        let Layout { seed, limits, .. } = self.best.script.setup.layout.clone();
        self.attempt(|script| {
            script.setup.layout = Layout { seed, nodes: 1, ..Layout::default() };
            script.setup.definitions.retain(|definition| definition.is_shared);
        });
        self.attempt(|script| script.setup.layout.has_faults = false);
        self.attempt(|script| script.setup.layout.nodes = 1);
        self.attempt(|script| script.setup.layout.prepares = false);
        self.attempt(|script| script.setup.layout.limits.clear());
        for name in limits.keys() {
            self.attempt(|script| script.setup.layout.limits.retain(|other, _| other != name));
        }
        for at in (0..self.best.script.setup.definitions.len()).rev() {
            self.attempt(|script| drop(script.setup.definitions.remove(at)));
        }
    }
}

/// Removes a step. A BEGIN takes the end of its block with it.
fn remove_step(script: &mut Script, at: usize) {
    let steps = &mut script.schedule.steps;
    if at >= steps.len() {
        return;
    }
    let removed = steps.remove(at);
    let end = steps[at..].iter().position(|it| it.session == removed.session && it.ends_block());
    if let Some(end) = end.filter(|_| removed.verb() == "BEGIN") {
        steps.remove(at + end);
    }
}
