//! What is asked of the ranges of some keys (`kv::placement::rules`): how the rules are kept, and how every node hears of them.
//!
//! A rule is a row of the system range, under the first key of its span. Whoever changes one does so in a transaction of theirs,
//! and changes a *mark* with it. Every node looks at the mark every other second, and reads all rules when it is another.
//!
//! - G1. The mark goes with the rules, in one transaction: who has read the mark and then all rules has those of the mark, or
//!   later ones.
//! - G2. A node that cannot read goes on by what it knew. One that has read nothing yet lets nothing be moved and nothing be
//!   collected ([`Ranges::rules`]).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kv::env::Env;
pub use kv::placement::rules::{NoConstraint, RULES_MAX};
pub use kv::placement::{Constraint, Demand, Demands, Locality, Rule, Terms};
use kv::range::bootstrap::SYSTEM_PREFIX;
use kv::seam::Ranges;
use prost::Message;

use crate::db::{Db, Txn, TxnError, TxnOptions};

/// The rules: a part of the system range that is the transaction layer's own.
const RULES: [[u8; 2]; 2] = [[SYSTEM_PREFIX, 2], [SYSTEM_PREFIX, 3]];
const MARK: [u8; 2] = [SYSTEM_PREFIX, 3];
const VERSION: u8 = 1;
/// Between two looks at the mark.
const INTERVAL: Duration = Duration::from_secs(2);
/// The same as long as nothing is known.
const HURRY: Duration = Duration::from_millis(200);

/// A rule with its half-open span.
pub type SpanRule = (Range<Bytes>, Rule);

#[derive(Clone, PartialEq, Message)]
struct Row {
    /// Where the span ends.
    #[prost(bytes = "bytes", tag = "1")]
    end: Bytes,
    #[prost(message, optional, tag = "2")]
    rule: Option<Rule>,
}

/// Another one after each change.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Mark {
    #[prost(uint64, tag = "1")]
    changes: u64,
    /// How many rules there are.
    #[prost(uint64, tag = "2")]
    rules: u64,
}

fn encode(message: &impl Message) -> Bytes {
    let mut value = BytesMut::with_capacity(1 + message.encoded_len());
    value.put_u8(VERSION);
    message.encode(&mut value).expect("the buffer grows");
    value.freeze()
}

fn decode<T: Message + Default>(value: &Bytes) -> Result<T, TxnError> {
    let body = value.strip_prefix(&[VERSION]);
    let decoded = body.and_then(|body| T::decode(body).ok());
    decoded.ok_or_else(|| {
        TxnError::Invalid("a rule of placement that a later build has written".into())
    })
}

fn row_key(start: &[u8]) -> Bytes {
    [&RULES[0], start].concat().into()
}

fn span_rule(key: &Bytes, value: &Bytes) -> Result<SpanRule, TxnError> {
    let Row { end, rule } = decode(value)?;
    Ok((key.slice(RULES[0].len()..)..end, rule.unwrap_or_default()))
}

impl Txn {
    /// The rules whose spans begin in a half-open span of keys, in their order.
    pub async fn rules(&mut self, within: Range<Bytes>) -> Result<Vec<SpanRule>, TxnError> {
        let rows = self.scan(row_key(&within.start), row_key(&within.end), RULES_MAX).await?;
        rows.iter().map(|row| span_rule(&row.key, &row.value)).collect()
    }

    /// The rule of the span that begins with a key, if it has one.
    pub async fn rule(&mut self, start: &[u8]) -> Result<Option<Rule>, TxnError> {
        let row = self.get(row_key(start)).await?;
        Ok(row.as_ref().map(decode::<Row>).transpose()?.map(|row| row.rule.unwrap_or_default()))
    }

    /// From the commit on this is the rule of a half-open span, or there is none. Of spans that begin alike one can have a rule.
    ///
    /// # Errors
    /// [`TxnError::TooLarge`] beyond [`RULES_MAX`] rules.
    pub async fn set_rule(
        &mut self,
        span: Range<Bytes>,
        rule: Option<Rule>,
    ) -> Result<(), TxnError> {
        let key = row_key(&span.start);
        let is_new = self.get_for_update(key.clone()).await?.is_none();
        match rule {
            Some(rule) => {
                self.mark(|rules| rules + u64::from(is_new)).await?;
                self.put(key, encode(&Row { end: span.end, rule: Some(rule) }))
            }
            None if is_new => Ok(()),
            None => {
                self.mark(|rules| rules.saturating_sub(1)).await?;
                self.delete(key)
            }
        }
    }

