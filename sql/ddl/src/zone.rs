//! ALTER ... CONFIGURE ZONE. A zone configuration takes effect at commit and changes no descriptor.
//! Rebalancing follows asynchronously.
//!
//! Partitions lie outside the span of their parent, so they inherit its configuration as copies:
//! each has those of its parent's parameters that it has not set to other values. The same holds for
//! the parts of a partitioned index.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system::ZONE_LABEL;
use sql_catalog_store::comments::{self, Comment, PG_CLASS, PG_DATABASE};
use sql_catalog_store::level::Level;
use sql_catalog_store::regions;
use sql_catalog_store::zone::{PARAMETERS, invalid};
use sql_parse::{ConfigureZone, Name, ZoneTarget, ZoneValue};
use sql_rows::{OrSql, row};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::zone_config::{ResolvedZoneConfig, ZoneConfig};

use crate::catalog::Catalog;
use crate::change::{self, Done, Run, Table};
use crate::errors::notice;
use crate::lookup;

/// A key span that can have its own zone configuration.
pub struct Zone {
    /// The zone's name in ALTER syntax.
    pub name: String,
    /// The keys.
    pub span: Range<Bytes>,
    /// Start keys of the enclosing zones, widest first.
    around: Vec<Bytes>,
    /// The OIDs of the object's catalog and of the object.
    object: Option<(u32, u32)>,
    /// The zone's table, if any.
    pub table: Option<Table>,
}

impl Zone {
    /// Returns the zone of an isolated tenant.
    pub fn of_tenant(database: DatabaseId, tenant: &str, slot: Slot) -> Zone {
        Zone {
            name: tenant_name(tenant),
            span: row::slot_span(database, slot),
            around: vec![Bytes::new(), row::database_prefix(database).into()],
            object: None,
            table: None,
        }
    }
}

/// Names a tenant as ALTER does.
pub(crate) fn tenant_name(tenant: &str) -> String {
    format!("TENANT '{}'", tenant.replace('\'', "''"))
}

impl Run for ConfigureZone {
    const NAME: &str = "ALTER ... CONFIGURE ZONE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        cx.current_role.check_superuser("configure zones")?;
        let zone = resolve(cx, &self.of).await?;
        if let Some(table) = zone.table.as_ref().filter(|_| self.parameters.is_some()) {
            check_not_spread(cx, table).await?;
        }
        Box::pin(configure(cx, self, zone)).await
    }
}

/// Changes the configuration of a zone. The caller has checked the right to do so.
pub(crate) async fn configure(
    cx: &mut CatalogEditor<'_>,
    change: &ConfigureZone,
    zone: Zone,
) -> SqlResult<Done> {
    let before = config_at(cx, &zone.span.start).await?.unwrap_or_default();
    let mut rule = before.clone();
    if change.replaces {
        rule = ZoneConfig { regions: rule.regions, home: rule.home, ..ZoneConfig::default() };
    }
    for (name, value) in change.parameters.iter().flatten() {
        let known = PARAMETERS.iter().find(|known| known.name == name);
        let known = known.ok_or_else(|| {
            let names: Vec<&str> = PARAMETERS.iter().map(|known| known.name).collect();
            invalid(format!("unrecognized zone configuration parameter \"{name}\""))
                .hint(format!("There are {}.", names.join(", ")))
        })?;
        let value = match value {
            ZoneValue::Is(text) => Some(text.as_str()),
            ZoneValue::OfParent => None,
        };
        (known.set)(&mut rule, value)?;
    }
    let whole = zone.table.as_ref().zip(zone.object.map(|(_, oid)| oid));
    if let Some((table, oid)) = whole {
        let above = rule_of_parent(&mut Catalog::of(cx), table, oid).await?;
        rule = following(&rule, &ZoneConfig::default(), &above);
    }
    let terms = inherited_config(cx, &zone).await?.with(&rule);
    check_voters(&terms)?;
    let demanded: u32 = terms.constraints.iter().map(|demand| demand.replicas).sum();
    if demanded as usize > terms.replicas {
        let text = format!(
            "constraints ask for {demanded} replicas, and num_replicas is {}",
            terms.replicas
        );
        return Err(invalid(text));
    }
    if rule.voter_constraints.is_some() {
        let demanded: u32 = terms.voter_constraints.iter().map(|demand| demand.replicas).sum();
        let voters = terms.votes();
        if demanded as usize > voters {
            let text =
                format!("voter_constraints ask for {demanded} voters, and there are {voters}");
            return Err(invalid(text));
        }
    }
    if let Some(object) = zone.object {
        publish(&mut Catalog::of(cx), object, &rule)?;
    }
    let overrides =
        terms.regions.is_some() && (!terms.is_derived || rule.replicas.or(rule.voters).is_some());
    let warning = overrides.then(|| {
        let text = "the zone configuration overrides the placement of the database's regions";
        SqlError::new(SqlState::WARNING, text).hint("Check the result with SHOW SURVIVAL GOAL.")
    });
    if let Some((table, oid)) = whole.filter(|(table, _)| table.is_partitioned()) {
        // The schema lock keeps a concurrent statement from adding a partition with the old rule.
        let outer = cx.open.catalog.set_change_level(Level::Privileges);
        let table = cx.begin_change(table.id).await?;
        cx.open.catalog.set_change_level(outer);
        pass_down(&mut Catalog::of(cx), &table, oid, [&before, &rule]).await?;
    }
    regions::write_explicit(&mut cx.open.txn, zone.span.clone(), rule).await?;
    let unmet = unmet(cx, &terms).await;
    let notices = unmet.map(|unmet| notice(format!("cannot be had for now: {unmet}")));
    Ok(("CONFIGURE ZONE".into(), warning.into_iter().chain(notices).collect()))
}

