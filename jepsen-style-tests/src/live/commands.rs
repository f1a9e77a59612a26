//! Injects faults into external servers through a user-supplied command.

use std::process::Command;

use futures::future::LocalBoxFuture;

use super::Nemesis;
use crate::nemesis::Action;
use crate::preload::finish;
use crate::value::Value;

/// A shell command that receives the action and its arguments, such as `start-cut-one-way 1 3` or
/// `stop-crash-all`. Nodes are numbered from one, in the order of the URL's hosts.
pub(super) struct Commands(pub(super) String);

impl Nemesis for Commands {
    fn apply<'a>(&'a self, action: &'a Action) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{} \"$@\"", self.0)).arg("nemesis").args(words(action));
        // Clients go on meanwhile.
        Box::pin(async { tokio::task::spawn_blocking(move || finish(&mut shell)).await? })
    }
}

fn words(action: &Action) -> Vec<String> {
    let numbers = match action.fault().value() {
        Value::Nil => Vec::new(),
        Value::List(numbers) => numbers,
        number => vec![number],
    };
    std::iter::once(action.f()).chain(numbers.iter().map(Value::edn)).collect()
}

#[cfg(test)]
mod tests {
    use kv::ids::NodeId;

    use super::*;
    use crate::nemesis::Fault;

    #[tokio::test]
    async fn fault_command_receives_its_arguments_and_reports_failure() {
        let failing = Commands("say() { echo \"$@\" >&2; false; }; say".to_owned());
        let cut = Action::Inflict(Fault::CutOneWay { from: NodeId(1), to: NodeId(3) });
        for (action, expected) in [
            (cut, "sh: start-cut-one-way 1 3"),
            (Action::Heal(Fault::CrashAll), "sh: stop-crash-all"),
        ] {
            assert_eq!(failing.apply(&action).await.expect_err("false").to_string(), expected);
            assert!(Commands("true".to_owned()).apply(&action).await.is_ok());
        }
    }
}
