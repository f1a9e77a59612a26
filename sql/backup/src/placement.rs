//! Fits a source's objects into the current catalog, and publishes them.
//!
//! The statement computes a placement to report conflicts early and to count the IDs that it needs.
//! The publishing transaction computes it again, because the catalog may have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::{Database, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::extension::{installed_by, records_home};
use sql_catalog::descriptor::family::Strategy;
use sql_catalog::descriptor::locality::REGIONS_LABEL;
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog::descriptor::subobject::short_owner;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::system::{LARGE_OBJECT_COMMENT, PUBLIC, ZONE_LABEL, check_oid, part_oids};
use sql_catalog_store::comments::{self, Comment, Place, SHARED};
use sql_catalog_store::image::{self, Contents, Image};
use sql_catalog_store::store::TxnCatalog;
use sql_catalog_store::zone::PARAMETERS;
use sql_catalog_store::{databases, regions, schedules};
use sql_parse::{ConfigureZone, RegionClauses, ZoneTarget, ZoneValue};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};
use txn::cluster_settings::Values;
use txn::db::{Db, TxnHandle};
use txn::zone_config::{self, RegionConfig, ZoneConfig};

use crate::errors::{refused, warning};
use crate::numbering::Numbering;
use crate::recomputation::stale_columns;
use crate::rewrite::{Rewriter, allocated_id, ids_in};
use crate::roles::RoleMerge;
use crate::schedules::{PlacedSchedules, ScheduleMerge};
use crate::selection::{self, Descriptors};
use crate::source::Source;
use crate::state::{DatabasePlan, RestorePlan};
use crate::{locale, reused_code, sequences};

/// Everything that a restore adds to the catalog.
pub(crate) struct Placement {
    databases: Vec<PlacedDatabase>,
    /// The cluster's roles afterwards.
    pub(crate) roles: Roles,
    /// Maps the roles, and the objects of the databases that are not numbered apart.
    pub(crate) rewriter: Rewriter,
    pub(crate) schedules: PlacedSchedules,
    /// The source's cluster settings that the cluster has not set itself.
    pub(crate) settings: Values,
    /// The existing sequences that restored tables use, with the positions of their namesakes.
    shared_sequences: Vec<(QualifiedTableId, SequenceState)>,
}

struct PlacedDatabase {
    database: Database,
    source: DatabaseId,
    is_new: bool,
    /// Set if the database is numbered apart. It has seen only the database's objects.
    rewriter: Option<Rewriter>,
    /// The restored objects with their old IDs.
    originals: Descriptors,
    contents: Contents,
    /// The comment and the zone configuration of the database itself.
    comments: BTreeMap<Place, Comment>,
    /// The regions that the database gets from the source.
    regions: Option<RegionConfig>,
}

/// Reads the part of the source's catalog that a plan needs.
pub(crate) async fn read_image(source: &Source<'_>, plan: &RestorePlan) -> SqlResult<Image> {
    let mut spans = Vec::new();
    if plan.is_cluster && !plan.skips_settings {
        spans.push(row::prefix_span(&zone_config::settings_key()));
    }
    for database in &plan.databases {
        spans.push(image::schedule_span(Some(DatabaseId(database.source))));
        spans.extend(image::database_spans(DatabaseId(database.source), None));
    }
    source.image(spans).await
}