/// Fails with 0A000 if a table or one of its partitions has rows in the shards.
async fn check_not_spread(cx: &mut CatalogEditor<'_>, table: &Table) -> SqlResult<()> {
    let mut is_spread = table.shards().is_some();
    if table.is_partitioned() {
        for id in Catalog::of(cx).tables_below(table.id).await? {
            let below = Catalog::of(cx).table_by_id(id).await?;
            is_spread |= below.is_some_and(|below| below.shards().is_some());
        }
    }
    match is_spread {
        false => Ok(()),
        true => Err(SqlError::unsupported("a zone configuration for a distributed table").hint(
            "Configure its database or a tenant, or use ALTER TABLE ... SET DISTRIBUTION SHARED.",
        )),
    }
}

/// Returns the span of a table or of one of its indexes, by OID.
fn span_of(table: &Table, oid: u32) -> Range<Bytes> {
    match table.maintained().find(|index| index.oid == oid) {
        Some(index) => row::index_span(table.place(), index.id),
        None => row::table_span(table.place()),
    }
}

async fn rule_of(catalog: &mut Catalog<'_>, table: &Table, oid: u32) -> SqlResult<ZoneConfig> {
    let rule = txn::zone_config::get(catalog.txn, &span_of(table, oid).start).await.or_sql()?;
    Ok(rule.unwrap_or_default().explicit())
}

/// Returns the rule of the table or index of which a partition or its index is a part.
async fn rule_of_parent(
    catalog: &mut Catalog<'_>,
    table: &Table,
    oid: u32,
) -> SqlResult<ZoneConfig> {
    let parent = catalog.parents(table).await?.pop().filter(|_| table.family.is_partition);
    let Some(parent) = parent else { return Ok(ZoneConfig::default()) };
    let index = table.maintained().find(|index| index.oid == oid);
    match index.map_or(Some(parent.id.0), |index| index.parent) {
        Some(whole) => rule_of(catalog, &parent, whole).await,
        None => Ok(ZoneConfig::default()),
    }
}

/// Returns a partition's rule after that of its parent has changed from `old` to `new`.
fn following(own: &ZoneConfig, old: &ZoneConfig, new: &ZoneConfig) -> ZoneConfig {
    let mut rule = own.clone();
    macro_rules! follow {
        ($($field:ident),+) => {$(
            if own.$field.is_none() || own.$field == old.$field {
                rule.$field.clone_from(&new.$field);
            }
        )+};
    }
    follow!(replicas, voters, constraints, voter_constraints, lease_preferences);
    follow!(range_bytes_max, garbage_seconds);
    rule
}

