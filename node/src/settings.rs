//! Applies the cluster settings to a node. A setting that is not set leaves the node's own
//! configuration in effect.

use std::time::Duration;

use kv::env::{Env, Pacer};
use kv::placement::ResolvedZoneConfig;
use kv::store::{StoreConfig, Tuner};
use kv::tuning::{LoadSplit, Overrides};
use sql::cluster_settings::*;
use sql::memory::Memory;

/// Makes the store follow the settings. The other arguments are its configuration.
pub(crate) fn apply_to_store(
    settings: &ClusterSettings,
    tuner: Tuner,
    config: &StoreConfig,
    zone: ResolvedZoneConfig,
    dead_after: Duration,
) {
    let is_auto = config.load_split == LoadSplit::Auto;
    LOAD_SPLIT.show_default(settings, if is_auto { "auto" } else { "always" });
    RANGE_REQUESTS.show_default(settings, config.range_requests_max);
    SNAPSHOT_RATE.show_default(settings, config.snapshot_bytes_per_second);
    SCRUB_PERIOD.show_default(settings, config.check_interval.as_millis());
    DEAD_AFTER.show_default(settings, dead_after.as_millis());
    REPLICAS.show_default(settings, zone.replicas);
    RANGE_SIZE.show_default(settings, zone.range_bytes_max);
    GC_AGE.show_default(settings, zone.garbage_age.unwrap_or_default().as_millis());
    settings.subscribe(move |values| {
        let overrides = Overrides {
            load_split: LOAD_SPLIT
                .text(values)
                .map(|mode| if mode == "always" { LoadSplit::Always } else { LoadSplit::Auto }),
            range_requests_max: RANGE_REQUESTS.number(values),
            snapshot_bytes_per_second: SNAPSHOT_RATE.number(values),
            dead_after: DEAD_AFTER.duration(values).or(Some(dead_after)),
            check_interval: SCRUB_PERIOD.duration(values),
        };
        let zone = ResolvedZoneConfig {
            replicas: REPLICAS.number(values).map_or(zone.replicas, |count| count as usize),
            range_bytes_max: RANGE_SIZE.number(values).unwrap_or(zone.range_bytes_max),
            segments_max: RANGE_SIZE.number(values).map_or(zone.segments_max, |_| 1),
            garbage_age: GC_AGE.duration(values).or(zone.garbage_age),
            ..zone.clone()
        };
        tuner.apply(overrides, zone);
    });
}

/// Makes the CPU pacer follow the settings.
pub(crate) fn apply_to_pacer(settings: &ClusterSettings, env: &Env) {
    let Some(pacer) = env.tasks.pacer().cloned() else { return };
    BACKGROUND_SHARE.show_default(settings, Pacer::DEFAULT_SHARE_PERCENT);
    settings.subscribe(move |values| {
        let share = BACKGROUND_SHARE.number(values).map(|percent| percent as u32);
        pacer.set_share_percent(share.unwrap_or(Pacer::DEFAULT_SHARE_PERCENT));
    });
}

/// Makes the limits on memory and temporary files follow the settings.
pub(crate) fn apply_to_memory(settings: &ClusterSettings, memory: Memory) {
    let limit = memory.limit();
    let quota = memory.temp().quota();
    SQL_MEMORY.show_default(settings, limit);
    TEMP_STORAGE.show_default(settings, quota);
    settings.subscribe(move |values| {
        memory.set_limit(SQL_MEMORY.number(values).map_or(limit, |bytes| bytes as usize));
        memory.temp().set_quota(TEMP_STORAGE.number(values).unwrap_or(quota));
    });
}
