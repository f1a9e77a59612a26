//! ALTER TABLE. Each action runs on the result of the previous one.

use sql_catalog::descriptor::definition::Site;
use sql_catalog::descriptor::family::KeySource;
use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, ColumnId, ObjectKind, TableDescriptor,
};
use sql_catalog_store::store::commit_mark::Step;
use sql_exec::sink::Notice;
use sql_parse::{AlterAction, AlterTable, ColumnSpec, ConstraintSpec};
use sql_planner::bind::bind_default;
use sql_records::jobs::{NamedCheck, Task};
use sql_rows::row::encode_datum;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::quote;
use sql_statement::dry_run::Origin;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::column_tuning::{self, tune_column};
use super::create::{add_column, check_not_system_column};
use super::foreign_key::{self, deferral_of};
use super::generated::{self, check_no_identity, check_spec};
use super::index::{self, change_options};
use super::{
    action_order, alter_constraint, column_type, detach, index_marks, inherit, locality, online,
    partition, propagate, sequence, statistics_object, storage_parameters, temporary, trigger, ttl,
};
use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{self, Done, Run, Table};
use crate::columns::{MAX_COLUMNS, column, too_many_columns};
use crate::distribution::table as placed;
use crate::errors::{
    invalid_table, no_constraint, not_supported_for, notice, syntax_error, wrong_type,
};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::{Alter, Cascade, Transition};
use crate::rows::{self, contains_null};
use crate::{
    bodies, definition, ingestion, lookup, names, nested_rows, relocate, type_users, zone,
};

/// Largest default stored in the descriptor for existing rows. Larger ones are written to each row.
const MAX_MISSING: usize = 8 << 10;

impl Run<WithRows> for AlterTable {
    const NAME: &str = "ALTER TABLE";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        // The tag repeats the statement's keyword, whichever kind of relation it finds.
        let tag = format!("ALTER {}", self.kind.unwrap_or("table").to_ascii_uppercase());
        if self.if_exists
            && cx.find_table(&self.name).await?.is_none()
            && lookup::find_index(cx, &self.name).await?.is_none()
        {
            let text = format!("relation \"{}\" does not exist, skipping", self.name.name);
            return Ok((tag, vec![notice(text)]));
        }
        check_kind(cx, self).await?;
        let found = match cx.find_table(&self.name).await? {
            Some(found) if found.object_kind() != ObjectKind::Table => {
                let renamed = Box::pin(bodies::before_rename(cx, &found, &self.actions)).await?;
                alter_other(cx, &found, self).await?;
                if found.view().is_some() && self.actions.iter().any(renames) {
                    Box::pin(nested_rows::follow(cx, &found)).await?;
                }
                Box::pin(bodies::follow_rename(cx, renamed, &found, &self.actions)).await?;
                return Ok((tag, Vec::new()));
            }
            Some(_) => cx.stored_table(&self.name).await?,
            // This reports the missing relation.
            None if lookup::find_index(cx, &self.name).await?.is_none() => {
                cx.stored_table(&self.name).await?
            }
            None => match self.actions.as_slice() {
                [AlterAction::Rename(to)] => {
                    return Ok((tag, index::rename_index(cx, &self.name, to).await?.1));
                }
                [AlterAction::AttachIndex(part)] => {
                    propagate::attach_index(cx, &self.name, part).await?;
                    return Ok((tag, Vec::new()));
                }
                [AlterAction::Options { options, is_reset }] => {
                    index::set_index_options(cx, &self.name, options, *is_reset).await?;
                    return Ok((tag, Vec::new()));
                }
                [AlterAction::Nothing | AlterAction::TuneColumn { .. } | AlterAction::Owner(_)] => {
                    lookup::index_or_primary(cx, &self.name, true).await?;
                    return Ok((tag, Vec::new()));
                }
                _ => cx.stored_table(&self.name).await?,
            },
        };
        Box::pin(detach::lock_when_unused(cx, &found, self)).await?;
        let old = cx.begin_change(found.id).await?;
        online::check_no_validation(cx, old.id).await?;
        if let ([AlterAction::ValidateConstraint(name)], false) = (&self.actions[..], self.only)
            && Box::pin(super::partition_jobs::validate(cx, &old, name)).await?
        {
            return Ok((tag, Vec::new()));
        }
        let notices = match Box::pin(cx.alter_by_transition(&old, self)).await? {
            Some(notices) => notices,
            None => {
                cx.open.alone &= old.family.children.is_empty();
                take_actions(cx, &old, self).await?
            }
        };
        if self.actions.iter().any(crate::level::adds_foreign_key) {
            Box::pin(placed::follow_new_key(cx, old.id)).await?;
        }
        Ok((tag, notices))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        detach::concurrently(self).map(|_| "ALTER TABLE ... DETACH CONCURRENTLY")
    }
}