/// Passes a change of the rule of a partitioned table, or of its index, to all levels below.
async fn pass_down(
    catalog: &mut Catalog<'_>,
    table: &Table,
    oid: u32,
    change: [&ZoneConfig; 2],
) -> SqlResult<()> {
    for child in table.family.children.iter().filter(|_| table.is_partitioned()) {
        if let Some(child) = catalog.table_by_id(child.table).await? {
            Box::pin(pass_to(catalog, (table, oid), &child, change)).await?;
        }
    }
    Ok(())
}

/// Like [`pass_down`], for one partition.
async fn pass_to(
    catalog: &mut Catalog<'_>,
    (parent, whole): (&Table, u32),
    child: &Table,
    [old, new]: [&ZoneConfig; 2],
) -> SqlResult<()> {
    let part = child.maintained().find(|index| index.parent == Some(whole)).map(|index| index.oid);
    let Some(oid) = part.or((whole == parent.id.0).then_some(child.id.0)) else { return Ok(()) };
    let before = rule_of(catalog, child, oid).await?;
    let rule = following(&before, old, new);
    if rule != before {
        publish(catalog, (PG_CLASS, oid), &rule)?;
        regions::write_explicit(catalog.txn, span_of(child, oid), rule.clone()).await?;
    }
    pass_down(catalog, child, oid, [&before, &rule]).await
}

/// Gives a partition and its indexes the parameters of `parent` and its indexes that they lack.
pub(crate) async fn inherit(
    catalog: &mut Catalog<'_>,
    parent: &Table,
    child: TableId,
) -> SqlResult<()> {
    let Some(child) = catalog.table_by_id(child).await? else { return Ok(()) };
    let parts = child.maintained().filter_map(|index| index.parent);
    for oid in [parent.id.0].into_iter().chain(parts).collect::<Vec<_>>() {
        let none = ZoneConfig::default();
        let rule = rule_of(catalog, parent, oid).await?;
        if rule != none {
            pass_to(catalog, (parent, oid), &child, [&none, &rule]).await?;
        }
    }
    Ok(())
}

/// Returns the parameters of a rule as text, if it has any.
pub(crate) fn label(rule: &ZoneConfig) -> Option<String> {
    let set =
        PARAMETERS.iter().filter_map(|one| Some(format!("{} = {}", one.name, (one.show)(rule)?)));
    (rule.explicit() != ZoneConfig::default()).then(|| set.collect::<Vec<_>>().join(", "))
}

/// Stores a rule as text beside the object's comments, where the system tables find it for dumps.
fn publish(
    catalog: &mut Catalog<'_>,
    (class, oid): (u32, u32),
    rule: &ZoneConfig,
) -> SqlResult<()> {
    let label = label(rule).map(|text| Comment { class, text });
    let database = if class == PG_DATABASE { comments::SHARED } else { catalog.store.database() };
    catalog.store.forget_comments();
    comments::put(catalog.txn, database, (oid, ZONE_LABEL), label)
}

/// Publishes the rules of a table, its indexes and its database that an earlier release stored.
pub(crate) async fn publish_existing(
    catalog: &mut Catalog<'_>,
    table: &Descriptor,
) -> SqlResult<()> {
    let mut spans = vec![
        ((PG_DATABASE, table.database.0), Bytes::from(row::database_prefix(table.database))),
        ((PG_CLASS, table.id.0), row::table_span(table.place()).start),
    ];
    spans.extend(
        table
            .indexes()
            .iter()
            .map(|index| ((PG_CLASS, index.oid), row::index_span(table.place(), index.id).start)),
    );
    for (object, start) in spans {
        if let Some(rule) = txn::zone_config::get(catalog.txn, &start).await.or_sql()? {
            publish(catalog, object, &rule)?;
        }
    }
    Ok(())
}