impl Placement {
    /// `roles` are the cluster's. IDs that the plan does not list yet stay as they are.
    pub(crate) async fn new(
        txn: &mut TxnHandle,
        roles: Roles,
        image: &Image,
        plan: &RestorePlan,
    ) -> SqlResult<Placement> {
        let ids = plan.numbering().pairs().into_iter().collect();
        let mut common = Rewriter { ids, keeps_ids: plan.keeps_ids(), ..Rewriter::default() };
        let old_roles = image.roles()?;
        let mut shared_sequences = Vec::new();
        let role_ids = BTreeSet::from_iter(old_roles.roles.iter().map(|role| role.oid));
        let mut schedules =
            ScheduleMerge::new(txn, image, plan, [old_roles.clone(), roles.clone()]);
        let mut roles = RoleMerge::new(plan, old_roles, roles, &mut common);
        let sources = image.databases()?;
        let shared = image.contents(SHARED)?.comments;
        let mut databases = Vec::new();
        let is_whole = plan.tables.is_empty();
        for target in &plan.databases {
            let from = sources.iter().find(|database| database.id.0 == target.source);
            let from = from.ok_or_else(|| refused("the database did not exist at that time"))?;
            let (database, existing) = match find_target(txn, target).await? {
                Some(database) => (database, Contents::read(txn, DatabaseId(target.target)).await?),
                None => (new_database(plan, target, from), Contents::default()),
            };
            let mut source = image.contents(from.id)?;
            let numbering = plan.numbering_of(target);
            let mut own = plan.is_numbered_apart(target).then(|| {
                let roles = role_ids.iter().filter_map(|id| Some((*id, *common.ids.get(id)?)));
                Rewriter { ids: roles.chain(numbering.pairs()).collect(), ..Rewriter::default() }
            });
            let rewriter = own.as_mut().unwrap_or(&mut common);
            schedules.add_statements(txn, target, rewriter).await?;
            // Creating an extension that is always installed leaves a database empty.
            let homes = existing.descriptors.values().filter(|it| records_home(it));
            let homes: Vec<_> = homes.map(installed_by).collect();
            source.descriptors.retain(|_, it| !homes.contains(&installed_by(it)));
            if is_whole && existing.descriptors.len() > homes.len() {
                if plan.is_cluster
                    && source.descriptors.is_empty()
                    && target.large_object_roles.is_empty()
                {
                    continue;
                }
                let text = format!("database \"{}\" already exists and is not empty", target.name);
                return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, text)
                    .hint("Drop it, or restore under another name."));
            }
            target.large_object_roles.iter().copied().for_each(|mut role| rewriter.id(&mut role));
            for (name, oid) in &source.schemas {
                rewriter.ids.extend(existing.schemas.get(name).map(|new| (*oid, *new)));
            }
            source.schemas.retain(|name, _| !existing.schemas.contains_key(name));
            selection::revert_schema_changes(&mut source.descriptors);
            if is_whole {
                let all = source.descriptors.keys().copied().collect();
                selection::isolate(&mut source.descriptors, &all, numbering.detached);
            } else {
                for (old, new) in select_tables(&mut source, &existing, plan, rewriter)? {
                    shared_sequences.extend(image.sequence(old)?.map(|(_, state)| (new, state)));
                }
            }
            schedules.add_ttl(target, &source.descriptors, rewriter)?;
            let mut contents = renumbered(&source, database.id, is_whole, rewriter)?;
            for table in contents.descriptors.values_mut().filter_map(Descriptor::relation_mut) {
                locale::adopt(table, &database.locale)?;
                if !plan.skips_recomputation && table.is_stored() {
                    table.layout.stale = stale_columns(table).iter().map(|it| it.id).collect();
                }
            }
            if let Some(tenant) = plan.tenant() {
                selection::forget_other_tenants(&mut contents, tenant)?;
            }
            contents.check_names(&existing).map_err(|error| {
                error.hint("Drop it, or restore under another name or into another database.")
            })?;
            let has_schema =
                |name: &str| contents.schemas.contains_key(name) || is_whole && name == PUBLIC;
            roles.add_database((from, &database), has_schema, rewriter);
            let comments = shared
                .range((from.id.0, 0)..=(from.id.0, u16::MAX))
                .filter(|((_, column), _)| *column != REGIONS_LABEL)
                .filter(|_| is_whole && plan.copy.is_none())
                .map(|((_, column), comment)| ((target.target, *column), comment.clone()))
                .collect();
            let mut regions = None;
            // An existing database keeps its own regions.
            if let Some(label) = shared.get(&(from.id.0, REGIONS_LABEL))
                && (is_whole || target.is_new)
                && !plan.removes_regions
                && regions::read(txn, database.id).await?.is_none()
            {
                regions =
                    Some(regions::with_clauses(None, &RegionClauses::from_label(&label.text)?)?);
            }
            if let Some(own) = &mut own {
                common.seen.extend(own.seen.extract_if(.., |id| role_ids.contains(id)));
                check_numbered(own, numbering)?;
            }
            databases.push(PlacedDatabase {
                database,
                source: from.id,
                is_new: target.is_new,
                rewriter: own,
                originals: source.descriptors,
                contents,
                comments,
                regions,
            });
        }
        let roles = roles.finish(&mut common)?;
        check_numbered(&common, plan.numbering())?;
        let schedules = schedules.finish();
        let settings = new_settings(txn, image).await?;
        Ok(Placement { databases, roles, rewriter: common, schedules, settings, shared_sequences })
    }

    /// Returns the restored objects as they were.
    pub(crate) fn originals(&self) -> impl Iterator<Item = &Descriptor> {
        self.databases.iter().flat_map(|placed| placed.originals.values())
    }

    /// Returns the mapping for the objects and rows of one of the source's databases.
    pub(crate) fn rewriter_of(&self, source: DatabaseId) -> &Rewriter {
        let placed = self.databases.iter().find(|placed| placed.source == source);
        placed.and_then(|placed| placed.rewriter.as_ref()).unwrap_or(&self.rewriter)
    }

    /// Returns the objects as they were and their mapping, for each numbering. The common one comes
    /// first, and the others name their source.
    pub(crate) fn into_numberings(self) -> Vec<(Option<DatabaseId>, Descriptors, Rewriter)> {
        let mut all = vec![(None, Descriptors::new(), self.rewriter)];
        for PlacedDatabase { source, rewriter, originals, .. } in self.databases {
            match rewriter {
                Some(own) => all.push((Some(source), originals, own)),
                None => all[0].1.extend(originals),
            }
        }
        all
    }

    /// Returns each table that has rows, as it was and as it will be.
    pub(crate) fn tables(&self) -> Vec<(&TableDescriptor, &TableDescriptor)> {
        let mut tables = Vec::new();
        for placed in &self.databases {
            let rewriter = self.rewriter_of(placed.source);
            for old in selection::relations(&placed.originals).filter(|old| old.is_stored()) {
                let id = TableId(rewriter.mapped(old.id.0));
                tables.extend(placed.contents.descriptors[&id].relation().map(|new| (old, &**new)));
            }
        }
        tables
    }

    /// Fails if the cluster cannot give a database its regions. Returns a warning for each home
    /// region of tables that their database will lack, and for each tenant whose zone cannot be had.
    pub(crate) async fn check_regions(
        &self,
        db: &Db,
        txn: &mut TxnHandle,
        plan: &RestorePlan,
    ) -> SqlResult<Vec<SqlError>> {
        let mut warnings = Vec::new();
        for placed in &self.databases {
            let name = &placed.database.name;
            let homes = regions::homes(placed.originals.values());
            let mut config = placed.regions.clone();
            match &config {
                // Any role may copy a database, so a copy never moves the system ranges.
                Some(new) if plan.copy.is_some() => check_copied_regions(txn, new).await?,
                Some(new) => {
                    let nodes = regions::localities(db).await?;
                    let checked = regions::check_known(None, new, &nodes)
                        .and_then(|()| regions::check_goal(new, &homes, &nodes));
                    checked.map_err(|error| {
                        refused(format!("cannot restore database \"{name}\": {}", error.message))
                            .hint("Restore it WITH remove_regions.")
                    })?;
                }
                None if homes.is_empty() => {}
                None => config = regions::read(txn, placed.database.id).await?,
            }
            warnings.extend(unplaced_tenants(db, &placed.contents).await?);
            let config = config.unwrap_or_default();
            for region in homes.keys().filter(|region| !config.contains(region)) {
                let text = format!("database \"{name}\" has no region \"{region}\"");
                let detail = "The tables of that region move there when it is added.";
                warnings.push(warning(text).detail(detail));
            }
        }
        Ok(warnings)
    }

    /// Writes the regions of the published databases.
    pub(crate) async fn publish_regions(
        &self,
        db: &Db,
        txn: &mut TxnHandle,
        plan: &RestorePlan,
    ) -> SqlResult<()> {
        for placed in &self.databases {
            let Some(config) = &placed.regions else { continue };
            regions::write(txn, placed.database.id, Some(config.clone())).await?;
            if plan.copy.is_some() {
                check_copied_regions(txn, config).await?;
            } else if !regions::system_covers(txn, config).await? {
                regions::update_system(txn, &regions::localities(db).await?).await?;
            }
        }
        Ok(())
    }

    /// Allocates the OIDs that objects from before cluster version 4 lack.
    pub(crate) async fn number_subobjects(
        &mut self,
        txn: &mut TxnHandle,
        catalog: &TxnCatalog,
    ) -> SqlResult<()> {
        for placed in &mut self.databases {
            placed.contents.number_subobjects(txn, catalog, placed.database.id).await?;
        }
        Ok(())
    }

    /// Makes the commit start the migration of the objects that an earlier release stored.
    pub(crate) fn request_migration(&self, catalog: &mut TxnCatalog) {
        for placed in &self.databases {
            placed.contents.request_migration(catalog, placed.database.id);
        }
    }

    /// Writes everything except the roles and the regions of databases.
    pub(crate) async fn publish(&self, txn: &mut TxnHandle, now: i64) -> SqlResult<()> {
        for PlacedDatabase { database, is_new, contents, comments, .. } in &self.databases {
            if *is_new {
                databases::put(txn, database)?;
            }
            contents.write(txn, database.id).await?;
            for table in selection::relations(&contents.descriptors) {
                schedules::sync_ttl(txn, table, now).await?;
                if table.locality().region().is_some() || table.is_everywhere() {
                    regions::write_home(txn, table).await?;
                }
            }
            if let Some(found) = contents.descriptors.values().find_map(Descriptor::distribution) {
                sql_catalog_store::shards::write(txn, database.id, Some(found)).await?;
                for (slot, label) in &found.zones {
                    let span = row::slot_span(database.id, *slot);
                    regions::write_explicit(txn, span, parse_zone(label)?).await?;
                }
            }
            for (place, comment) in comments {
                comments::put(txn, SHARED, *place, Some(comment.clone()))?;
            }
            for ((oid, column), label) in comments.iter().chain(&contents.comments) {
                if *column == ZONE_LABEL
                    && let Some(span) = span_of(database.id, contents, *oid)
                {
                    regions::write_explicit(txn, span, parse_zone(&label.text)?).await?;
                }
            }
        }
        for (id, position) in &self.shared_sequences {
            sequences::catch_up(txn, *id, *position).await?;
        }
        if !self.settings.is_empty() {
            zone_config::add_settings(txn, self.settings.clone()).await.or_sql()?;
        }
        self.schedules.publish(txn, now).await
    }
}

