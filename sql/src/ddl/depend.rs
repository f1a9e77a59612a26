//! Dependency handling for DROP.
//!
//! - P1. An object's parts, such as a column's indexes, checks, foreign keys and sequence, are
//!   dropped silently. Other dependents block the drop (2BP01), or are dropped with a notice under
//!   CASCADE.
//! - P2. Objects named in the same statement never block each other.

use sql_catalog::descriptor::definition::{ObjectRef, Site, references};
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::sequence::{SequenceOwner, relations_in};
use sql_catalog::descriptor::trigger::TriggerDescriptor;
use sql_catalog::descriptor::{ColumnId, IndexId, TableDescriptor, TableId, TableKind};
use sql_catalog::function::Callable;
use sql_catalog::system;
use sql_exec::sink::Notice;
use sql_plan::Expr;
use sql_planner::bind;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::UserType;

use super::{Table, column_name, notice};
use crate::catalog::{comments, links};
use crate::work::Work;

/// Maximum lines in an error detail.
const MAX_LINES: usize = 100;

/// A droppable object.
#[derive(Clone)]
pub(super) enum Thing {
    /// A schema, with its oid.
    Schema(String, u32),
    /// A table, a view, a sequence, a type.
    Relation(Table),
    /// A part of a relation.
    Part(Table, Part),
}

/// A part of a relation.
#[derive(Clone, PartialEq)]
pub(super) enum Part {
    /// A column.
    Column(ColumnId),
    /// A column's default.
    Default(ColumnId),
    /// A foreign key, by its oid.
    ForeignKey(u32),
    /// An index, or the constraint that it stands for.
    Index(IndexId),
    /// A check, by its name.
    Check(String),
    /// A function, by its oid.
    Routine(u32),
    /// A trigger, by its oid.
    Trigger(u32),
}

impl Thing {
    fn table(&self) -> Option<&Table> {
        match self {
            Thing::Schema(..) => None,
            Thing::Relation(table) | Thing::Part(table, _) => Some(table),
        }
    }

    /// Returns whether this is `other` or a part of it.
    fn is_within(&self, other: &Thing) -> bool {
        match (self, other) {
            (Thing::Schema(_, a), Thing::Schema(_, b)) => a == b,
            (Thing::Relation(a) | Thing::Part(a, _), Thing::Relation(b)) => a.id == b.id,
            (Thing::Part(a, part), Thing::Part(b, other)) if a.id == b.id => match (part, other) {
                (Part::Default(column), Part::Column(gone)) => column == gone,
                _ => part == other,
            },
            _ => false,
        }
    }

    /// Returns the object's OID, or its table's if it has none.
    fn oid(&self) -> u32 {
        match self {
            Thing::Schema(_, oid)
            | Thing::Part(_, Part::ForeignKey(oid) | Part::Routine(oid) | Part::Trigger(oid)) => {
                *oid
            }
            Thing::Relation(table) | Thing::Part(table, _) => table.id.0,
        }
    }

    /// Describes the object as PostgreSQL does under this search path.
    fn noun(&self, path: &[String]) -> String {
        let named = |table: &TableDescriptor, name: &str| match path.contains(&table.schema) {
            true => name.to_owned(),
            false => format!("{}.{name}", table.schema),
        };
        let (table, part) = match self {
            Thing::Schema(name, _) => return format!("schema {name}"),
            Thing::Relation(table) => {
                let kind = table.object_kind().keyword().to_ascii_lowercase();
                let name = match table.user_type() {
                    Some(ty) => named(table, &ty.ty().name()),
                    None => named(
                        table,
                        &quoted_identifier(crate::work::authority::name_in_errors(table)),
                    ),
                };
                return format!("{kind} {name}");
            }
            Thing::Part(table, part) => (table, part),
        };
        let of = named(table, &table.name);
        match part {
            Part::Column(id) => format!("column {} of table {of}", column_name(table, *id)),
            Part::Default(id) => {
                format!("default value for column {} of table {of}", column_name(table, *id))
            }
            Part::ForeignKey(oid) => {
                let key = foreign_key(table, *oid).map_or("", |key| key.name.as_str());
                format!("constraint {key} on table {of}")
            }
            Part::Index(id) => match table.maintained().find(|index| index.id == *id) {
                Some(index) if index.constraint => {
                    format!("constraint {} on table {of}", index.name)
                }
                Some(index) => format!("index {}", named(table, &index.name)),
                None => String::new(),
            },
            Part::Check(check) if table.is_type() => format!("constraint {check}"),
            Part::Check(check) => format!("constraint {check} on table {of}"),
            Part::Trigger(oid) => {
                let name = trigger(table, *oid).map_or("", |trigger| trigger.name.as_str());
                let kind = table.object_kind().keyword().to_lowercase();
                format!("trigger {name} on {kind} {of}")
            }
            Part::Routine(oid) => match table.routine(*oid) {
                Some(routine) => {
                    let kind = if routine.is_procedure { "procedure" } else { "function" };
                    format!("{kind} {}", shown(&named(table, table.routine_name()), routine))
                }
                None => String::new(),
            },
        }
    }

