//! Everything about a Meridian cluster and its clients that must not change a result.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context, ensure};
use txn::db::Config;

use crate::rng::SeedRng;

/// A limit's name, its tiny values, and its place in the configuration.
type Limit = (&'static str, &'static [usize], fn(&mut Config, usize));

/// The limits that a few rows would never reach otherwise.
const LIMITS: &[Limit] = &[
    ("flush_keys", &[0, 1, 2], |it, n| (it.flush_keys, it.flush_locks) = (n, n)),
    ("lock_keys", &[0, 8, 24], |it, n| it.memory.lock_keys = n),
    ("max_locks", &[0, 1, 3], |it, n| it.max_locks = n),
    ("batch_requests", &[1, 2, 3], |it, n| it.batch_requests = n),
    ("erase_from", &[1, 2], |it, n| it.erase_from = n),
    ("one_phase_writes", &[1, 2], |it, n| it.one_phase_writes = n),
    ("staged_writes", &[0, 1, 2], |it, n| it.staged_writes = n),
    ("max_record_bytes", &[20], |it, n| it.max_record_bytes = n),
    ("max_read_spans", &[3], |it, n| it.max_read_spans = n),
    ("read_spans", &[10, 40], |it, n| it.memory.read_spans = n),
    ("dead_keys", &[2, 4], |it, n| it.memory.dead_keys = n),
    ("reads_unlooked", &[1, 10], |it, n| it.memory.reads_unlooked = n as u64),
    ("chunk_rows", &[2, 3], |it, n| it.memory.chunk_rows = n as u32),
    ("run_keys", &[1, 2], |it, n| it.memory.run_keys = n),
    ("max_page_rows", &[1, 2], |it, n| it.max_page_rows = n),
];

/// More locks than a node keeps in memory by default.
const BALLAST: u64 = 110_000;

/// A cluster and its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    /// Drives the network, the disks, preemptions and faults.
    pub(super) seed: u64,
    pub(super) nodes: u64,
    /// The distance between the nodes of consecutive sessions. At zero they share a node.
    pub(super) stride: u64,
    /// Clients prepare their statements, and send numbers as parameters.
    pub(super) prepares: bool,
    pub(super) has_faults: bool,
    /// The rows of an unrelated table that an idle transaction keeps locked.
    pub(super) ballast: u64,
    /// Values of [`LIMITS`].
    pub(super) limits: BTreeMap<&'static str, usize>,
}

impl Layout {
    pub(super) fn generate(rng: &SeedRng, nodes: u64, has_faults: bool) -> Layout {
        let mut layout = Layout {
            seed: rng.between(0, 9_999),
            nodes,
            stride: rng.between(0, 2) % nodes,
            prepares: rng.percent(40),
            has_faults,
            ..Layout::default()
        };
        if rng.percent(2) && nodes == 1 && !has_faults {
            layout.ballast = BALLAST;
        } else if rng.percent(60) {
            let tiny = LIMITS.iter().filter(|_| rng.percent(35));
            layout.limits = tiny.map(|(name, values, _)| (*name, *rng.pick(values))).collect();
        }
        layout
    }

    pub(super) fn config(&self) -> Config {
        let mut config = Config::default();
        for (name, _, set) in LIMITS {
            if let Some(value) = self.limits.get(name) {
                set(&mut config, *value);
            }
        }
        config
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "nodes={} seed={}", self.nodes, self.seed)?;
        let options = [
            ("stride", self.stride),
            ("prepares", self.prepares.into()),
            ("faults", self.has_faults.into()),
            ("ballast", self.ballast),
        ];
        for (name, value) in options.into_iter().filter(|(_, value)| *value > 0) {
            write!(f, " {name}={value}")?;
        }
        self.limits.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

impl FromStr for Layout {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Layout> {
        let mut layout = Layout { nodes: 1, ..Layout::default() };
        for word in text.split_whitespace() {
            let pair = word.split_once('=').and_then(|(name, n)| Some((name, n.parse().ok()?)));
            let (name, value): (&str, u32) =
                pair.with_context(|| format!("expected NAME=NUMBER, found {word:?}"))?;
            match name {
                "seed" => layout.seed = value.into(),
                "nodes" => layout.nodes = value.into(),
                "stride" => layout.stride = value.into(),
                "prepares" => layout.prepares = value > 0,
                "faults" => layout.has_faults = value > 0,
                "ballast" => layout.ballast = value.into(),
                _ => {
                    let limit = LIMITS.iter().find(|limit| limit.0 == name);
                    let (name, tiny, _) =
                        limit.with_context(|| format!("unknown option {name:?}"))?;
                    ensure!(value as usize >= tiny[0], "{name} must be at least {}", tiny[0]);
                    layout.limits.insert(name, value as usize);
                }
            }
        }
        ensure!((1..=5).contains(&layout.nodes), "expected 1 to 5 nodes");
        Ok(layout)
    }
}
