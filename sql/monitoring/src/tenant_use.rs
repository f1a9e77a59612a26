//! Counts the statements and the working time of each tenant of a distributed database.
//!
//! A statement belongs to the tenant whose row it has used last. The statements after it in its
//! transaction, such as COMMIT, add their time to the same tenant.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most tenants that one shard of the monitor counts, and that a node reports.
pub(crate) const MAX_TENANTS: usize = 1_024;
/// A tenant with a longer key is not counted.
const MAX_KEY_BYTES: usize = 512;

/// One tenant's use of one node, or of all.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct TenantUse {
    #[prost(uint32, tag = "1")]
    pub(crate) database: u32,
    /// The tenant, as keys encode it.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) statements: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) nanos: u64,
}

/// The statements and nanoseconds of each database and tenant.
#[derive(Default)]
pub(crate) struct TenantUses(pub(crate) BTreeMap<(u32, Vec<u8>), (u64, u64)>);

impl TenantUses {
    /// Adds to a tenant's counts. If there are too many tenants, the less busy half starts again.
    pub(crate) fn count(&mut self, tenant: &(u32, Vec<u8>), statements: u64, nanos: u64) {
        if let Some(own) = self.0.get_mut(tenant) {
            *own = (own.0 + statements, own.1 + nanos);
        } else if tenant.1.len() <= MAX_KEY_BYTES {
            if self.0.len() >= MAX_TENANTS {
                std::mem::take(self).busiest(None, MAX_TENANTS / 2).for_each(|it| self.add(it));
            }
            self.0.insert(tenant.clone(), (statements, nanos));
        }
    }

    /// Adds the counts of another shard or node.
    pub(crate) fn add(&mut self, more: TenantUse) {
        let own = self.0.entry((more.database, more.key)).or_default();
        *own = (own.0.saturating_add(more.statements), own.1.saturating_add(more.nanos));
    }

    /// Returns the `most` busiest tenants of one database, or of all.
    pub(crate) fn busiest(
        &self,
        of: Option<u32>,
        most: usize,
    ) -> impl Iterator<Item = TenantUse> + use<> {
        let mut all: Vec<_> =
            self.0.iter().filter(|(it, _)| of.is_none_or(|of| of == it.0)).collect();
        all.sort_by_key(|(_, (statements, nanos))| Reverse((*nanos, *statements)));
        let first = all.into_iter().take(most).map(|((database, key), &(statements, nanos))| {
            TenantUse { database: *database, key: key.clone(), statements, nanos }
        });
        first.collect::<Vec<_>>().into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_tenant_outlasts_any_number_of_others() {
        let mut all = TenantUses::default();
        for other in 0..5 * MAX_TENANTS {
            all.count(&(1, b"busy".to_vec()), 1, 10);
            all.count(&(1, other.to_be_bytes().to_vec()), 1, 10);
            assert!(all.0.len() <= MAX_TENANTS);
        }
        let first = all.busiest(Some(1), 1).next().unwrap();
        assert_eq!((&first.key[..], first.statements), (&b"busy"[..], 5 * MAX_TENANTS as u64));
    }
}