    /// Describes the object as a dependency target, naming a constraint's index instead of the
    /// constraint.
    fn noun_of_ground(&self, path: &[String]) -> String {
        match self {
            Thing::Part(table, Part::Index(id)) => {
                let index = table.maintained().find(|index| index.id == *id);
                format!("index {}", index.map_or("", |index| index.name.as_str()))
            }
            other => other.noun(path),
        }
    }
}

fn foreign_key(table: &TableDescriptor, oid: u32) -> Option<&ForeignKeyDescriptor> {
    table.foreign_keys.iter().find(|key| key.oid == oid)
}

fn trigger(table: &TableDescriptor, oid: u32) -> Option<&TriggerDescriptor> {
    table.triggers.iter().find(|trigger| trigger.oid == oid)
}

/// A dependent object and whether to report it.
type Dependent = (Thing, bool);

/// Returns whether a trigger names a column in UPDATE OF or in its condition.
pub(super) fn trigger_uses(
    table: &Table,
    trigger: &TriggerDescriptor,
    id: ColumnId,
) -> SqlResult<bool> {
    let read = trigger.condition.as_ref().map(|text| bind::columns_of_condition(table, text));
    Ok(trigger.columns.contains(&id) || read.transpose()?.is_some_and(|read| read.contains(&id)))
}

