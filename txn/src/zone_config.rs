//! Stores zone configurations (`kv::placement::zone_config`) and cluster settings, and distributes
//! them to all nodes.
//!
//! Each rule is a row in the system range, keyed by the start of its span. A transaction that
//! changes a rule also increments a version counter, the *mark*. Every node polls the mark every
//! second, in a large cluster through its delegate, and reloads all rules when it changes. The
//! settings are one row under the same mark.
//!
//! - TXN-ZONE-CONFIG-1. The mark and the rules change in one transaction, so rules read after a
//!   mark are at least as new as that mark.
//! - TXN-ZONE-CONFIG-2. A node that cannot read keeps its previous rules. Until its first read, it
//!   neither moves replicas nor collects garbage ([`Ranges::zone_configs`]).
//! - TXN-ZONE-CONFIG-3. A node applies the settings before the rules, so TXN-ZONE-CONFIG-2 also
//!   covers a cluster-wide GC age.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kv::api::Ranges;
use kv::env::Env;
pub use kv::node_status::Condition;
pub use kv::placement::survival::{MAX_REGIONS, RegionConfig, SurvivalGoal};
pub use kv::placement::zone_config::{MAX_ZONE_CONFIGS, ParseConstraintError, ShardKeys};
pub use kv::placement::{
    Constraint, ConstraintGroup, ConstraintGroups, Locality, ResolvedZoneConfig, ZoneConfig,
    ZoneConfigMap,
};
use kv::range::bootstrap::{DATA_PREFIX, META_PREFIX, SYSTEM_PREFIX};
use kv::report::SharedPoll;
use prost::Message;

use crate::cluster_settings::Values;
use crate::db::{Access, Db, TxnError, TxnHandle, TxnOptions};

/// The span of the system range that stores the rules.
const RULES: [[u8; 2]; 2] = [[SYSTEM_PREFIX, 2], [SYSTEM_PREFIX, 3]];
const MARK: [u8; 2] = [SYSTEM_PREFIX, 3];
const SETTINGS: [u8; 2] = [SYSTEM_PREFIX, 4];
const VERSION: u8 = 1;
/// Poll interval for the mark.
const INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval until the first successful read.
const HURRY: Duration = Duration::from_millis(200);

/// A rule with its half-open span.
pub type SpanConfig = (Range<Bytes>, ZoneConfig);

#[derive(Clone, PartialEq, Message)]
struct Row {
    /// Where the span ends.
    #[prost(bytes = "bytes", tag = "1")]
    end: Bytes,
    #[prost(message, optional, tag = "2")]
    rule: Option<ZoneConfig>,
}

#[derive(Clone, PartialEq, Message)]
struct SettingsRow {
    #[prost(btree_map = "string, string", tag = "1")]
    values: Values,
}

/// The version of the rule set.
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
    decoded.ok_or_else(|| TxnError::Invalid("zone configuration written by a newer build".into()))
}

fn row_key(start: &[u8]) -> Bytes {
    [&RULES[0], start].concat().into()
}

fn span_config(key: &Bytes, value: &Bytes) -> Result<SpanConfig, TxnError> {
    let Row { end, rule } = decode(value)?;
    Ok((key.slice(RULES[0].len()..)..end, rule.unwrap_or_default()))
}

/// The keys of the meta range and the system ranges.
pub fn system_span() -> Range<Bytes> {
    Bytes::from_static(&[META_PREFIX])..Bytes::from_static(&[DATA_PREFIX])
}

impl Db {
    /// The regions of the data at `key`, as this node last heard of them. Sends no request.
    pub fn regions_at(&self, key: &[u8]) -> Option<Arc<RegionConfig>> {
        self.zone_config_at(key).regions.clone()
    }

    /// The regions of the system ranges, which have some if any database does. Sends no request.
    pub fn system_regions(&self) -> Option<Arc<RegionConfig>> {
        self.regions_at(&[SYSTEM_PREFIX])
    }
}

/// Returns the key of the row that holds all cluster settings.
pub fn settings_key() -> Bytes {
    Bytes::from_static(&SETTINGS)
}

/// Decodes the row at [`settings_key`], which is absent until a setting is changed.
pub fn decode_settings(row: Option<&Bytes>) -> Result<Values, TxnError> {
    Ok(row.map(decode::<SettingsRow>).transpose()?.unwrap_or_default().values)
}

