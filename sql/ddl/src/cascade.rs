//! Dependency handling for DROP.
//!
//! - CASCADE-1. An object's parts, such as a column's indexes, checks, foreign keys and sequence,
//!   are dropped silently. Other dependents block the drop (2BP01), or are dropped with a notice
//!   under CASCADE.
//! - CASCADE-2. Objects named in the same statement never block each other.

use sql_catalog::descriptor::definition::references;
use sql_catalog::descriptor::extension::{installed_by, records_home};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::text_search::search_objects_in;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_catalog_store::{comments, links};
use sql_exec::sink::Notice;
use sql_parse::AlterAction;
use sql_planner::bind;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::UserType;

use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::checks::Objects;
use crate::checks::dependents::{
    Dependent, among_linked, callers, check_not_required, indexes_using, of_index, of_table,
    of_trigger, parts_defined_by, parts_using_extension, policy_parts, referring,
    users_of_collation,
};
use crate::columns::{column_name, columns_in, trigger_uses};
use crate::dropped_fields::RowUsers;
use crate::errors::notice;
use crate::object_address::{ObjectAddress, Part, defined_at};
use crate::objects::composite;
use crate::recursion::Cascade;
use crate::table::{foreign_key, index, inherit, propagate, statistics_object};
use crate::{
    bodies, definition, field_users, lost_fields, object_locks, publications, rights, rows,
    type_users,
};

/// Maximum lines in an error detail.
const MAX_LINES: usize = 100;