/// Fails if an object needs a new ID that the statement has not allocated.
fn check_numbered(rewriter: &Rewriter, numbering: Numbering<'_>) -> SqlResult<()> {
    let lacks_id = rewriter.seen.iter().any(|id| !rewriter.ids.contains_key(id));
    match numbering.first != 0 && !rewriter.keeps_ids && lacks_id {
        true => Err(refused("an object that the restore needs was dropped while it ran")),
        false => Ok(()),
    }
}

/// Returns a warning for each tenant whose zone the cluster's nodes cannot satisfy.
async fn unplaced_tenants(db: &Db, contents: &Contents) -> SqlResult<Vec<SqlError>> {
    let found = contents.descriptors.values().find_map(Descriptor::distribution);
    let Some(found) = found.filter(|it| !it.zones.is_empty()) else { return Ok(Vec::new()) };
    let nodes = regions::localities(db).await?;
    let mut warnings = Vec::new();
    for (tenant, slot) in &found.isolated {
        let Some(label) = found.zones.get(slot) else { continue };
        let unmet = db.default_zone_config().with(&parse_zone(label)?).unmet(&nodes);
        if !unmet.is_empty() {
            let text =
                format!("the zone of tenant {tenant} cannot be had for now: {}", unmet.join(", "));
            warnings.push(warning(text).detail("Its rows move there when such nodes join."));
        }
    }
    Ok(warnings)
}

