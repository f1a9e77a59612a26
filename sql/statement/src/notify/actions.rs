//! A transaction's NOTIFY, LISTEN and UNLISTEN actions, which take effect at commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Memory, Reservation};

/// Exclusive limit on a channel name's bytes, as for all names.
const CHANNEL_BYTES: usize = 64;
/// Exclusive limit on a payload's bytes.
const PAYLOAD_BYTES: usize = 8_000;
/// Overhead per action for its list and set entries.
const STEP_BYTES: usize = 160;

/// A channel and payload.
pub type ChannelMessage = Arc<(String, String)>;

enum Step {
    Notify(ChannelMessage),
    Listen(String),
    /// `None` means all channels.
    Unlisten(Option<String>),
}

/// A transaction's actions in order, with duplicate notifications removed.
#[derive(Default)]
pub struct NotifyActions {
    steps: Vec<Step>,
    distinct: BTreeSet<ChannelMessage>,
    held: Option<Reservation>,
}

/// Fails with 22023 for an invalid channel or payload length.
fn check(channel: &str, payload: &str) -> SqlResult<()> {
    let text = match (channel.len(), payload.len()) {
        (0, _) => "channel name cannot be empty",
        (CHANNEL_BYTES.., _) => "channel name too long",
        (_, PAYLOAD_BYTES..) => "payload string too long",
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
}

impl NotifyActions {
    fn push(&mut self, memory: &Memory, step: Step) -> SqlResult<()> {
        let held = self.held.get_or_insert_with(|| memory.statement(usize::MAX).reserve());
        held.grow(step.bytes())?;
        self.steps.push(step);
        Ok(())
    }

    /// Queues a notification unless it is a duplicate.
    pub fn notify(&mut self, memory: &Memory, channel: String, payload: String) -> SqlResult<()> {
        check(&channel, &payload)?;
        let message = Arc::new((channel, payload));
        if self.distinct.contains(&message) {
            return Ok(());
        }
        self.push(memory, Step::Notify(message.clone()))?;
        self.distinct.insert(message);
        Ok(())
    }

    /// Queues the notifications from `others`.
    pub(crate) fn join(&mut self, memory: &Memory, others: &NotifyActions) -> SqlResult<()> {
        others.steps.iter().try_for_each(|step| match step {
            Step::Notify(message) => self.notify(memory, message.0.clone(), message.1.clone()),
            Step::Listen(channel) => self.listen(memory, channel.clone()),
            Step::Unlisten(channel) => self.unlisten(memory, channel.clone()),
        })
    }

    /// Queues a LISTEN.
    pub fn listen(&mut self, memory: &Memory, channel: String) -> SqlResult<()> {
        self.push(memory, Step::Listen(channel))
    }

    /// Queues an UNLISTEN. `None` means all channels.
    pub fn unlisten(&mut self, memory: &Memory, channel: Option<String>) -> SqlResult<()> {
        self.push(memory, Step::Unlisten(channel))
    }

    /// Returns the action count, for use as a savepoint.
    pub fn len(&self) -> usize {
        self.steps.len()
    }

    /// Rolls back to the first `len` actions.
    pub fn truncate(&mut self, len: usize) {
        for step in self.steps.drain(len.min(self.steps.len())..) {
            if let Step::Notify(message) = &step {
                self.distinct.remove(message);
            }
            if let Some(held) = &mut self.held {
                held.shrink(step.bytes());
            }
        }
    }

    /// Returns the memory that the actions hold.
    pub fn bytes(&self) -> usize {
        self.held.as_ref().map_or(0, Reservation::bytes)
    }

    /// Returns whether no action is queued.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the queued notifications.
    pub fn notifications(&self) -> impl Iterator<Item = &ChannelMessage> {
        self.steps.iter().filter_map(|step| match step {
            Step::Notify(message) => Some(message),
            Step::Listen(_) | Step::Unlisten(_) => None,
        })
    }

    /// Applies the queued subscription changes to `before`.
    pub(super) fn channels(&self, before: &BTreeSet<String>) -> BTreeSet<String> {
        let mut channels = before.clone();
        for step in &self.steps {
            match step {
                Step::Notify(_) => {}
                Step::Listen(channel) => {
                    channels.insert(channel.clone());
                }
                Step::Unlisten(Some(channel)) => {
                    channels.remove(channel);
                }
                Step::Unlisten(None) => channels.clear(),
            }
        }
        channels
    }
}

impl Step {
    fn bytes(&self) -> usize {
        let text = match self {
            Step::Notify(message) => message.0.len() + message.1.len(),
            Step::Listen(channel) | Step::Unlisten(Some(channel)) => channel.len(),
            Step::Unlisten(None) => 0,
        };
        STEP_BYTES + text
    }
}