/// Reads the cluster settings that are set.
#[kv::boxed]
pub async fn read_settings(txn: &mut TxnHandle) -> Result<Values, TxnError> {
    decode_settings(txn.get(settings_key()).await?.as_ref())
}

/// Reads the mark, and brings the node's settings up to it (TXN-ZONE-CONFIG-3).
async fn read_mark(db: &Db, txn: &mut TxnHandle) -> Result<Mark, TxnError> {
    let mark = txn.get(Bytes::from_static(&MARK)).await?;
    let mark: Mark = mark.as_ref().map(decode).transpose()?.unwrap_or_default();
    if mark.changes >= db.settings().revision() {
        let values = if mark.changes == 0 { Values::new() } else { read_settings(txn).await? };
        db.settings().publish(mark.changes, values);
    }
    Ok(mark)
}

/// Reads the cluster settings unless the node has done so since it started.
#[kv::boxed]
pub async fn load_settings(db: &Db) -> Result<(), TxnError> {
    if db.settings().revision() == 0 {
        let read = db.run(TxnOptions::default(), |txn| {
            let db = db.clone();
            Box::pin(async move { read_mark(&db, txn).await })
        });
        read.await?;
    }
    Ok(())
}

/// Sets or resets one cluster setting, or resets all. This node applies the change at once.
#[kv::boxed]
pub async fn change_setting(
    db: &Db,
    change: Option<(String, Option<String>)>,
) -> Result<(), TxnError> {
    let changed = db.run(TxnOptions::default(), |txn| {
        let change = change.clone();
        Box::pin(async move {
            let mark = mark(txn, |rules| rules).await?;
            let mut row = SettingsRow { values: read_settings(txn).await? };
            match change {
                Some((name, Some(value))) => drop(row.values.insert(name, value)),
                Some((name, None)) => drop(row.values.remove(&name)),
                None => row.values.clear(),
            }
            txn.put(settings_key(), encode(&row))?;
            Ok::<_, TxnError>((mark, row.values))
        })
    });
    let (mark, values) = changed.await?;
    db.settings().publish(mark.changes, values);
    Ok(())
}

/// Polls the zone configurations and settings for one node.
pub struct Listener {
    /// The node's environment.
    pub env: Env,
    /// Receives the rules.
    pub ranges: Arc<dyn Ranges>,
    /// The gateway used to read them.
    pub db: Db,
}

impl Listener {
    /// Listens for as long as the node lives.
    pub async fn run(self) {
        let db = self.db.clone();
        let poll = SharedPoll::new(self.db.reports(), "zone mark", INTERVAL, move || {
            let db = db.clone();
            Box::pin(async move {
                let mut txn = db.begin(TxnOptions::default());
                read_mark(&db, &mut txn).await.ok().map(|mark| encode(&mark))
            })
        });
        let mut known = None;
        loop {
            match self.load_if_changed(known).await {
                Ok(Some((mark, rules))) => {
                    self.ranges.reload_zone_configs(rules);
                    known = Some(mark);
                }
                Ok(None) => {}
                // Keep the previous rules (TXN-ZONE-CONFIG-2).
                Err(error) => tracing::debug!(%error, "cannot reload zone configurations"),
            }
            match &known {
                Some(mark) => poll.changed_from(&encode(mark)).await,
                None => self.env.clock.pace(HURRY).await,
            }
        }
    }

    /// Returns the mark and all rules if the mark differs from `known`.
    async fn load_if_changed(
        &self,
        known: Option<Mark>,
    ) -> Result<Option<(Mark, Vec<SpanConfig>)>, TxnError> {
        let mut txn = self.db.begin(TxnOptions::default());
        let mark = read_mark(&self.db, &mut txn).await?;
        if known == Some(mark) {
            return Ok(None);
        }
        // No commit is needed: the rules match the mark, or are newer and will be reloaded
        // (TXN-ZONE-CONFIG-1).
        let rules = match mark.rules {
            0 => Vec::new(),
            _ => list(&mut txn, Bytes::new()..Bytes::from_static(&[0xff])).await?,
        };
        Ok(Some((mark, rules)))
    }
}

/// The rules whose spans begin in a half-open span of keys, in their order.
#[kv::boxed]
pub async fn list(txn: &mut TxnHandle, within: Range<Bytes>) -> Result<Vec<SpanConfig>, TxnError> {
    let rows = txn.scan(row_key(&within.start), row_key(&within.end), MAX_ZONE_CONFIGS).await?;
    rows.iter().map(|row| span_config(&row.key, &row.value)).collect()
}