async fn check_copied_regions(txn: &mut TxnHandle, config: &RegionConfig) -> SqlResult<()> {
    if regions::system_covers(txn, config).await? {
        return Ok(());
    }
    Err(refused("the template had a region that the cluster no longer uses")
        .hint("Add the region to a database, or use BACKUP and RESTORE WITH remove_regions."))
}

/// Returns the image's cluster settings, without those that the cluster has set itself.
async fn new_settings(txn: &mut TxnHandle, image: &Image) -> SqlResult<Values> {
    let row = image.0.get(&zone_config::settings_key());
    let mut settings = zone_config::decode_settings(row).or_sql()?;
    if !settings.is_empty() {
        let own = zone_config::read_settings(txn).await.or_sql()?;
        settings.retain(|name, _| !own.contains_key(name));
    }
    Ok(settings)
}

/// Returns the target database if it exists. Fails if that has changed since the statement.
async fn find_target(txn: &mut TxnHandle, target: &DatabasePlan) -> SqlResult<Option<Database>> {
    match databases::find(txn, &target.name).await.or_sql()? {
        Some(found) if found.id.0 != target.target => {
            let text = format!("database \"{}\" already exists", target.name);
            Err(SqlError::new(SqlState::DUPLICATE_DATABASE, text))
        }
        None if !target.is_new => Err(databases::unknown(&target.name)),
        found => Ok(found),
    }
}