impl Cascade for DataEditor<'_> {
    async fn drop_all(
        &mut self,
        named: Vec<ObjectAddress>,
        cascade: bool,
    ) -> SqlResult<Vec<Notice>> {
        let path = self.session.settings.present().search_path.clone();
        for address in &named {
            self.check_may_drop(address).await?;
            Catalog::of(self)
                .check(|objects| check_not_required(objects, address, &named, &path))
                .await?;
        }
        let mut gone: Vec<ObjectAddress> = named.clone();
        let mut reported: Vec<(ObjectAddress, String)> = Vec::new();
        // As in PostgreSQL, list objects in reverse order, each followed by its dependents.
        for named in named.iter().rev() {
            let mut next = dependents_with_target(self, named, &path).await?;
            while let Some((address, target)) = next.pop() {
                if gone.iter().any(|known| address.is_within(known)) {
                    continue;
                }
                reported.extend(target.map(|target| (address.clone(), target)));
                next.extend(dependents_with_target(self, &address, &path).await?);
                gone.push(address);
            }
        }
        // Do not report parts of other dropped objects.
        let is_part = |address: &ObjectAddress| {
            gone.iter().any(|known| address.is_within(known) && !known.is_within(address))
        };
        reported.retain(|(address, _)| !is_part(address));
        if let Some(journal) = self.open.catalog.journal() {
            journal.named.extend(named.iter().filter_map(ObjectAddress::in_catalog));
            journal.dependents.extend(reported.iter().filter_map(|(it, _)| it.in_catalog()));
            journal.schemas.extend(gone.iter().filter_map(|address| match address {
                ObjectAddress::Schema(name, oid) => Some((name.clone(), *oid)),
                _ => None,
            }));
        }
        let reported: Vec<_> =
            reported.into_iter().map(|(address, target)| (address.noun(&path), target)).collect();
        let mut notices = Vec::new();
        if !reported.is_empty() && !cascade {
            let lines = reported.iter().map(|(what, target)| format!("{what} depends on {target}"));
            let (what, them) = match named.as_slice() {
                [one] => (one.noun(&path), "it"),
                _ => ("desired object(s)".into(), "them"),
            };
            let text = format!("cannot drop {what} because other objects depend on {them}");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
                .detail(lines.take(MAX_LINES).collect::<Vec<_>>().join("\n"))
                .hint("Use DROP ... CASCADE to drop the dependent objects too."));
        }
        let dropped: Vec<_> =
            reported.iter().map(|(what, _)| format!("drop cascades to {what}")).collect();
        match dropped.as_slice() {
            [] => {}
            [one] => notices.push(notice(one.clone())),
            many => {
                let summary = notice(format!("drop cascades to {} other objects", many.len()));
                notices.push(summary.detail(many[..many.len().min(MAX_LINES)].join("\n")));
            }
        }
        Box::pin(lost_fields::check(&mut self.open.txn, &named, &gone)).await?;
        self.remove_all(&gone).await?;
        Ok(notices)
    }

    async fn check_may_drop(&mut self, address: &ObjectAddress) -> SqlResult<()> {
        let Some(bound) = self.current_role.bound.clone() else { return Ok(()) };
        // The owners of its types may drop a cast, which DROP CAST has checked.
        if address.descriptor().is_some_and(|it| it.cast().is_some()) {
            return Ok(());
        }
        let schema = match address {
            ObjectAddress::Schema(name, _) => name,
            ObjectAddress::Object(owner)
            | ObjectAddress::Routine(owner, _)
            | ObjectAddress::Attribute(owner, _)
            | ObjectAddress::DomainCheck(owner, _) => &owner.schema,
            ObjectAddress::Part(table, _) => &table.schema,
        };
        let around = rights::rights_of_schema(self, schema).await?;
        match address {
            ObjectAddress::Schema(name, _) => {
                self.current_role.check_owner(&around, &format!("schema {name}"))
            }
            _ if bound.owns(&around) => Ok(()),
            ObjectAddress::Routine(group, oid) => {
                let what = format!("{} {}", group.routine_noun(), group.routine_name());
                self.current_role.check_owner(&group.rights.of_routine(*oid), &what)
            }
            ObjectAddress::Object(owner)
            | ObjectAddress::Attribute(owner, _)
            | ObjectAddress::DomainCheck(owner, _) => self.current_role.check_owns(owner),
            ObjectAddress::Part(table, _) => self.current_role.check_owns(table),
        }
    }

    async fn remove_all(&mut self, gone: &[ObjectAddress]) -> SqlResult<()> {
        let goes = |table: TableId| {
            gone.iter()
                .any(|address| matches!(address, ObjectAddress::Object(gone) if gone.id == table))
        };
        let stays = |address: &&ObjectAddress| address.descriptor().is_some_and(|it| !goes(it.id));
        let parts: Vec<&ObjectAddress> = gone.iter().filter(stays).collect();
        let row_users = Box::pin(RowUsers::of_all(self, &parts)).await?;
        for address in gone {
            match address {
                ObjectAddress::Part(table, Part::ForeignKey(oid)) => {
                    foreign_key::remove_foreign_key(self, table.id, *oid, goes).await?;
                }
                ObjectAddress::Object(Descriptor::Relation(table)) => {
                    for key in &table.foreign_keys {
                        foreign_key::remove_foreign_key(self, table.id, key.oid, goes).await?;
                    }
                }
                _ => {}
            }
        }
        // Columns last: values stay in the rows, unread, and column numbers are never used again.
        for is_column in [false, true] {
            for address in gone.iter().filter(stays) {
                match address {
                    ObjectAddress::Part(table, part)
                        if matches!(part, Part::Column(_)) == is_column =>
                    {
                        remove_part(self, table.id, part).await?;
                    }
                    ObjectAddress::Routine(group, oid) if !is_column => {
                        remove_routine(self, group, *oid).await?
                    }
                    ObjectAddress::DomainCheck(domain, name) if !is_column => {
                        remove_domain_check(self, domain.id, name).await?
                    }
                    _ => {}
                }
            }
        }
        for address in gone {
            if let ObjectAddress::Object(Descriptor::Relation(table)) = address {
                leave_family(self, table, &goes).await?;
            }
        }
        for address in gone {
            if let ObjectAddress::Object(table) = address {
                let table = object_locks::lock_for_drop(self, table).await?;
                Catalog::of(self).drop_object(&table)?;
                Catalog::of(self).forget_comment(table.id.0).await?;
            }
        }
        // The readers of these columns and attributes are gone by now.
        for users in &row_users {
            Box::pin(users.follow(self)).await?;
        }
        for address in gone.iter().filter(stays) {
            if let ObjectAddress::Attribute(ty, name) = address {
                Box::pin(composite::remove_attribute(self, ty.id, name)).await?;
            }
        }
        for users in &row_users {
            Box::pin(users.check_definitions(self)).await?;
        }
        let parts: Vec<u32> = gone.iter().flat_map(ObjectAddress::part_oids).collect();
        comments::forget_parts(&mut self.open.txn, self.session.engine.database, &parts).await?;
        self.open.catalog.forget_comments();
        for address in gone {
            if let ObjectAddress::Schema(name, _) = address {
                if !system::is_temporary_schema(name) {
                    publications::follow_schema(self, name, None).await?;
                }
                self.open.catalog.drop_schema(&mut self.open.txn, name)?;
                owner::forget_schema(self, name).await?;
            }
        }
        Ok(())
    }
}