/// Turns the `zone` storage parameter of a table's indexes into their zone configurations.
pub(crate) async fn apply_index_options(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<()> {
    let old = cx.begin_change(id).await?;
    let mut table = (*old).clone();
    let mut labels = Vec::new();
    for index in table.indexes.iter_mut().chain(&mut table.building) {
        for (_, label) in index.options.extract_if(.., |(name, _)| name == "zone") {
            let name = Name {
                database: None,
                schema: Some(old.schema.clone()),
                name: index.name.clone(),
                position: None,
            };
            labels.push(ConfigureZone::from_label(ZoneTarget::Index(name), &label)?);
        }
    }
    if labels.is_empty() {
        return Ok(());
    }
    if let Some(dry_run) = change::dry_run(cx.open, id) {
        // A job would build the index in another key span.
        dry_run.is_beyond_jobs = true;
    }
    Catalog::of(cx).update(&old, table)?;
    for label in labels {
        Box::pin(label.run(cx)).await?;
    }
    Ok(())
}

/// Fails with 22023 if the voter count is even or exceeds the replica count.
fn check_voters(terms: &ResolvedZoneConfig) -> SqlResult<()> {
    let (what, voters) = match terms.voters {
        Some(voters) if voters > terms.replicas => {
            let text = format!("num_voters is {voters}, and num_replicas {}", terms.replicas);
            return Err(invalid(text));
        }
        Some(voters) => ("num_voters", voters),
        None => ("num_replicas", terms.replicas),
    };
    match voters % 2 {
        1 => Ok(()),
        _ => Err(invalid(format!("{what} must be odd: a range needs a majority of its voters"))),
    }
}

/// Resolves a statement's target zone.
#[txn::boxed]
pub async fn resolve(cx: &mut CatalogEditor<'_>, of: &ZoneTarget) -> SqlResult<Zone> {
    let all = Bytes::new();
    let data = Bytes::from(row::database_prefix(cx.session.engine.database));
    let end = Bytes::from_static(&[0xff]);
    Ok(match of {
        ZoneTarget::All => Zone {
            name: "RANGE default".into(),
            span: all..end,
            around: Vec::new(),
            object: None,
            table: None,
        },
        ZoneTarget::Database(name) => Zone {
            name: format!("DATABASE {}", quote(name)),
            span: row::prefix_span(&row::database_prefix(
                lookup::database_named(cx, name).await?.id,
            )),
            around: vec![all],
            object: Some((PG_DATABASE, lookup::database_named(cx, name).await?.id.0)),
            table: None,
        },
        ZoneTarget::Table(name) => {
            let table = cx.stored_table(name).await?;
            Zone {
                name: format!("TABLE {}", quoted(&table)),
                span: row::table_span(table.place()),
                around: vec![all, data],
                object: Some((PG_CLASS, table.id.0)),
                table: Some(table),
            }
        }
        ZoneTarget::Index(name) => {
            let (table, index) = lookup::index_or_primary(cx, name, true).await?;
            Zone {
                name: format!("INDEX {}.{}", quote(&table.schema), quote(&index.name)),
                span: row::index_span(table.place(), index.id),
                around: vec![all, data, row::table_span(table.place()).start],
                object: Some((PG_CLASS, index.oid)),
                table: Some(table),
            }
        }
    })
}

/// Reads the configuration of the zone that begins at `start`.
#[txn::boxed]
pub async fn config_at(cx: &mut CatalogEditor<'_>, start: &Bytes) -> SqlResult<Option<ZoneConfig>> {
    txn::zone_config::get(&mut cx.open.txn, start).await.or_sql()
}

/// Returns the configuration inherited from enclosing zones.
#[txn::boxed]
pub async fn inherited_config(
    cx: &mut CatalogEditor<'_>,
    zone: &Zone,
) -> SqlResult<ResolvedZoneConfig> {
    let mut terms = (*cx.session.engine.db.default_zone_config()).clone();
    for start in &zone.around {
        if let Some(rule) = config_at(cx, start).await? {
            terms = terms.with(&rule);
        }
    }
    Ok(terms)
}

/// Describes the requirements that the known nodes cannot satisfy.
#[txn::boxed]
pub async fn unmet(cx: &CatalogEditor<'_>, terms: &ResolvedZoneConfig) -> Option<String> {
    let nodes = cx.session.engine.db.nodes().await.ok()?;
    let places: Vec<_> =
        nodes.iter().filter(|node| node.stays()).map(|node| node.place()).collect();
    let unmet = terms.unmet(&places);
    (!places.is_empty() && !unmet.is_empty()).then(|| unmet.join(", "))
}