fn new_database(plan: &RestorePlan, target: &DatabasePlan, from: &Database) -> Database {
    let new = Database::new(DatabaseId(target.target), &target.name);
    // A restored database's owner is stored with the roles.
    let (first_owner, allows_connections, is_template) = match &plan.copy {
        Some(copy) => (copy.owner, copy.allows_connections, copy.is_template),
        None => (new.first_owner, from.allows_connections, from.is_template),
    };
    Database { first_owner, allows_connections, is_template, locale: from.locale.clone(), ..new }
}

/// Reduces `source` to the plan's tables and those of their dependencies that the target lacks.
/// Returns the other dependencies, each with the existing object that replaces it.
fn select_tables(
    source: &mut Contents,
    existing: &Contents,
    plan: &RestorePlan,
    rewriter: &mut Rewriter,
) -> SqlResult<Vec<(QualifiedTableId, QualifiedTableId)>> {
    let all = &mut source.descriptors;
    let chosen = selection::with_parts(all, &plan.tables);
    if !plan.skips_foreign_keys {
        selection::check_foreign_keys(all, &chosen)?;
    }
    selection::isolate(all, &chosen, &plan.detached);
    reused_code::check(all, &chosen, &existing.descriptors)?;
    // Publications are restored only with their whole database.
    for table in all.values_mut().filter_map(Descriptor::relation_mut) {
        table.publications.clear();
    }
    if let (Some(name), [root]) = (&plan.new_table_name, &plan.tables[..]) {
        selection::rename(all, &chosen, TableId(*root), name);
    }
    let namesake = |old: &Descriptor| {
        existing.descriptors.values().find(|new| new.schema == old.schema && new.name == old.name)
    };
    let enters = |table: &Descriptor| table.is_type() || namesake(table).is_none();
    let needed = selection::with_dependencies(all, &chosen, enters)?;
    all.retain(|id, _| needed.contains(id));
    let mut reused = Vec::new();
    for id in needed.difference(&chosen) {
        let old = &all[id];
        if old.is_relation() && old.sequence().is_none() {
            return Err(refused(format!("the restored objects depend on \"{}\"", old.name))
                .hint("Restore it in the same statement."));
        }
        if let Some(new) = namesake(old) {
            reused.extend(all.remove(id).map(|old| (old, new)));
        }
    }
    reuse(&reused, all, rewriter)?;
    source.schemas.retain(|name, _| all.values().any(|table| table.schema == *name));
    source.lacks_public = false;
    // Existing objects keep their comments.
    let mut kept = BTreeSet::new();
    for (old, _) in &reused {
        kept.extend(old.routines().iter().map(|routine| routine.oid).chain(part_oids(old)));
        kept.insert(old.id.0);
    }
    source.comments.retain(|(oid, _), _| !kept.contains(oid));
    Ok(reused.iter().map(|(old, new)| (old.place(), new.place())).collect())
}

/// Makes the `restored` objects use existing ones, if those read the same rows in the same way.
fn reuse(
    pairs: &[(Descriptor, &Descriptor)],
    restored: &Descriptors,
    rewriter: &mut Rewriter,
) -> SqlResult<()> {
    let mut used = BTreeSet::new();
    for table in restored.values() {
        used.extend(ids_in(table)?);
    }
    for (old, new) in pairs {
        rewriter.ids.insert(old.id.0, new.id.0);
        let (Some(old), Some(new)) = (old.user_type(), new.user_type()) else { continue };
        rewriter.ids.insert(old.array_oid(), new.array_oid());
        match (old, new) {
            (UserType::Enum(old), UserType::Enum(new)) => rewriter.enums.extend([(old.oid(), new)]),
            (UserType::Domain(old), UserType::Domain(new)) => {
                let old = old.get();
                let new = new.get();
                let checks = old.checks.iter().zip(new.checks.iter());
                rewriter.ids.extend(checks.map(|(old, new)| (old.oid, new.oid)));
            }
            _ => {}
        }
    }
    let differs = |old: &Descriptor| {
        let name = old.name.split('\0').next().unwrap_or_default();
        refused(format!("\"{}.{name}\" exists and differs from the one in the backup", old.schema))
            .hint("Restore into another database.")
    };
    for (old, new) in pairs {
        for routine in old.routines().iter().filter(|routine| used.contains(&routine.oid)) {
            let is_same = |other: &&RoutineDescriptor| {
                let types = routine.types().map(|ty| rewriter.mapped(ty.oid()));
                other.parameters.len() == routine.parameters.len()
                    && other.types().map(SqlType::oid).eq(types)
            };
            let same = new.routines().iter().find(is_same).ok_or_else(|| differs(old))?;
            rewriter.ids.insert(routine.oid, same.oid);
        }
    }
    let partitionings = selection::relations(restored).flat_map(|table| &table.family.partitioning);
    let hashed = partitionings.filter(|by| by.strategy == Strategy::Hash).flat_map(|by| &by.key);
    let order = |table: &Descriptor| {
        table.collation().map(|by| (by.def.locale.clone(), by.def.is_icu, by.def.is_deterministic))
    };
    for (old, new) in pairs {
        let is_compatible = match (old.user_type(), new.user_type()) {
            (Some(UserType::Enum(old)), Some(UserType::Enum(new))) => {
                let old = old.get();
                let new = new.get();
                let is_hashed = hashed.clone().any(|part| part.ty.holds(old.oid));
                old.labels.iter().all(|a| {
                    let same = new.labels.iter().find(|b| a.place == b.place && a.text == b.text);
                    same.is_some_and(|b| !is_hashed || a.oid == b.oid)
                })
            }
            (Some(old), Some(new)) => {
                let mapped = rewriter.user_type(old)?;
                mapped == new && !mapped.ty().is_other_version_of(new.ty())
            }
            _ => old.object_kind() == new.object_kind() && order(old) == order(new),
        };
        if !is_compatible {
            return Err(differs(old));
        }
    }
    Ok(())
}

