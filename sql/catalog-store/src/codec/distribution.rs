//! The stored forms of a database's distribution and of a table's shards.

use std::collections::BTreeMap;

use prost::Message;
use sql_catalog::descriptor::ColumnId;
use sql_catalog::descriptor::distribution::{
    Distribution, Ids, MAX_SHARDS, SLOTS_PER_SHARD, Shards, Slot,
};
use sql_values::error::SqlResult;

use super::corrupted;

#[derive(Clone, PartialEq, Message)]
struct Isolated {
    /// Encoded as in the table's keys or, for a database, as text.
    #[prost(bytes = "vec", tag = "1")]
    tenant: Vec<u8>,
    #[prost(uint32, tag = "2")]
    slot: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredShards {
    #[prost(uint32, tag = "1")]
    tenant: u32,
    #[prost(uint32, tag = "2")]
    count: u32,
    #[prost(message, repeated, tag = "3")]
    isolated: Vec<Isolated>,
    #[prost(bool, tag = "4")]
    has_ids_per_tenant: bool,
    #[prost(uint32, optional, tag = "5")]
    through: Option<u32>,
    #[prost(uint32, tag = "6")]
    generation: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredDistribution {
    #[prost(string, tag = "1")]
    column: String,
    #[prost(uint32, tag = "2")]
    shards: u32,
    #[prost(message, repeated, tag = "3")]
    isolated: Vec<Isolated>,
    #[prost(bool, tag = "4")]
    has_ids_per_tenant: bool,
    #[prost(string, optional, tag = "5")]
    tenants_schema: Option<String>,
    #[prost(string, optional, tag = "6")]
    tenants_table: Option<String>,
    #[prost(btree_map = "uint32, string", tag = "7")]
    zones: BTreeMap<u32, String>,
}

fn decode_count(count: u32) -> SqlResult<u16> {
    let count = u16::try_from(count).ok().filter(|count| (1..=MAX_SHARDS).contains(count));
    count.ok_or_else(|| corrupted("an invalid number of shards"))
}

fn decode_ids(is_per_tenant: bool) -> Ids {
    if is_per_tenant { Ids::PerTenant } else { Ids::Ordered }
}

fn decode_slot(slot: u32, count: u16) -> SqlResult<Slot> {
    let slot = u16::try_from(slot).ok().filter(|slot| *slot < count * SLOTS_PER_SHARD);
    slot.map(Slot).ok_or_else(|| corrupted("an invalid slot"))
}

fn decode_isolated(stored: Isolated, count: u16) -> SqlResult<(Vec<u8>, Slot)> {
    Ok((stored.tenant, decode_slot(stored.slot, count)?))
}

pub(super) fn encode_shards(shards: &Shards) -> StoredShards {
    let isolated = shards.isolated.iter().cloned();
    StoredShards {
        tenant: shards.tenant as u32,
        count: shards.count.into(),
        generation: shards.generation,
        through: shards.through.map(|id| id.0.into()),
        has_ids_per_tenant: shards.ids == Ids::PerTenant,
        isolated: isolated.map(|(tenant, slot)| Isolated { tenant, slot: slot.0.into() }).collect(),
    }
}

/// Decodes the shards of an index with this many key columns.
pub(super) fn decode_shards(stored: StoredShards, columns: usize) -> SqlResult<Shards> {
    let tenant = stored.tenant as usize;
    if tenant >= columns {
        return Err(corrupted("a key without its tenant"));
    }
    let count = decode_count(stored.count)?;
    let isolated = stored.isolated.into_iter().map(|it| decode_isolated(it, count));
    let ids = decode_ids(stored.has_ids_per_tenant);
    let through = stored.through.map(|id| u16::try_from(id).map(ColumnId)).transpose();
    let through = through.map_err(|_| corrupted("an invalid column ID"))?;
    Ok(Shards {
        tenant,
        count,
        ids,
        through,
        generation: stored.generation,
        isolated: isolated.collect::<SqlResult<_>>()?,
    })
}

pub(super) fn encode_distribution(distribution: &Distribution) -> StoredDistribution {
    let isolated = |(tenant, slot): &(String, Slot)| Isolated {
        tenant: tenant.clone().into_bytes(),
        slot: slot.0.into(),
    };
    let (tenants_schema, tenants_table) = distribution.tenants.clone().unzip();
    StoredDistribution {
        tenants_schema,
        tenants_table,
        column: distribution.column.clone(),
        zones: distribution
            .zones
            .iter()
            .map(|(slot, text)| (slot.0.into(), text.clone()))
            .collect(),
        shards: distribution.shards.into(),
        isolated: distribution.isolated.iter().map(isolated).collect(),
        has_ids_per_tenant: distribution.ids == Ids::PerTenant,
    }
}

pub(super) fn decode_distribution(stored: StoredDistribution) -> SqlResult<Distribution> {
    let shards = decode_count(stored.shards)?;
    let isolated = stored.isolated.into_iter().map(|stored| {
        let (tenant, slot) = decode_isolated(stored, shards)?;
        Ok((String::from_utf8(tenant).map_err(|_| corrupted("an invalid tenant"))?, slot))
    });
    let zones = stored.zones.into_iter().map(|(slot, text)| Ok((decode_slot(slot, shards)?, text)));
    Ok(Distribution {
        zones: zones.collect::<SqlResult<_>>()?,
        column: stored.column,
        tenants: stored.tenants_schema.zip(stored.tenants_table),
        shards,
        ids: decode_ids(stored.has_ids_per_tenant),
        zoned: Default::default(),
        followers: Default::default(),
        isolated: isolated.collect::<SqlResult<_>>()?,
    })
}