/// Returns PostgreSQL's name for an action.
fn name_of(action: &AlterAction) -> &'static str {
    match action {
        AlterAction::AddConstraint(_) => "ADD CONSTRAINT",
        AlterAction::AdoptIndex { .. } => "ADD CONSTRAINT ... USING INDEX",
        AlterAction::AddColumn { .. } => "ADD COLUMN",
        AlterAction::DropColumn { .. } => "DROP COLUMN",
        AlterAction::DropConstraint { .. } => "DROP CONSTRAINT",
        AlterAction::ValidateConstraint(_) => "VALIDATE CONSTRAINT",
        AlterAction::RenameConstraint { .. } => "RENAME CONSTRAINT",
        AlterAction::Rename(_) => "RENAME",
        AlterAction::RenameColumn { .. } => "RENAME COLUMN",
        AlterAction::SetDefault { .. } => "ALTER COLUMN ... SET DEFAULT",
        AlterAction::SetNotNull { not_null: true, .. } => "ALTER COLUMN ... SET NOT NULL",
        AlterAction::SetNotNull { not_null: false, .. } => "ALTER COLUMN ... DROP NOT NULL",
        AlterAction::SetType { .. } => "ALTER COLUMN ... SET DATA TYPE",
        AlterAction::SetExpression { .. } => "ALTER COLUMN ... SET EXPRESSION",
        AlterAction::DropExpression { .. } => "ALTER COLUMN ... DROP EXPRESSION",
        AlterAction::AlterConstraint { .. } => "ALTER CONSTRAINT",
        AlterAction::SetSchema(_) => "SET SCHEMA",
        AlterAction::EnableTriggers { enabled: 'D', .. } => "DISABLE TRIGGER",
        AlterAction::EnableTriggers { .. } => "ENABLE TRIGGER",
        AlterAction::Attach { .. } | AlterAction::AttachIndex(_) => "ATTACH PARTITION",
        AlterAction::Detach(..) => "DETACH PARTITION",
        AlterAction::Inherit { is: true, .. } => "INHERIT",
        AlterAction::Inherit { is: false, .. } => "NO INHERIT",
        AlterAction::Owner(_) => "OWNER TO",
        AlterAction::Distribution(_) => "SET DISTRIBUTION",
        AlterAction::EnableRowSecurity(true) => "ENABLE ROW SECURITY",
        AlterAction::EnableRowSecurity(false) => "DISABLE ROW SECURITY",
        AlterAction::ForceRowSecurity(true) => "FORCE ROW SECURITY",
        AlterAction::ForceRowSecurity(false) => "NO FORCE ROW SECURITY",
        AlterAction::Nothing | AlterAction::Options { .. } => "SET",
        AlterAction::TuneColumn { .. } => "ALTER COLUMN ... SET",
        AlterAction::Cluster(Some(_)) => "CLUSTER ON",
        AlterAction::Cluster(None) => "SET WITHOUT CLUSTER",
        AlterAction::ReplicaIdentity { .. } => "REPLICA IDENTITY",
        AlterAction::SetLogged(true) => "SET LOGGED",
        AlterAction::SetLogged(false) => "SET UNLOGGED",
        AlterAction::AddIdentity { .. } => "ALTER COLUMN ... ADD IDENTITY",
        AlterAction::AlterIdentity { .. } => "ALTER COLUMN ... SET",
        AlterAction::DropIdentity { .. } => "ALTER COLUMN ... DROP IDENTITY",
    }
}

fn renames(action: &AlterAction) -> bool {
    matches!(action, AlterAction::Rename(_) | AlterAction::RenameColumn { .. })
}