/// Returns dependents in reverse order, with the dependency target for those to report.
async fn dependents_with_target(
    cx: &mut DataEditor<'_>,
    address: &ObjectAddress,
    path: &[String],
) -> SqlResult<Vec<(ObjectAddress, Option<String>)>> {
    let target = address.noun_as_target(path);
    let found = dependents(cx, address).await?.into_iter().rev();
    Ok(found.map(|(address, is_reported)| (address, is_reported.then(|| target.clone()))).collect())
}

/// Returns an object's dependents, oldest first, followed by its unreported parts.
async fn dependents(cx: &mut DataEditor<'_>, address: &ObjectAddress) -> SqlResult<Vec<Dependent>> {
    let mut found: Vec<Dependent> = match address {
        ObjectAddress::Schema(name, _) => {
            let all = Catalog::of(cx).objects_of_schema(name).await?;
            // Owned sequences are dropped with their columns, and the members of an extension that is
            // always installed stay.
            let is_reported = |table: &Descriptor| {
                table.sequence().is_none_or(|s| s.owner.is_none()) && !records_home(table)
            };
            let mut found = Vec::new();
            for table in all {
                if table.is_routine_group() {
                    let part = |oid| (ObjectAddress::Routine(table.clone(), oid), true);
                    found.extend(table.routines().iter().map(|routine| part(routine.oid)));
                    continue;
                }
                let is_reported = is_reported(&table);
                found.push((ObjectAddress::Object(table), is_reported));
            }
            found
        }
        ObjectAddress::Object(table) if let Some(collation) = table.collation() => {
            Catalog::of(cx).search_dependents().await?;
            let users = users_of_collation(cx.open.catalog.known(), &collation.def);
            users.into_iter().map(|user| (user, true)).collect()
        }
        ObjectAddress::Object(table) if records_home(table) => Vec::new(),
        ObjectAddress::Object(table) if let Some(extension) = installed_by(table) => {
            let applies = |bound: &bind::BoundDefinition| bound.operators_of.contains(&extension);
            let sites = Box::pin(definition::bound_so_that(cx, &applies)).await?;
            let operators = sites.iter().map(|(user, site)| (defined_at(user, *site), true));
            let users = cx.open.catalog.known();
            let parts = |user: &Descriptor| {
                [parts_using_extension(user, extension), indexes_using(user, extension)]
            };
            users.flat_map(parts).flatten().chain(operators).collect()
        }
        ObjectAddress::Object(table) if table.cast().is_some() => {
            let sites = Box::pin(definition::applying_cast(cx, table.id)).await?;
            sites.iter().map(|(user, site)| (defined_at(user, *site), true)).collect()
        }
        ObjectAddress::Object(table) if table.search_object().is_some() => {
            Catalog::of(cx).search_dependents().await?;
            let names = |text: &str| search_objects_in(text).contains(&table.id.0);
            cx.open.catalog.known().flat_map(|user| parts_defined_by(user, &names)).collect()
        }
        ObjectAddress::Object(table) => dependents_of_relation(&mut Catalog::of(cx), table).await?,
        ObjectAddress::Part(table, Part::Column(id)) => {
            dependents_of_column(cx, table, *id).await?
        }
        ObjectAddress::Part(table, Part::Index(id)) => {
            // Only a primary key lets a view leave columns out of its GROUP BY.
            let linked = match table.index(*id).is_some_and(|index| index.primary) {
                true => links::views(&mut cx.open.txn, table.place()).await?,
                false => Vec::new(),
            };
            Catalog::of(cx).check(|objects| Ok(of_index(objects, table, *id, &linked))).await?
        }
        ObjectAddress::Routine(group, oid) => {
            Catalog::of(cx).search_dependents().await?;
            callers(cx.open.catalog.known(), group, *oid)
        }
        ObjectAddress::Part(table, Part::Trigger(oid)) => {
            Catalog::of(cx).check(|objects| Ok(of_trigger(objects, table, *oid))).await?
        }
        ObjectAddress::Attribute(ty, name) => {
            let users = Box::pin(composite::readers(cx, ty, name)).await?;
            users.into_iter().map(|user| (user, true)).collect()
        }
        ObjectAddress::Part(..) | ObjectAddress::DomainCheck(..) => Vec::new(),
    };
    if let ObjectAddress::Object(table) = address {
        // The searches above have loaded these users.
        let users = cx.open.catalog.known().filter(|user| {
            user.cast().is_some_and(|cast| cast.converts(table))
                || user.search_object().is_some_and(|(_, object)| object.uses(table))
        });
        found.extend(users.map(|user| (ObjectAddress::Object(user.clone()), true)));
    }
    found.sort_by_key(|(address, is_reported)| (!is_reported, address.oid()));
    Ok(found)
}