    /// Forgets the rules of all spans that begin in a half-open one: there is nothing any more that they are about.
    pub async fn forget_rules(&mut self, within: Range<Bytes>) -> Result<(), TxnError> {
        for (span, _) in self.rules(within).await? {
            self.set_rule(span, None).await?;
        }
        Ok(())
    }

    async fn mark(&mut self, count: impl FnOnce(u64) -> u64) -> Result<(), TxnError> {
        let key = Bytes::from_static(&MARK);
        let old = self.get_for_update(key.clone()).await?;
        let old: Mark = old.as_ref().map(decode).transpose()?.unwrap_or_default();
        let mark = Mark { changes: old.changes + 1, rules: count(old.rules) };
        if mark.rules > old.rules && mark.rules > RULES_MAX as u64 {
            return Err(TxnError::TooLarge);
        }
        self.put(key, encode(&mark))
    }
}

/// A node's ear for rules.
pub struct Listener {
    /// The node's injected world.
    pub env: Env,
    /// Who goes by the rules.
    pub ranges: Arc<dyn Ranges>,
    /// Who reads them.
    pub db: Db,
}

impl Listener {
    /// Listens for as long as the node lives.
    pub async fn run(self) {
        let mut known = None;
        loop {
            match self.news(known).await {
                Ok(Some((mark, rules))) => {
                    self.ranges.learn_rules(rules);
                    known = Some(mark);
                }
                Ok(None) => {}
                // By G2.
                Err(error) => tracing::debug!(%error, "the rules of placement are as they were"),
            }
            self.env.clock.pace(if known.is_some() { INTERVAL } else { HURRY }).await;
        }
    }

    /// All rules with their mark, if that is another.
    async fn news(&self, known: Option<Mark>) -> Result<Option<(Mark, Vec<SpanRule>)>, TxnError> {
        let mut txn = self.db.begin(TxnOptions::default());
        let mark = txn.get(Bytes::from_static(&MARK)).await?;
        let mark: Mark = mark.as_ref().map(decode).transpose()?.unwrap_or_default();
        if known == Some(mark) {
            return Ok(None);
        }
        // By G1 without a commit: what is read now is of the mark, or newer and read again.
        let rules = match mark.rules {
            0 => Vec::new(),
            _ => txn.rules(Bytes::new()..Bytes::from_static(&[0xff])).await?,
        };
        Ok(Some((mark, rules)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Config;
    use crate::testing::LocalCluster;

    fn span(start: &'static str, end: &'static str) -> Range<Bytes> {
        Bytes::from_static(start.as_bytes())..Bytes::from_static(end.as_bytes())
    }

    fn replicas(number: u32) -> Option<Rule> {
        Some(Rule { replicas: Some(number), ..Rule::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn rules_are_rows_with_a_mark() {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
        let listener =
            Listener { env: cluster.env.clone(), ranges: cluster.clone(), db: db.clone() };
        let (first, rules) = listener.news(None).await.unwrap().expect("nothing was known");
        assert_eq!((rules, listener.news(Some(first)).await), (Vec::new(), Ok(None)));

        let mut txn = db.begin(TxnOptions::default());
        txn.set_rule(span("m", "n"), replicas(5)).await.unwrap();
        txn.set_rule(span("mm", "mn"), replicas(1)).await.unwrap();
        txn.set_rule(span("m", "n"), replicas(7)).await.unwrap();
        txn.set_rule(span("x", "y"), None).await.unwrap();
        txn.commit().await.unwrap();
        let (second, rules) = listener.news(Some(first)).await.unwrap().expect("another mark");
        let expected = [(span("m", "n"), replicas(7)), (span("mm", "mn"), replicas(1))];
        assert_eq!(rules, expected.map(|(span, rule)| (span, rule.unwrap())));
        assert_eq!(second.rules, 2);

        let mut txn = db.begin(TxnOptions::default());
        txn.forget_rules(span("m", "n")).await.unwrap();
        txn.commit().await.unwrap();
        let (third, rules) = listener.news(Some(second)).await.unwrap().expect("another mark");
        assert_eq!((third.rules, rules), (0, Vec::new()));
    }
}