/// Returns whether an action changes existing rows beyond appending a NULL column.
fn writes_rows(action: &AlterAction) -> bool {
    match action {
        AlterAction::SetType { .. } => true,
        AlterAction::AddColumn { column, .. } => {
            let default = column.default.as_deref().map(str::trim);
            default.is_some_and(|default| !default.eq_ignore_ascii_case("null"))
                || !column.generated.is_empty()
                || column.computed.is_some()
        }
        _ => false,
    }
}

/// Returns the default of a domain or its nearest base domain that has one.
fn default_of_domain(ty: SqlType) -> Option<String> {
    let SqlType::Domain(domain) = ty.uncollated() else { return None };
    let domain = domain.get();
    domain.default.as_deref().map(str::to_owned).or_else(|| default_of_domain(domain.over))
}

impl Alter for DataEditor<'_> {
    async fn alter(
        &mut self,
        old: Table,
        action: &AlterAction,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()> {
        // A drop converts the definitions only after it has found the column's dependents.
        if !matches!(action, AlterAction::DropColumn { .. }) {
            Box::pin(definition::convert_rows(self, &old, action)).await?;
        }
        let mut table = (*old).clone();
        match action {
            AlterAction::AddConstraint(constraint) => {
                alter_constraint::alter_add_constraint(self, &old, constraint).await
            }
            AlterAction::AdoptIndex { name, index, primary } => {
                alter_constraint::adopt_index(self, &old, name.as_deref(), index, *primary, notices)
                    .await
            }
            AlterAction::AddColumn { column, constraints, if_not_exists } => {
                let exists = old.columns.iter().any(|known| known.name == column.name);
                if exists && *if_not_exists {
                    let text = format!(
                        "column \"{}\" of relation \"{}\" already exists, skipping",
                        column.name, old.name
                    );
                    notices.push(notice(text));
                    return Ok(());
                }
                let column = lookup::typed(self, column).await?;
                self.alter_add_column(&old, &column, constraints).await
            }
            AlterAction::AddIdentity { column, always, options } => {
                generated::add_identity(self, &old, column, *always, options).await
            }
            AlterAction::AlterIdentity { column, changes } => {
                generated::alter_identity(self, &old, column, changes).await
            }
            AlterAction::DropIdentity { column, if_exists } => {
                generated::drop_identity(self, &old, column, *if_exists, notices).await
            }
            AlterAction::DropColumn { name, if_exists, cascade } => {
                if *if_exists && column(&old, name).is_err() {
                    let text = format!("column \"{name}\" does not exist, skipping");
                    notices.push(notice(text));
                    return Ok(());
                }
                let dropped =
                    ObjectAddress::Part(old.clone(), Part::Column(column(&old, name)?.id));
                notices.extend(self.drop_all(vec![dropped], *cascade).await?);
                Ok(())
            }
            AlterAction::DropConstraint { name, if_exists, cascade } => {
                match alter_constraint::constraint_named(&old, name) {
                    Some(constraint) => {
                        notices.extend(self.drop_all(vec![constraint], *cascade).await?);
                    }
                    None if *if_exists => {
                        let text = no_constraint(&old, name).message;
                        notices.push(notice(format!("{text}, skipping")));
                    }
                    None => return Err(no_constraint(&old, name)),
                }
                Ok(())
            }
            AlterAction::ValidateConstraint(name) => {
                foreign_key::validate_constraint(self, &old, name).await
            }
            AlterAction::RenameConstraint { from, to } => {
                if let Some(new) = super::not_null_names::renamed(
                    self.session.settings,
                    &old,
                    [from.as_str(), to.as_str()],
                )? {
                    return Catalog::of(self).update(&old, new);
                }
                alter_constraint::rename_constraint(&mut Catalog::of(self), &old, from, to).await
            }
            AlterAction::Rename(name) => {
                self.check_may_create(&old.schema).await?;
                Catalog::of(self).check_free(&old.schema, name).await?;
                table.name = name.clone();
                super::not_null_names::keep(&old, &mut table);
                if column(&old, &old.name).is_err() {
                    // A whole-row reference has the table's name.
                    for (site, text) in old.definitions() {
                        if matches!(
                            site,
                            Site::Check(_) | Site::Generated(_) | Site::PartitionKey(_)
                        ) {
                            table.set_definition(
                                site,
                                sql_parse::with_column_renamed(text, &old.name, name)?,
                            )?;
                        }
                    }
                }
                Catalog::of(self).update(&old, table)
            }
            AlterAction::RenameColumn { from, to } => rename_column(self, &old, from, to).await,
            AlterAction::SetType { .. } => {
                Box::pin(column_type::set_types(self, &old, &[action])).await
            }
            AlterAction::SetExpression { column, expr } => {
                Box::pin(column_type::set_expression(self, &old, column, expr)).await
            }
            AlterAction::DropExpression { column, if_exists } => generated::drop_expression(
                &mut Catalog::of(self),
                &old,
                column,
                *if_exists,
                notices,
            ),
            AlterAction::AlterConstraint { name, deferrable } => {
                let key = table.foreign_keys.iter_mut().find(|key| key.name == *name);
                match key {
                    Some(key) => key.deferral = deferral_of(*deferrable),
                    None if old.constraint_names().any(|known| known == name) => {
                        let text = format!(
                            "constraint \"{name}\" of relation \"{}\" is not a foreign key constraint",
                            old.name
                        );
                        return Err(wrong_type(text));
                    }
                    None => return Err(no_constraint(&old, name)),
                }
                Catalog::of(self).update(&old, table)
            }
            AlterAction::SetSchema(schema) => relocate::set_schema(self, &old.into(), schema).await,
            AlterAction::Attach { partition, bound } => {
                partition::attach(self, &old, partition, bound).await
            }
            AlterAction::Detach(name, mode) => detach::detach(self, &old, name, *mode).await,
            AlterAction::Inherit { parent, is: true } => inherit::inherit(self, &old, parent).await,
            AlterAction::Inherit { parent, is: false } => {
                inherit::disinherit(self, &old, parent).await
            }
            AlterAction::AttachIndex(_) => {
                Err(wrong_type(format!("\"{}\" is not an index", old.name)))
            }
            AlterAction::Nothing => Ok(()),
            AlterAction::TuneColumn { column, change } => tune_column(self, &old, column, change),
            AlterAction::EnableRowSecurity(is_enabled) => {
                table.row_security.is_enabled = *is_enabled;
                Catalog::of(self).update(&old, table)
            }
            AlterAction::ForceRowSecurity(is_forced) => {
                table.row_security.is_forced = *is_forced;
                Catalog::of(self).update(&old, table)
            }
            AlterAction::Cluster(index) => {
                table.clustered_index =
                    index.as_deref().map(|name| index_marks::clustered(&old, name)).transpose()?;
                Catalog::of(self).update(&old, table)
            }
            AlterAction::ReplicaIdentity { kind, index } => {
                table.replica_identity = Some(*kind);
                table.replica_index =
                    index.as_deref().map(|name| index_marks::replica(&old, name)).transpose()?;
                Catalog::of(self).update(&old, table)
            }
            AlterAction::Options { options, is_reset } => {
                notices.extend(set_options(self, &mut table, options, *is_reset).await?);
                Catalog::of(self).update(&old, table)
            }
            AlterAction::Distribution(change) => Box::pin(placed::alter(self, &old, change)).await,
            AlterAction::Owner(to) => owner::give_to(self, old.id, to).await,
            AlterAction::EnableTriggers { triggers, enabled } => {
                trigger::enable_triggers(self, &old, triggers, *enabled, true).await
            }
            AlterAction::SetLogged(logged) => temporary::set_logged(self, &old, *logged).await,
            AlterAction::SetDefault { column: name, default } => {
                let (id, ty) = column(&old, name).map(|column| (column.id, column.ty))?;
                check_no_identity(&old, name, default.is_none())?;
                if column(&old, name)?.generated.is_some() {
                    let text = format!(
                        "column \"{name}\" of relation \"{}\" is a generated column",
                        old.name
                    );
                    return Err(syntax_error(text));
                }
                let default = match default {
                    Some(default) => Some(definition::default(self, default, ty).await?),
                    None => {
                        generated::report_dropped_default(&mut Catalog::of(self), &old, id);
                        None
                    }
                };
                if let Some(at) = table.position(id) {
                    table.columns[at].default = default;
                }
                Catalog::of(self).update(&old, table.clone())?;
                change::check_expressions(self, &table).await
            }
            AlterAction::SetNotNull { column, not_null, name } => {
                set_not_null(self, &old, column, *not_null, name.clone()).await
            }
        }
    }

    async fn alter_add_column(
        &mut self,
        old: &Table,
        spec: &ColumnSpec,
        constraints: &[ConstraintSpec],
    ) -> SqlResult<()> {
        if old.columns.iter().any(|known| known.name == spec.name && !known.hidden) {
            let text =
                format!("column \"{}\" of relation \"{}\" already exists", spec.name, old.name);
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        let mut table = (**old).clone();
        // Nullable until the rows have their values.
        check_spec(&table, spec)?;
        type_users::check_not_own_rows(old, spec.ty)?;
        add_column(&mut table, &ColumnSpec { not_null: false, ..spec.clone() })?;
        column_tuning::declare(&mut table, spec)?;
        let id = ColumnId(old.next_column);
        let prepared =
            change::dry_run(self.open, old.id).and_then(|notes| notes.prepared(id)).cloned();
        match (&prepared, table.columns.last_mut()) {
            // The sequence was created when the job started.
            (Some(shadow), Some(column)) if !spec.generated.is_empty() => {
                column.default = shadow.default.clone();
                column.identity = shadow.identity;
            }
            _ => generated::generate(self, &mut table, spec).await?,
        }
        generated::bind_columns(self, &mut table, old.columns.len()).await?;
        column_type::check_generated(self, &table).await?;
        let is_generated = !spec.generated.is_empty();
        if let Some(column) = table.columns.last_mut() {
            column.not_null = false;
        }
        Catalog::of(self).update(old, table.clone())?;
        change::check_expressions(self, &table).await?;
        // A domain may have a default, or refuse NULL.
        let is_domain = matches!(spec.ty.uncollated(), SqlType::Domain(_))
            && !old.is_partitioned()
            // A job runs the statement twice, and a partition may get its first row in between.
            && (change::dry_run(self.open, old.id).is_some()
                || rows::has_more_rows_than(&mut self.open.txn, old, 0).await?);
        let constant = match () {
            () if spec.is_virtual => Some(Datum::Null),
            () if spec.computed.is_some() => None,
            () if spec.default.is_some() || is_generated || is_domain => {
                match constant_default(self, &table).await {
                    // A default that violates its domain is an error only if a row receives it.
                    Err(error) if !is_domain && error.state == SqlState::CHECK_VIOLATION => None,
                    constant => constant?,
                }
            }
            () => Some(Datum::Null),
        };
        // Keep the value against which the job validated the rows.
        let constant =
            constant.map(|now| prepared.and_then(|shadow| shadow.missing).unwrap_or(now));
        let has_nulls = constant.as_ref().is_none_or(Datum::is_null);
        let column = table.columns.last_mut().ok_or_else(|| SqlError::internal("no column"))?;
        column.missing = constant.clone().filter(|value| !value.is_null());
        let default = column
            .default
            .clone()
            .or_else(|| default_of_domain(column.ty))
            .filter(|_| column.generated.is_none());
        let column = ColumnDescriptor { default, ..column.clone() };
        let stays_null = spec.not_null && constant == Some(Datum::Null) && !spec.is_virtual;
        if stays_null
            && change::dry_run(self.open, old.id).is_some()
            && rows::has_more_rows_than(&mut self.open.txn, old, 0).await?
        {
            // It takes no job to find that.
            return Err(contains_null(old, &spec.name));
        }
        if let Some(dry_run) = change::dry_run(self.open, old.id) {
            let text = column.generated.as_deref().or(column.default.as_deref()).unwrap_or("NULL");
            let origin = match constant {
                Some(_) => Origin::Constant,
                None => Origin::New(Box::new(spec.clone())),
            };
            dry_run.note(old, &column, text, origin)?;
        } else if constant.is_none() {
            Box::pin(fill_column(self, old, &spec.name)).await?;
        }
        if column.missing.is_some() {
            let old = self.begin_change(old.id).await?;
            Catalog::of(self).update(&old, table)?;
        }
        // The column's constraints must apply atomically with it.
        self.open.alone = false;
        if spec.not_null || is_generated {
            let old = self.begin_change(old.id).await?;
            if has_nulls {
                rows::check_no_nulls(self, &old, &spec.name).await?;
            }
            let mut table = (*old).clone();
            if let Some(column) = table.columns.iter_mut().find(|known| known.name == spec.name) {
                column.not_null = true;
            }
            Catalog::of(self).update(&old, table)?;
        }
        for constraint in constraints {
            let old = self.begin_change(old.id).await?;
            alter_constraint::alter_add_constraint(self, &old, constraint).await?;
        }
        Ok(())
    }
}

/// Fails with 42809 if ALTER VIEW, ALTER MATERIALIZED VIEW or ALTER INDEX names another kind of
/// relation.
async fn check_kind(cx: &mut CatalogEditor<'_>, alter: &AlterTable) -> SqlResult<()> {
    let Some(kind) = alter.kind.and_then(ObjectKind::with_keyword) else { return Ok(()) };
    // PostgreSQL is lenient in these cases, for old dumps.
    match alter.actions.as_slice() {
        [AlterAction::RenameColumn { .. }] => return Ok(()),
        [AlterAction::Rename(_)] if kind == ObjectKind::Index => return Ok(()),
        _ => {}
    }
    let checked = lookup::check_kind(cx, &alter.name, kind).await;
    checked.map_err(|error| SqlError { hint: None, ..error })
}

/// Runs the actions on a table whose schema lock is already held.
pub(crate) async fn take_actions(
    cx: &mut DataEditor<'_>,
    found: &Table,
    alter: &AlterTable,
) -> SqlResult<Vec<Notice>> {
    let mut notices = Vec::new();
    let alter = &super::not_null_names::resolve(cx.session.settings, found, alter)?;
    let alter = &ttl::expand(found, alter);
    for action in &alter.actions {
        match action {
            AlterAction::AddConstraint(added) => storage_parameters::check_keys([added])?,
            AlterAction::AddColumn { constraints, .. } => {
                storage_parameters::check_keys(constraints)?;
            }
            _ => {}
        }
    }
    // Each action rewrites the descriptor, so reaching the limit would take seconds.
    let adds =
        |it: &&AlterAction| matches!(it, AlterAction::AddColumn { if_not_exists: false, .. });
    if alter.actions.iter().filter(adds).count() > MAX_COLUMNS {
        return Err(too_many_columns());
    }
    // Multiple actions must apply atomically.
    cx.open.alone &= alter.actions.len() == 1;
    let renamed = Box::pin(bodies::before_rename(cx, found, &alter.actions)).await?;
    for step in action_order::steps(found, &alter.actions) {
        let old = cx.begin_change(found.id).await?;
        cx.session.interrupt.spend(1 + old.columns.len() as u32 / 16)?;
        for action in &step {
            inherit::check_family(cx, &old, action, alter.only).await?;
        }
        let action = step[0];
        if writes_rows(action) {
            type_users::check_rows_unused(&mut Catalog::of(cx), &old).await?;
            for id in Catalog::of(cx).tables_below(old.id).await? {
                let below = cx.begin_change(id).await?;
                type_users::check_rows_unused(&mut Catalog::of(cx), &below).await?;
            }
        }
        if let AlterAction::EnableTriggers { triggers, enabled } = action {
            trigger::enable_triggers(cx, &old, triggers, *enabled, alter.only).await?;
            continue;
        }
        if let AlterAction::SetType { .. } = action {
            Box::pin(column_type::set_types(cx, &old, &step)).await?;
            continue;
        }
        cx.alter(old.clone(), action, &mut notices).await?;
        let is_own = matches!(
            action,
            AlterAction::Owner(_)
                | AlterAction::Cluster(_)
                | AlterAction::Distribution(_)
                | AlterAction::EnableRowSecurity(_)
                | AlterAction::ForceRowSecurity(_)
                | AlterAction::ReplicaIdentity { .. }
        );
        if !alter.only && !is_own && !old.family.children.is_empty() {
            inherit::alter_below(cx, &old, action, &mut notices).await?;
        }
        if alter.only
            && matches!(action, AlterAction::DropColumn { .. } | AlterAction::DropConstraint { .. })
        {
            // The children keep the column or check as their own.
            for child in &old.family.children {
                inherit::leave_parents(cx, child.table, &[]).await?;
            }
        }
    }
    if alter.actions.iter().any(|action| {
        matches!(action, AlterAction::AddConstraint(_) | AlterAction::AddColumn { .. })
    }) {
        zone::apply_index_options(cx, found.id).await?;
    }
    if !alter.only {
        Box::pin(locality::propagate(cx, found)).await?;
    }
    Box::pin(placed::follow(cx, found)).await?;
    Box::pin(ttl::apply(cx, found.id, Some(found))).await?;
    Box::pin(nested_rows::follow(cx, found)).await?;
    Box::pin(bodies::follow_rename(cx, renamed, found, &alter.actions)).await?;
    Ok(notices)
}

/// Alters a relation other than a table.
async fn alter_other(cx: &mut DataEditor<'_>, found: &Table, alter: &AlterTable) -> SqlResult<()> {
    let kind = found.object_kind();
    for action in &alter.actions {
        match action {
            AlterAction::Options { options, is_reset } if kind == ObjectKind::View => {
                super::view_options::set_view_options(cx, found.id, options, *is_reset).await?;
            }
            AlterAction::SetDefault { .. } if kind == ObjectKind::View => {
                let old = cx.begin_change(found.id).await?;
                cx.alter(old, action, &mut Vec::new()).await?;
            }
            AlterAction::Nothing if kind != ObjectKind::View => {}
            AlterAction::Cluster(_)
            | AlterAction::ReplicaIdentity { .. }
            | AlterAction::Options { .. }
            | AlterAction::TuneColumn { .. }
                if kind != ObjectKind::View && found.view().is_some() =>
            {
                let old = cx.begin_change(found.id).await?;
                cx.alter(old, action, &mut Vec::new()).await?;
            }
            AlterAction::Owner(to) => owner::give_to(cx, found.id, to).await?,
            AlterAction::Rename(name) if kind == ObjectKind::Sequence => {
                sequence::rename_sequence(cx, found.id, name).await?;
            }
            AlterAction::SetSchema(schema) => {
                relocate::set_schema(cx, &found.into(), schema).await?
            }
            AlterAction::EnableTriggers { triggers, enabled } if kind == ObjectKind::View => {
                let old = cx.begin_change(found.id).await?;
                trigger::enable_triggers(cx, &old, triggers, *enabled, true).await?;
            }
            AlterAction::Rename(_) | AlterAction::RenameColumn { .. }
                if kind != ObjectKind::Sequence =>
            {
                let old = cx.begin_change(found.id).await?;
                cx.alter(old, action, &mut Vec::new()).await?;
            }
            _ => {
                let action = name_of(action);
                let name = &found.name;
                let text =
                    format!("ALTER action {action} cannot be performed on relation \"{name}\"");
                return Err(not_supported_for(found, text));
            }
        }
    }
    Ok(())
}

/// Sets or resets storage parameters, including the locality.
async fn set_options(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    options: &[(String, String)],
    is_reset: bool,
) -> SqlResult<Option<Notice>> {
    if !is_reset {
        storage_parameters::check_table(options, table.is_partitioned())?;
    }
    change_options(&mut table.options, options, is_reset);
    match options.iter().any(|(name, _)| locality::is_parameter(name)) {
        true => Box::pin(locality::apply(cx, table)).await,
        false => Ok(None),
    }
}

/// Runs SET NOT NULL or DROP NOT NULL.
async fn set_not_null(
    cx: &mut DataEditor<'_>,
    old: &Table,
    name: &str,
    not_null: bool,
    constraint: Option<String>,
) -> SqlResult<()> {
    let id = column(old, name)?.id;
    if !not_null {
        check_no_identity(old, name, false)?;
        index_marks::check_may_be_null(old, id)?;
    }
    let in_key =
        old.primary_key().is_some_and(|index| index.key.iter().any(|(column, _)| *column == id));
    if !not_null && in_key {
        return Err(invalid_table(format!("column \"{name}\" is in a primary key")));
    }
    if not_null && !column(old, name)?.not_null {
        if online::needs_job(cx, old).await? {
            return defer_not_null(cx, old, name, constraint).await;
        }
        rows::check_no_nulls(cx, old, name).await?;
    }
    let mut table = (**old).clone();
    if let Some(at) = table.position(id) {
        let column = &mut table.columns[at];
        column.not_null = not_null;
        column.not_null_name = column.not_null_name.take().or(constraint).filter(|_| not_null);
    }
    Catalog::of(cx).update(old, table)
}

/// Runs SET NOT NULL on a large table. A check enforces it until a job has validated the rows.
async fn defer_not_null(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    name: &str,
    constraint: Option<String>,
) -> SqlResult<()> {
    let check = CheckDescriptor {
        oid: Some(Catalog::of(cx).allocate(1).await?),
        name: names::free_name(&mut Catalog::of(cx), old, &[name], "not_null", &[]).await?,
        // IS NOT NULL would test each field of a composite value.
        expr: format!("{} IS DISTINCT FROM NULL", quote(name)),
        columns: vec![column(old, name)?.id],
        validated: false,
        inherited: false,
        no_inherit: false,
    };
    let expr = check.expr.clone();
    let not_null = Some(name.to_owned());
    let task = Task::Check(NamedCheck { name: check.name.clone(), expr, not_null });
    online::create_job(cx, old, name, task, true).await?;
    let mut table = (**old).clone();
    if let Some(at) = table.position(check.columns[0]) {
        table.columns[at].not_null_name = constraint;
    }
    table.checks.push(check);
    Catalog::of(cx).update(old, table)
}

/// Renames a column, including in stored expression texts.
async fn rename_column(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    from: &str,
    to: &str,
) -> SqlResult<()> {
    let Ok(id) = column(old, from).map(|column| column.id) else {
        let text = format!("column \"{from}\" does not exist");
        return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, text));
    };
    Box::pin(statistics_object::rename_column(cx, old, from, to)).await?;
    if old.object_kind() != ObjectKind::View {
        check_not_system_column(to)?;
    }
    if old.columns.iter().any(|known| known.name == *to) {
        let text = format!("column \"{to}\" of relation \"{}\" already exists", old.name);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
    }
    let mut table = (**old).clone();
    if let Some(at) = table.position(id) {
        table.columns[at].name = to.to_owned();
    }
    super::not_null_names::keep(old, &mut table);
    ttl::rename_column(&mut table, from, to)?;
    let key = table.family.partitioning.iter_mut().flat_map(|by| &mut by.key);
    let key = key.filter_map(|part| match &mut part.of {
        KeySource::Expression(text) => Some(text),
        KeySource::Column(_) => None,
    });
    let checks = table.checks.iter_mut().map(|check| &mut check.expr);
    let conditions = table.triggers.iter_mut().filter_map(|trigger| trigger.condition.as_mut());
    let computed = table.columns.iter_mut().filter_map(|column| column.generated.as_mut());
    let filters = table.publications.iter_mut().filter_map(|entry| entry.filter.as_mut());
    for text in key.chain(checks).chain(conditions).chain(computed).chain(filters) {
        *text = sql_parse::with_column_renamed(text, from, to)?;
    }
    Catalog::of(cx).update(old, table)
}