/// Returns the objects with their new IDs, and only the comments and attachments that they own.
fn renumbered(
    source: &Contents,
    database: DatabaseId,
    is_whole: bool,
    rewriter: &mut Rewriter,
) -> SqlResult<Contents> {
    let Contents { descriptors, mut schemas, lacks_public, comments, mut attachments } =
        source.clone();
    let mut owned: BTreeSet<u32> = schemas.values().copied().collect();
    schemas.values_mut().for_each(|oid| rewriter.id(oid));
    attachments.retain(|attachment| descriptors.contains_key(&attachment.owner));
    attachments.iter_mut().for_each(|attachment| attachment.renumber(|oid| rewriter.mapped(oid)));
    let mut new = Contents { schemas, lacks_public, attachments, ..Contents::default() };
    let seen_before = std::mem::take(&mut rewriter.seen);
    let mut checks = Vec::new();
    for mut table in descriptors.into_values() {
        let old = check_oids(&table);
        rewriter.descriptor(&mut table)?;
        checks.extend(old.into_iter().zip(check_oids(&table)));
        table.database = database;
        new.descriptors.insert(table.id, table);
    }
    owned.extend(&rewriter.seen);
    rewriter.seen.extend(seen_before);
    for ((oid, column), comment) in comments {
        let (id, _) = allocated_id(oid);
        if column == LARGE_OBJECT_COMMENT {
            new.comments.extend(is_whole.then_some(((oid, column), comment)));
        } else if short_owner(oid).is_some() {
            for (_, check) in checks.iter().filter(|(old, _)| *old == oid) {
                new.comments.insert((*check, column), comment.clone());
            }
        } else if owned.contains(&id) || is_whole && id < FIRST_USER_OID {
            new.comments.insert((rewriter.mapped(oid), column), comment);
        }
    }
    Ok(new)
}

fn check_oids(owner: &Descriptor) -> Vec<u32> {
    let Some(table) = owner.relation() else { return Vec::new() };
    (0..table.checks.len()).map(|at| check_oid(table, at)).collect()
}

/// Returns the keys of the database, table or index with this OID.
fn span_of(database: DatabaseId, contents: &Contents, oid: u32) -> Option<Range<Bytes>> {
    if oid == database.0 {
        return Some(row::prefix_span(&row::database_prefix(database)));
    }
    contents.descriptors.values().find_map(|table| {
        let index = table.indexes().iter().find(|index| index.oid == oid);
        let of_table = (table.id.0 == oid).then(|| row::table_span(table.place()));
        of_table.or(index.map(|index| row::index_span(table.place(), index.id)))
    })
}

fn parse_zone(label: &str) -> SqlResult<ZoneConfig> {
    let mut zone = ZoneConfig::default();
    let parameters = ConfigureZone::from_label(ZoneTarget::All, label)?.parameters;
    for (name, value) in parameters.unwrap_or_default() {
        let known = PARAMETERS.iter().find(|known| known.name == name);
        if let (Some(known), ZoneValue::Is(value)) = (known, value) {
            (known.set)(&mut zone, Some(&value))?;
        }
    }
    Ok(zone)
}
