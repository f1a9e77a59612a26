//! Gives tenants slots and zones of their own, for ALTER TENANT and for a dump's label.

use sql_catalog::descriptor::distribution::{Distribution, SLOTS_PER_SHARD, Slot};
use sql_exec::sink::Notice;
use sql_parse::{ConfigureZone, Isolated};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::errors::invalid_value;
use crate::zone::{self, Zone};

/// The most isolated tenants of a database. A statement without a tenant reads a span for each.
const MAX_ISOLATED: usize = 256;
/// The longest text of such a tenant, which each table's descriptor holds.
const MAX_TENANT_BYTES: usize = 256;

/// Isolates the tenants of a dump, and gives them their zones.
pub(super) async fn restore(
    cx: &mut CatalogEditor<'_>,
    wanted: &mut Distribution,
    tenants: &[Isolated],
) -> SqlResult<Vec<Notice>> {
    let mut notices = Vec::new();
    for Isolated { tenant, shard, zone } in tenants {
        if *shard >= wanted.shards {
            return Err(invalid_value(format!("the database has no shard {shard}")));
        }
        isolate(wanted, tenant, *shard)?;
        if let Some(zone) = zone {
            cx.current_role.check_superuser("configure zones")?;
            notices.extend(place(cx, wanted, (tenant, *shard), zone).await?);
        }
    }
    Ok(notices)
}

/// Isolates a tenant and changes its zone. The caller has checked the right to do so.
#[txn::boxed]
pub(super) async fn place(
    cx: &mut CatalogEditor<'_>,
    wanted: &mut Distribution,
    (tenant, shard): (&str, u16),
    change: &ConfigureZone,
) -> SqlResult<Vec<Notice>> {
    let slot = isolate(wanted, tenant, shard)?;
    let zone = Zone::of_tenant(cx.session.engine.database, tenant, slot);
    let start = zone.span.start.clone();
    let (_, notices) = Box::pin(zone::configure(cx, change, zone)).await?;
    let rule = zone::config_at(cx, &start).await?;
    wanted.zones.remove(&slot);
    wanted.zones.extend(rule.as_ref().and_then(zone::label).map(|it| (slot, it)));
    Ok(notices)
}

/// Returns a tenant's own slot, after giving it one if it has none.
pub(super) fn isolate(
    distribution: &mut Distribution,
    tenant: &str,
    shard: u16,
) -> SqlResult<Slot> {
    let all = &mut distribution.isolated;
    if let Some((_, slot)) = all.iter().find(|it| it.0 == tenant) {
        return Ok(*slot);
    }
    let exceeded = |text: String| SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text);
    if tenant.len() > MAX_TENANT_BYTES {
        return Err(exceeded(format!("an isolated tenant has at most {MAX_TENANT_BYTES} bytes")));
    }
    if all.len() >= MAX_ISOLATED {
        return Err(exceeded(format!("a database has at most {MAX_ISOLATED} isolated tenants")));
    }
    // The last slots come first, so that no empty range lies between them and the next shard.
    let mut slots = (1..SLOTS_PER_SHARD).rev().map(|at| Slot(Slot::first_of(shard).0 + at));
    let slot = slots.find(|slot| all.iter().all(|it| it.1 != *slot)).ok_or_else(|| {
        exceeded(format!("shard {shard} already has {} isolated tenants", SLOTS_PER_SHARD - 1))
    })?;
    all.push((tenant.to_owned(), slot));
    Ok(slot)
}