/// Writes a new column's default to each row, without firing triggers or evaluating checks.
/// `table` is the descriptor without the column.
async fn fill_column(cx: &mut DataEditor<'_>, table: &Table, name: &str) -> SqlResult<()> {
    if ingestion::should_move(cx, table).await? {
        return move_with_column(cx, table, name).await;
    }
    cx.open.catalog.mark_commit(&mut cx.open.txn, table, Step::RewriteInPlace).await?;
    let was_written = cx.open.catalog.statistics.is_written(table.id);
    cx.fill_column(table, name).await?;
    cx.open.catalog.statistics.set_written(table.id, was_written);
    Ok(())
}

/// Like [`fill_column`], by moving the rows to new indexes.
async fn move_with_column(cx: &mut DataEditor<'_>, old: &Table, name: &str) -> SqlResult<()> {
    let current = cx.follow_change(old.id).await?;
    let added = column(&current, name)?;
    let value = match &added.generated {
        Some(text) => rows::generated_value(cx, old, text, name, added.ty).await?,
        None => cx.bind_with(&[], |environment| bind_default(added, environment)).await?,
    };
    let mut values = rows::values_of_rows(old, &current)?;
    values[current.position(added.id).unwrap_or_default()] = value;
    let mut new = (*current).clone();
    ingestion::rewrite(cx, old, &mut new, values).await?;
    Catalog::of(cx).update(&current, new)
}

/// The default of the last column, if it is the same for all rows.
async fn constant_default(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<Option<Datum>> {
    let Some(column) = table.columns.last() else { return Ok(None) };
    let expr = cx.bind_with(&[], |environment| bind_default(column, environment)).await?;
    if expr.is_volatile() {
        return Ok(None);
    }
    let value = cx.value_of(expr, column.ty).await?;
    // It becomes part of the descriptor, which every transaction reads.
    Ok(encode_datum(&value).is_ok_and(|bytes| bytes.len() <= MAX_MISSING).then_some(value))
}
