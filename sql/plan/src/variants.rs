//! A plan's variants, each of which serves some of its parameters' values better.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError, RwLock};

use sql_catalog::descriptor::TableId;

use crate::{Expr, Plan};

/// The most variants of one plan.
const MAX_VARIANTS: usize = 2_048;
/// Approximate size limit of all variants on a node.
const MAX_BYTES: usize = 64 << 20;

/// What a plan needs to derive and keep its variants. A clone is empty, because the copy of a plan
/// may be changed.
#[derive(Default)]
pub struct Variants {
    /// What the optimizer plans other values from, and its size in plan and expression nodes.
    pub source: Option<(Box<dyn Any + Send + Sync>, usize)>,
    /// Set if a run may do without many of the plan's partitions: the rest of [`Plan::tables`].
    pub common_tables: Option<Vec<(TableId, u64)>>,
    /// The tables whose partitions those are.
    pub parents: Vec<TableId>,
    /// In a template's plan, computes the parameters that follow those of its literals.
    pub derived_parameters: Vec<Expr>,
    known: RwLock<BTreeMap<VariantKey, Variant>>,
}

/// Identifies the values that a variant serves.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum VariantKey {
    /// The optimizer's class of the values.
    Class(Vec<u8>),
    /// The partitions that each Append reads, and then those that are written.
    Partitions(Vec<Vec<TableId>>),
}

struct Variant {
    /// `None` if the plan itself serves the values.
    plan: Option<Arc<Plan>>,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Drop for Variant {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

impl Variants {
    /// True if the optimizer may find a better plan once it knows the parameters.
    pub fn depends_on_values(&self) -> bool {
        self.source.is_some()
    }

    /// Returns what [`Self::keep`] was given for a key.
    pub fn find(&self, key: &VariantKey) -> Option<Option<Arc<Plan>>> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        known.get(key).map(|variant| variant.plan.clone())
    }

    /// Keeps a variant, or `None` for the plan itself, if the node's `total` has room for `bytes`.
    pub fn keep(
        &self,
        key: VariantKey,
        plan: Option<Arc<Plan>>,
        bytes: usize,
        total: Arc<AtomicUsize>,
    ) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        let fits = || total.load(Relaxed) + bytes <= MAX_BYTES;
        if known.len() >= MAX_VARIANTS || !fits() {
            known.clear();
        }
        if fits() {
            total.fetch_add(bytes, Relaxed);
            known.insert(key, Variant { plan, bytes, total });
        }
    }
}

impl Clone for Variants {
    fn clone(&self) -> Self {
        Variants::default()
    }
}

/// Variants follow from the rest of their plan, so they take no part in comparisons.
impl PartialEq for Variants {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Variants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Variants")
    }
}