async fn dependents_of_relation(
    catalog: &mut Catalog<'_>,
    table: &Descriptor,
) -> SqlResult<Vec<Dependent>> {
    let mut found = Vec::new();
    if let Some(table) = table.relation() {
        found = catalog.check(|objects| Ok(of_table(objects, table))).await?;
    }
    for (_, id) in links::owned(catalog.txn, table.place()).await? {
        found.extend(
            catalog
                .descriptor_by_id(id)
                .await?
                .map(|sequence| (ObjectAddress::Object(sequence), false)),
        );
    }
    let linked = links::views(catalog.txn, table.place()).await?;
    found.extend(catalog.check(|objects| Ok(among_linked(objects, table, &linked))).await?);
    for (user, column) in links::users(catalog.txn, table.place()).await? {
        let default = |user| (ObjectAddress::Part(user, Part::Default(column)), true);
        found.extend(catalog.table_by_id(user).await?.map(default));
    }
    let ty = match table.relation() {
        Some(table) => type_users::nested_row_type(catalog, table).await?,
        None => table.user_type(),
    };
    if let Some(ty) = ty {
        let users = type_users::users_of_type(catalog, ty).await?;
        let users: Vec<Descriptor> = users.into_iter().map(|(user, _)| user).collect();
        let kept = lost_fields::kept_types(&users)?;
        let is_lost = |of| lost_fields::is_lost(of, ty.oid(), &kept);
        for user in users {
            let columns = user.columns().iter().filter(|column| is_lost(column.ty));
            let columns: Vec<ColumnId> = columns.map(|column| column.id).collect();
            if let Some(UserType::Composite(row)) = user.user_type() {
                let row = row.get();
                for field in row.fields.iter().filter(|field| is_lost(field.ty)) {
                    found.push((
                        ObjectAddress::Attribute(user.clone(), field.name.to_string()),
                        true,
                    ));
                }
                continue;
            }
            if user.user_type().is_some_and(|made| !is_lost(made.ty())) {
                continue;
            }
            if user.is_type() {
                // A range type and its multirange are dropped together.
                let is_other = user.user_type().and_then(|user| user.ty().as_range())
                    == ty.ty().as_range()
                    && ty.ty().as_range().is_some();
                found.push((ObjectAddress::Object(user), !is_other));
                continue;
            }
            if user.is_routine_group() {
                let has = |routine: &&RoutineDescriptor| routine.types().any(is_lost);
                let part = |oid| (ObjectAddress::Routine(user.clone(), oid), true);
                found.extend(user.routines().iter().filter(has).map(|routine| part(routine.oid)));
                continue;
            }
            if user.view().is_some() && !columns.is_empty() {
                found.push((ObjectAddress::Object(user), true));
                continue;
            }
            let user = change::as_relation(&user)?;
            let column = |id| (ObjectAddress::Part(user.clone(), Part::Column(id)), true);
            found.extend(columns.into_iter().map(column));
        }
    }
    Ok(found)
}