impl Work<'_> {
    /// Drops objects with their parts and dependents (P1, P2).
    pub(super) async fn drop_all(
        &mut self,
        named: Vec<Thing>,
        cascade: bool,
    ) -> SqlResult<Vec<Notice>> {
        let path = self.settings.present().search_path.clone();
        for thing in &named {
            self.check_may_drop(thing).await?;
            self.check_not_required(thing, &named).await?;
        }
        let mut gone: Vec<Thing> = named.clone();
        let mut told: Vec<(Thing, String)> = Vec::new();
        // As in PostgreSQL, list objects in reverse order, each followed by its dependents.
        for named in named.iter().rev() {
            let mut next = self.dependents_with_ground(named, &path).await?;
            while let Some((thing, ground)) = next.pop() {
                if gone.iter().any(|known| thing.is_within(known)) {
                    continue;
                }
                told.extend(ground.map(|ground| (thing.clone(), ground)));
                next.extend(self.dependents_with_ground(&thing, &path).await?);
                gone.push(thing);
            }
        }
        // Do not report parts of other dropped objects.
        let is_part = |thing: &Thing| {
            gone.iter().any(|known| thing.is_within(known) && !known.is_within(thing))
        };
        told.retain(|(thing, _)| !is_part(thing));
        let told: Vec<_> =
            told.into_iter().map(|(thing, ground)| (thing.noun(&path), ground)).collect();
        let mut notices = Vec::new();
        if !told.is_empty() && !cascade {
            let lines = told.iter().map(|(what, ground)| format!("{what} depends on {ground}"));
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
            told.iter().map(|(what, _)| format!("drop cascades to {what}")).collect();
        match dropped.as_slice() {
            [] => {}
            [one] => notices.push(notice(one.clone())),
            many => {
                let told = notice(format!("drop cascades to {} other objects", many.len()));
                notices.push(told.detail(many[..many.len().min(MAX_LINES)].join("\n")));
            }
        }
        self.remove_all(&gone).await?;
        Ok(notices)
    }

    /// Fails with 42501 unless the current role owns the object or its schema. Dependents are not
    /// checked.
    async fn check_may_drop(&mut self, thing: &Thing) -> SqlResult<()> {
        let Some(bound) = self.acting.bound.clone() else { return Ok(()) };
        let schema = match thing {
            Thing::Schema(name, _) => name,
            Thing::Relation(table) | Thing::Part(table, _) => &table.schema,
        };
        let around = self.rights_of_schema(schema).await?;
        match thing {
            Thing::Schema(name, _) => self.check_owner(&around, &format!("schema {name}")),
            _ if bound.owns(&around) => Ok(()),
            Thing::Part(group, Part::Routine(oid)) => {
                let what = format!("function {}", group.routine_name());
                self.check_owner(&group.rights.of_routine(*oid), &what)
            }
            Thing::Relation(table) | Thing::Part(table, _) => self.check_owns(table),
        }
    }

    /// Returns dependents in reverse order, with the dependency target for those to report.
    async fn dependents_with_ground(
        &mut self,
        thing: &Thing,
        path: &[String],
    ) -> SqlResult<Vec<(Thing, Option<String>)>> {
        let ground = thing.noun_of_ground(path);
        let found = self.dependents(thing).await?.into_iter().rev();
        Ok(found.map(|(thing, is_told)| (thing, is_told.then(|| ground.clone()))).collect())
    }

    /// Returns an object's dependents, oldest first, followed by its unreported parts.
    async fn dependents(&mut self, thing: &Thing) -> SqlResult<Vec<Dependent>> {
        let mut found: Vec<Dependent> = match thing {
            Thing::Schema(name, _) => {
                let all = self.tables_of_schema(name).await?;
                // Owned sequences are dropped with their columns.
                let is_told = |table: &Table| table.sequence().is_none_or(|s| s.owner.is_none());
                let mut found = Vec::new();
                for table in all {
                    if table.kind == TableKind::Routines {
                        let part = |oid| (Thing::Part(table.clone(), Part::Routine(oid)), true);
                        found.extend(table.routines.iter().map(|routine| part(routine.oid)));
                        continue;
                    }
                    let is_told = is_told(&table);
                    found.push((Thing::Relation(table), is_told));
                }
                found
            }
            Thing::Relation(table) if let Some(collation) = table.collation() => {
                let users = self.users_of_collation(&collation.def).await?;
                users.into_iter().map(|user| (user, true)).collect()
            }
            Thing::Relation(table) => self.dependents_of_relation(table).await?,
            Thing::Part(table, Part::Column(id)) => self.dependents_of_column(table, *id).await?,
            Thing::Part(table, Part::Index(id)) => {
                let oid = table.index(*id).map(|index| index.oid);
                let mut keys = self.referring(table, |_| true).await?;
                keys.retain(|(thing, _)| match thing {
                    Thing::Part(from, Part::ForeignKey(key)) => {
                        foreign_key(from, *key).map(|key| key.target_index) == oid
                    }
                    _ => false,
                });
                if table.index(*id).is_some_and(|index| index.primary) {
                    for view in links::views(&mut self.open.txn, table.place()).await? {
                        let Some(view) = self.relation(view).await? else { continue };
                        let mut names = view.view.iter().flat_map(|view| &view.names);
                        if names.any(|name| name.table == table.id && name.needs_primary_key) {
                            keys.push((Thing::Relation(view), true));
                        }
                    }
                }
                keys
            }
            Thing::Part(group, Part::Routine(oid)) => self.callers(group, *oid).await?,
            Thing::Part(table, Part::Trigger(oid)) => {
                let mut parts = Vec::new();
                for child in &table.family.children {
                    let Some(child) = self.relation(child.table).await? else { continue };
                    let is_part = |part: &&TriggerDescriptor| part.parent == Some(*oid);
                    if let Some(part) = child.triggers.iter().find(is_part) {
                        parts.push((Thing::Part(child.clone(), Part::Trigger(part.oid)), false));
                    }
                }
                parts
            }
            Thing::Part(..) => Vec::new(),
        };
        found.sort_by_key(|(thing, is_told)| (!is_told, thing.oid()));
        Ok(found)
    }

    async fn relation(&mut self, id: TableId) -> SqlResult<Option<Table>> {
        self.open.catalog.table_by_id(&mut self.open.txn, id).await
    }

    /// Returns the foreign keys whose referenced columns match `wanted`.
    async fn referring(
        &mut self,
        table: &Table,
        wanted: impl Fn(&[ColumnId]) -> bool,
    ) -> SqlResult<Vec<Dependent>> {
        let mut found = Vec::new();
        for reference in table.references.iter().filter(|one| wanted(&one.columns)) {
            let from = self.relation(reference.table).await?;
            // On a partition, the key may reference the parent table.
            let is_own = |from: &Table| {
                foreign_key(from, reference.oid).is_none_or(|key| key.target == table.id)
            };
            let from = from.filter(is_own);
            let key = |from| (Thing::Part(from, Part::ForeignKey(reference.oid)), true);
            found.extend(from.map(key));
        }
        Ok(found)
    }

    /// Returns the definitions that call a function. String bodies resolve calls at run time and
    /// are not included.
    pub(super) async fn callers(&mut self, group: &Table, oid: u32) -> SqlResult<Vec<Dependent>> {
        super::definition::upgrade_users(self, group.routine_name()).await?;
        let own = Callable { group: group.id.0, oid };
        let mut found = Vec::new();
        for user in self.open.catalog.known() {
            for trigger in user.triggers.iter().filter(|trigger| trigger.parent.is_none()) {
                if trigger.function == own {
                    found.push((Thing::Part(user.clone(), Part::Trigger(trigger.oid)), true));
                }
            }
            for routine in &user.routines {
                let made = routine.aggregate.as_ref();
                if made.is_some_and(|made| made.step == own || made.end == Some(own)) {
                    found.push((Thing::Part(user.clone(), Part::Routine(routine.oid)), true));
                }
            }
            found.extend(parts_using(user, ObjectRef { descriptor: group.id, routine: Some(oid) }));
        }
        Ok(found)
    }

    async fn dependents_of_relation(&mut self, table: &Table) -> SqlResult<Vec<Dependent>> {
        let mut found = self.referring(table, |_| true).await?;
        for child in &table.family.children {
            // Partitions are parts; inheritance children are dependents.
            let is_told = !table.is_partitioned();
            let child = self.relation(child.table).await?;
            found.extend(child.map(|child| (Thing::Relation(child), is_told)));
        }
        for (_, id) in links::owned(&mut self.open.txn, table.place()).await? {
            found.extend(
                self.relation(id).await?.map(|sequence| (Thing::Relation(sequence), false)),
            );
        }
        for view in links::views(&mut self.open.txn, table.place()).await? {
            let Some(view) = self.relation(view).await? else { continue };
            let rows = system::row_type(table);
            found.extend(parts_using(&view, ObjectRef::to(table.id)));
            if view.kind == TableKind::Stored && view.view.is_none() {
                let own = view.columns.iter().filter(|column| column.ty.holds(rows));
                let column = |id| (Thing::Part(view.clone(), Part::Column(id)), true);
                found.extend(own.map(|own| column(own.id)));
                continue;
            }
            if view.view.iter().flat_map(|view| &view.names).any(|name| name.table == table.id) {
                found.push((Thing::Relation(view), true));
                continue;
            }
            let takes = |routine: &&RoutineDescriptor| routine.types().any(|ty| ty.holds(rows));
            let part = |oid| (Thing::Part(view.clone(), Part::Routine(oid)), true);
            found.extend(view.routines.iter().filter(takes).map(|routine| part(routine.oid)));
        }
        for (user, column) in links::users(&mut self.open.txn, table.place()).await? {
            let default = |user| (Thing::Part(user, Part::Default(column)), true);
            found.extend(self.relation(user).await?.map(default));
        }
        if let Some(ty) = table.user_type() {
            for (user, columns) in self.users_of_type(ty).await? {
                if user.is_type() {
                    // A range type and its multirange are dropped together.
                    let is_other = user.user_type().and_then(|user| user.ty().as_range())
                        == ty.ty().as_range()
                        && ty.ty().as_range().is_some();
                    found.push((Thing::Relation(user), !is_other));
                    continue;
                }
                if user.kind == TableKind::Routines {
                    let has =
                        |routine: &&RoutineDescriptor| routine.types().any(|t| t.holds(ty.oid()));
                    let part = |oid| (Thing::Part(user.clone(), Part::Routine(oid)), true);
                    found.extend(user.routines.iter().filter(has).map(|routine| part(routine.oid)));
                    continue;
                }
                if user.view.is_some() {
                    found.push((Thing::Relation(user), true));
                    continue;
                }
                let column = |id| (Thing::Part(user.clone(), Part::Column(id)), true);
                found.extend(columns.into_iter().map(column));
            }
        }
        Ok(found)
    }

    async fn dependents_of_column(
        &mut self,
        table: &Table,
        id: ColumnId,
    ) -> SqlResult<Vec<Dependent>> {
        let mut found = self.referring(table, |columns| columns.contains(&id)).await?;
        for (owner, sequence) in links::owned(&mut self.open.txn, table.place()).await? {
            if owner == id {
                let sequence = self.relation(sequence).await?;
                found.extend(sequence.map(|sequence| (Thing::Relation(sequence), false)));
            }
        }
        for view in links::views(&mut self.open.txn, table.place()).await? {
            let reads = |view: &Table| {
                let mut names = view.view.iter().flat_map(|view| &view.names);
                names.any(|name| name.table == table.id && name.used.contains(&id))
            };
            let view = self.relation(view).await?.filter(reads);
            found.extend(view.map(|view| (Thing::Relation(view), true)));
        }
        for body in super::bodies::using(self, table.id).await? {
            if body.columns.contains(&(table.id, id)) {
                found.push((Thing::Part(body.group, Part::Routine(body.routine.oid)), true));
            }
        }
        // Find generated columns and index expressions that read the column.
        let mut computed = vec![id];
        for column in &table.columns {
            let Some(text) = &column.generated else { continue };
            let value = self.generated_value(table, text, &column.name, column.ty).await?;
            let usage = bind::Usage::Generated(table, column.ty);
            if !columns_in(&value, table).contains(&id)
                && (references(text).is_empty()
                    || !super::definition::named_columns(self, text, usage).await?.contains(&id))
            {
                continue;
            }
            match column.hidden {
                true => computed.push(column.id),
                false => found.push((Thing::Part(table.clone(), Part::Column(column.id)), true)),
            }
        }
        for trigger in table.triggers.iter().filter(|trigger| trigger.parent.is_none()) {
            if trigger_uses(table, trigger, id)? {
                found.push((Thing::Part(table.clone(), Part::Trigger(trigger.oid)), true));
            }
        }
        let indexes = table.maintained().filter(|index| {
            let mut columns = index.key.iter().map(|(id, _)| id).chain(&index.include);
            !index.name.is_empty() && columns.any(|column| computed.contains(column))
        });
        let checks = table.checks.iter().filter(|check| check.columns.contains(&id));
        let keys = table.foreign_keys.iter().filter(|key| key.columns.contains(&id));
        let parts = indexes.map(|index| Part::Index(index.id));
        let parts = parts.chain(checks.map(|check| Part::Check(check.name.clone())));
        let parts = parts.chain(keys.map(|key| Part::ForeignKey(key.oid)));
        found.extend(parts.map(|part| (Thing::Part(table.clone(), part), false)));
        Ok(found)
    }

    /// Removes objects: foreign keys first, then other parts, then relations.
    pub(super) async fn remove_all(&mut self, gone: &[Thing]) -> SqlResult<()> {
        let goes = |table: TableId| {
            gone.iter().any(|thing| matches!(thing, Thing::Relation(gone) if gone.id == table))
        };
        for thing in gone {
            match thing {
                Thing::Part(table, Part::ForeignKey(oid)) => {
                    self.remove_foreign_key(table.id, *oid, goes).await?;
                }
                Thing::Relation(table) => {
                    for key in &table.foreign_keys {
                        self.remove_foreign_key(table.id, key.oid, goes).await?;
                    }
                }
                Thing::Schema(..) | Thing::Part(..) => {}
            }
        }
        let stays = |thing: &&Thing| thing.table().is_some_and(|table| !goes(table.id));
        // Columns last: values stay in the rows, unread, and column numbers are never used again.
        for is_column in [false, true] {
            for thing in gone.iter().filter(stays) {
                match thing {
                    Thing::Part(table, part) if matches!(part, Part::Column(_)) == is_column => {
                        self.remove_part(table.id, part).await?;
                    }
                    _ => {}
                }
            }
        }
        for thing in gone {
            if let Thing::Relation(table) = thing {
                self.leave_family(table, &goes).await?;
            }
        }
        for thing in gone {
            if let Thing::Relation(table) = thing {
                let table = self.follow_change(table.id).await?;
                self.open.catalog.drop_table(&mut self.open.txn, &table)?;
                comments::forget(&mut self.open.txn, self.engine.database, table.id.0).await?;
            }
        }
        for thing in gone {
            if let Thing::Schema(name, _) = thing {
                self.open.catalog.drop_schema(&mut self.open.txn, name)?;
                self.forget_schema(name).await?;
            }
        }
        Ok(())
    }

    /// Unlinks a dropped table from its parents and children.
    async fn leave_family(
        &mut self,
        table: &Table,
        goes: &impl Fn(TableId) -> bool,
    ) -> SqlResult<()> {
        let above = table.family.parents.iter().copied().filter(|id| !goes(*id));
        for parent in above.collect::<Vec<_>>() {
            if table.family.is_partition {
                self.check_not_referred(table).await?;
            }
            let old = self.follow_change(parent).await?;
            let mut parent = (*old).clone();
            parent.family.children.retain(|child| child.table != table.id);
            self.put_table(&old, parent)?;
        }
        for child in &table.family.children {
            if !goes(child.table) {
                self.leave_parents(child.table, &[table.id]).await?;
            }
        }
        Ok(())
    }

    /// Removes a part of a table that stays.
    async fn remove_part(&mut self, table: TableId, part: &Part) -> SqlResult<()> {
        let old = self.follow_change(table).await?;
        let mut table = (*old).clone();
        match part {
            Part::Index(id) if old.maintained().all(|index| index.id != *id) => return Ok(()),
            Part::Index(id) => return self.remove_index(&old, *id).await,
            // Both sides were already removed.
            Part::ForeignKey(_) => return Ok(()),
            Part::Column(id) => {
                table.columns.retain(|column| column.id != *id);
                table.rights.parts.remove(&id.0.into());
                comments::put(&mut self.open.txn, self.engine.database, (table.id.0, id.0), None)?;
                self.open.catalog.forget_comments();
            }
            Part::Check(name) => match old.user_type() {
                Some(UserType::Domain(domain)) => {
                    let mut domain = domain.clone();
                    domain.checks.to_mut().retain(|check| check.name != *name);
                    return self.put_type(&old, UserType::Domain(domain.kept()?)).await;
                }
                _ => {
                    if let Some(at) = table.checks.iter().position(|check| check.name == *name) {
                        // A check's OID is its position, so later checks and their comments move
                        // up.
                        let oids: Vec<u32> = (at..table.checks.len())
                            .map(|at| system::check_oid(&old, at))
                            .collect();
                        comments::shift(&mut self.open.txn, self.engine.database, &oids).await?;
                        self.open.catalog.forget_comments();
                        table.checks.remove(at);
                    }
                }
            },
            Part::Trigger(oid) => {
                table.triggers.retain(|trigger| trigger.oid != *oid);
                comments::forget(&mut self.open.txn, self.engine.database, *oid).await?;
            }
            Part::Routine(oid) => {
                table.routines.retain(|routine| routine.oid != *oid);
                table.rights.parts.remove(oid);
                comments::forget(&mut self.open.txn, self.engine.database, *oid).await?;
                if table.routines.is_empty() {
                    return self.open.catalog.drop_table(&mut self.open.txn, &old);
                }
            }
            Part::Default(id) => {
                if let Some(at) = table.position(*id) {
                    table.columns[at].default = None;
                }
            }
        }
        self.put_table(&old, table)
    }

    /// Fails with 2BP01 for a surviving identity column's sequence or a partition's inherited
    /// trigger.
    async fn check_not_required(&mut self, thing: &Thing, named: &[Thing]) -> SqlResult<()> {
        if let Thing::Part(table, Part::Trigger(oid)) = thing
            && let Some(part) = trigger(table, *oid)
            && let Some((whole, above)) = self.above(table, part).await?
        {
            let (part, table) = (&part.name, &table.name);
            let whole = format!("trigger {whole} on table {above}");
            let text =
                format!("cannot drop trigger {part} on table {table} because {whole} requires it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
                .hint(format!("You can drop {whole} instead.")));
        }
        let Thing::Relation(sequence) = thing else { return Ok(()) };
        let owner = sequence.sequence().and_then(|sequence| sequence.owner);
        let Some(SequenceOwner { table, column, identity: true }) = owner else { return Ok(()) };
        let table = self.relation(table).await?;
        let table = table.ok_or_else(|| SqlError::internal("sequence owner not found"))?;
        let column = Thing::Part(table, Part::Column(column));
        if named.iter().any(|other| column.is_within(other)) {
            return Ok(());
        }
        let column = column.noun(&self.settings.present().search_path);
        let text = format!("cannot drop sequence {} because {column} requires it", sequence.name);
        let error = SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text);
        Err(error.hint(format!("You can drop {column} instead.")))
    }
}

