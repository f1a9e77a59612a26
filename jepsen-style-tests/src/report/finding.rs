//! The anomalies of any checker, in the one form that reports show.

use super::cycle;
use crate::checker::linearizable::{NOT_LINEARIZABLE, Role, Stuck};
use crate::checker::transactions::{Analysis, Anomaly, Model};
use crate::checker::{Rule, Violation};
use crate::judge::Judgement;

/// One kind of anomaly in one history.
pub(super) struct Finding {
    pub(super) name: String,
    pub(super) definition: String,
    /// How often it was found. There may be fewer examples.
    pub(super) count: usize,
    /// False if the model allows it.
    pub(super) is_forbidden: bool,
    pub(super) examples: Vec<Example>,
}

/// One occurrence.
#[derive(Default)]
pub(super) struct Example {
    /// The whole explanation, as the verdict has it.
    pub(super) text: String,
    /// What happened, without the operations and dependencies.
    pub(super) headline: String,
    /// The picture of a cycle, or nothing.
    pub(super) picture: String,
    /// The kind and explanation of each edge of a cycle.
    pub(super) steps: Vec<(&'static str, String)>,
    /// The operations, called `T1`, `T2` and so on.
    pub(super) involved: Vec<Involved>,
}

/// An operation of an example.
pub(super) struct Involved {
    /// The index of its invocation or of its completion.
    pub(super) entry: u64,
    /// The checker's description, if it has one.
    pub(super) description: Option<String>,
    /// For a register, its role in the violation and what it did.
    pub(super) role: Option<(Role, String)>,
}

/// Returns each kind of anomaly that a checker found.
pub(super) fn findings(judgement: &Judgement, model: Model) -> Vec<Finding> {
    let mut all = Vec::new();
    match judgement {
        Judgement::Transactions(Ok(analysis)) => all = of_transactions(analysis, model),
        Judgement::Transactions(Err(_)) => {}
        Judgement::Registers(_, stuck) => {
            stuck.iter().for_each(|stuck| add(&mut all, &NOT_LINEARIZABLE, of_register(stuck)));
        }
        Judgement::Rules(verdict) => {
            verdict.violations().iter().for_each(|it| add(&mut all, it.rule, of_rule(it)));
        }
    }
    all
}

fn add(all: &mut Vec<Finding>, rule: &Rule, example: Example) {
    match all.iter_mut().find(|finding| finding.name == rule.name) {
        Some(finding) => {
            finding.count += 1;
            finding.examples.push(example);
        }
        None => all.push(Finding {
            name: rule.name.to_owned(),
            definition: rule.definition.to_owned(),
            count: 1,
            is_forbidden: true,
            examples: vec![example],
        }),
    }
}

fn of_transactions(analysis: &Analysis, model: Model) -> Vec<Finding> {
    let findings = analysis.counts.iter().map(|(phenomenon, count)| {
        let anomalies = analysis.anomalies.iter().filter(|it| it.phenomenon == *phenomenon);
        Finding {
            name: phenomenon.to_string(),
            definition: phenomenon.definition(),
            count: *count,
            is_forbidden: model.forbids(*phenomenon),
            examples: anomalies.map(of_anomaly).collect(),
        }
    });
    findings.collect()
}

fn of_anomaly(anomaly: &Anomaly) -> Example {
    let involved = anomaly.entries.iter().zip(&anomaly.txns).map(|(entry, description)| Involved {
        entry: *entry,
        description: Some(description.clone()),
        role: None,
    });
    Example {
        text: anomaly.to_string(),
        headline: anomaly.text.clone(),
        picture: cycle::picture(anomaly).unwrap_or_default(),
        steps: anomaly.steps.clone(),
        involved: involved.collect(),
    }
}

fn of_register(stuck: &Stuck) -> Example {
    let involved = stuck.shown().map(|(role, event)| Involved {
        entry: event.invoked,
        description: Some(format!("{:8}{event}", role.name())),
        role: Some((role, event.action.to_string())),
    });
    let text = stuck.to_string();
    let headline = text.lines().next().unwrap_or_default().to_owned();
    Example { text, headline, involved: involved.collect(), ..Example::default() }
}

fn of_rule(violation: &Violation) -> Example {
    let involved = |entry: &u64| Involved { entry: *entry, description: None, role: None };
    Example {
        text: violation.text.clone(),
        headline: violation.text.clone(),
        involved: violation.entries.iter().map(involved).collect(),
        ..Example::default()
    }
}