async fn dependents_of_column(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    id: ColumnId,
) -> SqlResult<Vec<Dependent>> {
    let keys =
        |objects: &dyn Objects| Ok(referring(objects, table, |columns| columns.contains(&id)));
    let mut found = Catalog::of(cx).check(keys).await?;
    for (owner, sequence) in links::owned(&mut cx.open.txn, table.place()).await? {
        if owner == id {
            let sequence = Catalog::of(cx).descriptor_by_id(sequence).await?;
            found.extend(sequence.map(|sequence| (ObjectAddress::Object(sequence), false)));
        }
    }
    for view in links::views(&mut cx.open.txn, table.place()).await? {
        let reads = |view: &Descriptor| {
            let mut names = view.view().into_iter().flat_map(|view| &view.names);
            names.any(|name| name.table == table.id && name.used.contains(&id))
        };
        let view = Catalog::of(cx).descriptor_by_id(view).await?;
        found.extend(view.iter().flat_map(|user| policy_parts(user, table.id, Some(id))));
        found.extend(view.filter(reads).map(|view| (ObjectAddress::Object(view), true)));
    }
    for object in statistics_object::on_column(&mut Catalog::of(cx), table, id).await? {
        found.push((ObjectAddress::Object(object), false));
    }
    for (oid, name) in publications::using_column(cx, table, id).await? {
        found.push((ObjectAddress::Part(table.clone(), Part::Publication(oid, name)), true));
    }
    for body in bodies::using(cx, table.id).await? {
        if body.columns.contains(&(table.id, id)) {
            found.push((ObjectAddress::Routine(body.group, body.routine.oid), true));
        }
    }
    for check in table.checks.iter().filter(|check| check.columns.contains(&id)) {
        found.push((ObjectAddress::Part(table.clone(), Part::Check(check.name.clone())), false));
    }
    Box::pin(field_users::spare_whole_rows(cx, &mut found, (table.id, id))).await?;
    for (user, site) in Box::pin(field_users::of_column(cx, table, id)).await? {
        found.push((defined_at(&user, site), true));
    }
    // Find generated columns and index expressions that read the column.
    let mut computed = vec![id];
    for column in &table.columns {
        let Some(text) = &column.generated else { continue };
        let value = rows::generated_value(cx, table, text, &column.name, column.ty).await?;
        let usage = bind::Usage::Generated(table, column.ty);
        if !columns_in(&value, table).contains(&id)
            && (references(text).is_empty()
                || !definition::named_columns(cx, text, usage).await?.contains(&id))
        {
            continue;
        }
        match column.hidden {
            true => computed.push(column.id),
            false => {
                found.push((ObjectAddress::Part(table.clone(), Part::Column(column.id)), true))
            }
        }
    }
    for trigger in table.triggers.iter().filter(|trigger| trigger.parent.is_none()) {
        if trigger_uses(table, trigger, id)? {
            found.push((ObjectAddress::Part(table.clone(), Part::Trigger(trigger.oid)), true));
        }
    }
    let indexes = table.maintained().filter(|index| {
        let mut columns = index.key.iter().map(|(id, _)| id).chain(&index.include);
        !index.name.is_empty() && columns.any(|column| computed.contains(column))
    });
    let keys = table.foreign_keys.iter().filter(|key| key.columns.contains(&id));
    let parts = indexes.map(|index| Part::Index(index.id));
    let parts = parts.chain(keys.map(|key| Part::ForeignKey(key.oid)));
    found.extend(parts.map(|part| (ObjectAddress::Part(table.clone(), part), false)));
    Ok(found)
}

/// Unlinks a dropped table from its parents and children.
async fn leave_family(
    cx: &mut DataEditor<'_>,
    table: &Table,
    goes: &impl Fn(TableId) -> bool,
) -> SqlResult<()> {
    let above = table.family.parents.iter().copied().filter(|id| !goes(*id));
    for parent in above.collect::<Vec<_>>() {
        if table.family.is_partition {
            propagate::check_not_referred(cx, table).await?;
        }
        let old = cx.follow_change(parent).await?;
        Catalog::of(cx)
            .edit(&old, |it| it.family.children.retain(|child| child.table != table.id))?;
    }
    for child in &table.family.children {
        if !goes(child.table) {
            inherit::leave_parents(cx, child.table, &[table.id]).await?;
        }
    }
    Ok(())
}