/// The rule of the span that begins with a key, if it has one.
#[kv::boxed]
pub async fn get(txn: &mut TxnHandle, start: &[u8]) -> Result<Option<ZoneConfig>, TxnError> {
    let row = txn.get(row_key(start)).await?;
    Ok(row.as_ref().map(decode::<Row>).transpose()?.map(|row| row.rule.unwrap_or_default()))
}

/// Sets or removes the rule of a half-open span, effective at commit. There is at most one rule
/// per start key.
///
/// # Errors
/// [`TxnError::TooLarge`] beyond [`MAX_ZONE_CONFIGS`] rules.
#[kv::boxed]
pub async fn set(
    txn: &mut TxnHandle,
    span: Range<Bytes>,
    rule: Option<ZoneConfig>,
) -> Result<(), TxnError> {
    let key = row_key(&span.start);
    let is_new = txn.read(key.clone(), Access::FOR_UPDATE).await?.is_none();
    match rule {
        Some(rule) => {
            mark(txn, |rules| rules + u64::from(is_new)).await?;
            txn.put(key, encode(&Row { end: span.end, rule: Some(rule) }))
        }
        None if is_new => Ok(()),
        None => {
            mark(txn, |rules| rules.saturating_sub(1)).await?;
            txn.delete(key)
        }
    }
}

/// Removes the rules that start within a half-open span whose data is gone.
#[kv::boxed]
pub async fn remove_all(txn: &mut TxnHandle, within: Range<Bytes>) -> Result<(), TxnError> {
    for (span, _) in list(txn, within).await? {
        set(txn, span, None).await?;
    }
    Ok(())
}

/// Sets those of the cluster settings that are not set yet, effective at commit.
#[kv::boxed]
pub async fn add_settings(txn: &mut TxnHandle, mut values: Values) -> Result<(), TxnError> {
    mark(txn, |rules| rules).await?;
    values.extend(read_settings(txn).await?);
    txn.put(settings_key(), encode(&SettingsRow { values }))
}

async fn mark(txn: &mut TxnHandle, count: impl FnOnce(u64) -> u64) -> Result<Mark, TxnError> {
    let key = Bytes::from_static(&MARK);
    let old = txn.read(key.clone(), Access::FOR_UPDATE).await?;
    let old: Mark = old.as_ref().map(decode).transpose()?.unwrap_or_default();
    let mark = Mark { changes: old.changes + 1, rules: count(old.rules) };
    if mark.rules > old.rules && mark.rules > MAX_ZONE_CONFIGS as u64 {
        return Err(TxnError::TooLarge);
    }
    txn.put(key, encode(&mark)).map(|()| mark)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Config;
    use crate::testing::LocalCluster;

    fn span(start: &'static str, end: &'static str) -> Range<Bytes> {
        Bytes::from_static(start.as_bytes())..Bytes::from_static(end.as_bytes())
    }

    fn replicas(number: u32) -> Option<ZoneConfig> {
        Some(ZoneConfig { replicas: Some(number), ..ZoneConfig::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn zone_configs_are_stored_with_a_change_marker() {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
        let listener =
            Listener { env: cluster.env.clone(), ranges: cluster.clone(), db: db.clone() };
        let (first, rules) =
            listener.load_if_changed(None).await.unwrap().expect("nothing was known");
        assert_eq!((rules, listener.load_if_changed(Some(first)).await), (Vec::new(), Ok(None)));

        let mut txn = db.begin(TxnOptions::default());
        set(&mut txn, span("m", "n"), replicas(5)).await.unwrap();
        set(&mut txn, span("mm", "mn"), replicas(1)).await.unwrap();
        set(&mut txn, span("m", "n"), replicas(7)).await.unwrap();
        set(&mut txn, span("x", "y"), None).await.unwrap();
        txn.commit().await.unwrap();
        let (second, rules) =
            listener.load_if_changed(Some(first)).await.unwrap().expect("another mark");
        let expected = [(span("m", "n"), replicas(7)), (span("mm", "mn"), replicas(1))];
        assert_eq!(rules, expected.map(|(span, rule)| (span, rule.unwrap())));
        assert_eq!(second.rules, 2);

        let mut txn = db.begin(TxnOptions::default());
        remove_all(&mut txn, span("m", "n")).await.unwrap();
        txn.commit().await.unwrap();
        let (third, rules) =
            listener.load_if_changed(Some(second)).await.unwrap().expect("another mark");
        assert_eq!((third.rules, rules), (0, Vec::new()));
    }
}
