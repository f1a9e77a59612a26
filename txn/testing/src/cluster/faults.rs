//! The faults that a test can inject.

use std::str::FromStr;

use bytes::Bytes;
use txn::api::ErrorKind;

/// An injected proposal outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalFault {
    /// Applied, and reported as unknown.
    UnknownApplied,
    /// Not applied, and reported as unknown.
    UnknownLost,
    /// Not applied, and reported so.
    Rejected,
}

/// A fault to inject into the next batches that end with a given request kind.
pub struct FaultTrigger {
    /// The kind: see `kind_of`.
    pub request: String,
    /// The fault.
    pub fate: SendFault,
    /// The number of batches affected.
    pub times: u64,
}

/// A fault in [`kv::api::Routing::send`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendFault {
    /// The batch is lost, and the sender gets an unknown outcome.
    Lost,
    /// The batch executes, but the sender gets an unknown outcome.
    Unanswered,
    /// The batch is not delivered, and the sender knows it.
    Unreachable,
    /// No answer ever comes.
    Silent,
    /// Its server refuses it.
    Refused(ErrorKind),
    /// The range splits at this key before the batch arrives.
    Cut(Bytes),
    /// The batch is delayed by this many milliseconds.
    Late(u64),
}

impl FromStr for SendFault {
    type Err = String;

    fn from_str(way: &str) -> Result<SendFault, String> {
        Ok(match way.split_once('@') {
            None if way == "lost" => SendFault::Lost,
            None if way == "unanswered" => SendFault::Unanswered,
            None if way == "unreachable" => SendFault::Unreachable,
            None if way == "silent" => SendFault::Silent,
            None if way == "aborted" => SendFault::Refused(ErrorKind::Aborted),
            None if way == "overtaken" => SendFault::Refused(ErrorKind::RetryAt),
            None if way == "too_large" => SendFault::Refused(ErrorKind::TooLarge),
            Some(("late", millis)) => {
                SendFault::Late(millis.parse().map_err(|_| format!("no time: {millis}"))?)
            }
            Some(("cut", key)) => SendFault::Cut(Bytes::copy_from_slice(key.as_bytes())),
            _ => return Err(format!("nothing is {way}")),
        })
    }
}