/// Removes a part of a table that stays.
async fn remove_part(cx: &mut DataEditor<'_>, table: TableId, part: &Part) -> SqlResult<()> {
    let mut old = cx.follow_change(table).await?;
    if let Part::Column(id) = part {
        old = crate::distribution::table::before_drop(cx, old, *id).await?;
    }
    let mut table = (*old).clone();
    match part {
        Part::Index(id) if old.maintained().all(|index| index.id != *id) => return Ok(()),
        Part::Index(id) => return index::remove_index(cx, &old, *id).await,
        // Both sides were already removed.
        Part::ForeignKey(_) => return Ok(()),
        Part::Column(id) => {
            let name = column_name(&old, *id).to_owned();
            let action = AlterAction::DropColumn { name, if_exists: true, cascade: true };
            Box::pin(definition::convert_rows(cx, &old, &action)).await?;
            table.columns.retain(|column| column.id != *id);
            // The remaining checks use the column only as a part of the whole row.
            table.checks.iter_mut().for_each(|check| check.columns.retain(|own| own != id));
            table.rights.parts.remove(&id.0.into());
            comments::put(&mut cx.open.txn, cx.session.engine.database, (table.id.0, id.0), None)?;
            cx.open.catalog.forget_comments();
        }
        Part::Check(name) => {
            if let Some(at) = table.checks.iter().position(|check| check.name == *name) {
                table.checks.remove(at);
                // An older check's OID is derived from its position, so the OIDs of later ones change
                // and their comments move. Another table's check may have the OID of the new position.
                for check in table.checks[at..].iter_mut().filter(|check| check.oid.is_none()) {
                    check.oid = Some(Catalog::of(cx).allocate(1).await?);
                }
                let moves = (at..table.checks.len())
                    .map(|to| (system::check_oid(&old, to + 1), system::check_oid(&table, to)));
                let moves: Vec<_> = moves.filter(|(from, to)| from != to).collect();
                let database = cx.session.engine.database;
                let dropped = system::check_oid(&old, at);
                comments::remove_existing(&mut cx.open.txn, database, (dropped, 0)).await?;
                comments::shift(&mut cx.open.txn, database, &moves).await?;
                cx.open.catalog.forget_comments();
            }
        }
        Part::Policy(oid) => {
            table.row_security.policies.retain(|policy| policy.oid != *oid);
            Catalog::of(cx).forget_comment(*oid).await?;
        }
        Part::Publication(oid, _) => table.publications.retain(|entry| entry.oid != *oid),
        Part::Trigger(oid) => {
            table.triggers.retain(|trigger| trigger.oid != *oid);
            Catalog::of(cx).forget_comment(*oid).await?;
        }
        Part::Default(id) => {
            if let Some(at) = table.position(*id) {
                table.columns[at].default = None;
            }
        }
    }
    Catalog::of(cx).update(&old, table)
}

/// Removes a function, and its descriptor with the last overload.
async fn remove_routine(cx: &mut CatalogEditor<'_>, group: &Descriptor, oid: u32) -> SqlResult<()> {
    let old = object_locks::lock_for_drop(cx, group).await?;
    let mut catalog = Catalog::of(cx);
    let mut new = old.clone();
    new.overloads_mut()?.retain(|routine| routine.oid != oid);
    new.rights.parts.remove(&oid);
    catalog.forget_comment(oid).await?;
    if new.routines().is_empty() { catalog.drop_object(&old) } else { catalog.update(&old, new) }
}

async fn remove_domain_check(cx: &mut CatalogEditor<'_>, id: TableId, name: &str) -> SqlResult<()> {
    let outer = object_locks::admit_queries(cx);
    let old = cx.follow_object_change(id).await?;
    let Some(UserType::Domain(domain)) = old.user_type() else {
        return Err(SqlError::internal("expected a domain"));
    };
    let mut domain = domain.cloned();
    domain.checks.to_mut().retain(|check| check.name != name);
    // A statement that still applies the check stores no invalid value.
    cx.open.catalog.set_change_level(Level::Privileges);
    definition::put_type(cx, &old, UserType::Domain(domain.kept()?)).await?;
    cx.open.catalog.set_change_level(outer);
    Ok(())
}