/// Lists the parts of `user` whose definitions refer to an object.
fn parts_using(user: &Table, object: ObjectRef) -> Vec<Dependent> {
    let part = |site| match site {
        Site::Default(at) => Some(Part::Default(user.columns[at].id)),
        Site::Generated(at) => {
            let id = user.columns[at].id;
            Some(user.index_computing(id).map_or(Part::Column(id), |index| Part::Index(index.id)))
        }
        Site::Check(at) => Some(Part::Check(user.checks[at].name.clone())),
        Site::Trigger(at) => Some(Part::Trigger(user.triggers[at].oid)),
        Site::Argument(at, _) | Site::Body(at) => Some(Part::Routine(user.routines[at].oid)),
        Site::DomainCheck(at) => match user.user_type()? {
            UserType::Domain(domain) => Some(Part::Check(domain.checks[at].name.to_string())),
            _ => None,
        },
        Site::PartitionKey(_) | Site::View | Site::DomainDefault => None,
    };
    let uses = |text| {
        references(text).contains(&object) || relations_in(text).contains(&object.descriptor.0)
    };
    let sites = user.definitions().into_iter().filter(|(_, text)| uses(text));
    let thing = |site| {
        part(site)
            .map_or_else(|| Thing::Relation(user.clone()), |part| Thing::Part(user.clone(), part))
    };
    sites.map(|(site, _)| (thing(site), true)).collect()
}

/// Returns the columns that an expression reads, in order of first use.
pub(super) fn columns_in(expr: &Expr, table: &TableDescriptor) -> Vec<ColumnId> {
    let mut found = Vec::new();
    expr.any(&mut |part| {
        if let Expr::Slot(at, _) = part
            && let Some(column) = table.columns.get(*at)
            && !found.contains(&column.id)
        {
            found.push(column.id);
        }
        false
    });
    found
}

/// Formats a signature such as `f(integer,text)`.
pub(super) fn shown(name: &str, routine: &RoutineDescriptor) -> String {
    let types = routine.inputs().map(|input| input.ty.name()).collect::<Vec<_>>();
    format!("{name}({})", types.join(","))
}
