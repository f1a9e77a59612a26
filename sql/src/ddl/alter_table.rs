//! ALTER TABLE. Each action runs on the result of the previous one.

use sql_catalog::descriptor::definition::Site;
use sql_catalog::descriptor::family::KeyOf;
use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, ColumnId, ObjectKind, TableDescriptor,
};
use sql_exec::row::encode_datum;
use sql_exec::sink::Notice;
use sql_parse::{AlterAction, AlterTable, ColumnSpec, ConstraintSpec};
use sql_plan::{Node, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::create::{add_column, check_not_system_column};
use super::depend::{Part, Thing};
use super::foreign_key::deferral_of;
use super::generated::{check_no_identity, check_spec};
use super::index::change_options;
use super::rows::contains_null;
use super::{
    Done, Run, Table, action_order, bodies, column, definition, index_marks, no_constraint,
    not_supported_for, notice, quote, quoted, taken, zone,
};
use crate::catalog::jobs::{NamedCheck, Task};
use crate::work::Work;
use crate::work::rehearsal::Origin;
use crate::work::sinks::Collected;

/// Largest default stored in the descriptor for existing rows. Larger ones are written to each row.
const MAX_MISSING: usize = 8 << 10;

impl Run for AlterTable {
    const NAME: &str = "ALTER TABLE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.alter_table(self).await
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
        AlterAction::DropExpression { .. } => "ALTER COLUMN ... DROP EXPRESSION",
        AlterAction::AlterConstraint { .. } => "ALTER CONSTRAINT",
        AlterAction::SetSchema(_) => "SET SCHEMA",
        AlterAction::EnableTriggers { enabled: 'D', .. } => "DISABLE TRIGGER",
        AlterAction::EnableTriggers { .. } => "ENABLE TRIGGER",
        AlterAction::Attach { .. } | AlterAction::AttachIndex(_) => "ATTACH PARTITION",
        AlterAction::Detach(_) => "DETACH PARTITION",
        AlterAction::Inherit { is: true, .. } => "INHERIT",
        AlterAction::Inherit { is: false, .. } => "NO INHERIT",
        AlterAction::Owner(_) => "OWNER TO",
        AlterAction::Nothing | AlterAction::Options { .. } => "SET",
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
fn default_of_domain(ty: SqlType) -> Option<&'static str> {
    let SqlType::Domain(domain) = ty.uncollated() else { return None };
    domain.default.as_deref().or_else(|| default_of_domain(domain.over))
}

impl Work<'_> {
    /// ALTER TABLE.
    async fn alter_table(&mut self, alter: &AlterTable) -> SqlResult<Done> {
        let tag = || "ALTER TABLE".to_owned();
        if alter.if_exists && self.find_table(&alter.name).await?.is_none() {
            let text = format!("relation \"{}\" does not exist, skipping", alter.name.name);
            return Ok((tag(), vec![notice(text)]));
        }
        let found = match self.find_table(&alter.name).await? {
            Some(found) if found.object_kind() != ObjectKind::Table => {
                let renamed = Box::pin(bodies::before_rename(self, &found, &alter.actions)).await?;
                let done = self.alter_other(&found, alter).await?;
                Box::pin(bodies::follow_rename(self, renamed, &found, &alter.actions)).await?;
                return Ok(done);
            }
            Some(_) => self.stored_table(&alter.name).await?,
            None => match alter.actions.as_slice() {
                [AlterAction::Rename(to)] => return self.rename_index(&alter.name, to).await,
                [AlterAction::AttachIndex(part)] => {
                    self.attach_index(&alter.name, part).await?;
                    return Ok(("ALTER INDEX".into(), Vec::new()));
                }
                [AlterAction::Options { said, is_reset }] => {
                    self.set_index_options(&alter.name, said, *is_reset).await?;
                    return Ok(("ALTER INDEX".into(), Vec::new()));
                }
                [AlterAction::Nothing | AlterAction::Owner(_)] => {
                    self.index_or_primary(&alter.name, true).await?;
                    return Ok(("ALTER INDEX".into(), Vec::new()));
                }
                _ => self.stored_table(&alter.name).await?,
            },
        };
        let old = self.begin_change(found.id).await?;
        self.check_none_is_validated(old.id).await?;
        self.open.alone &= old.family.children.is_empty();
        if let Some(notices) = Box::pin(self.alter_by_transition(&old, alter)).await? {
            return Ok((tag(), notices));
        }
        Ok((tag(), self.take_actions(&old, alter).await?))
    }

    /// Runs the actions on a table whose gate is already shut.
    pub(super) async fn take_actions(
        &mut self,
        found: &Table,
        alter: &AlterTable,
    ) -> SqlResult<Vec<Notice>> {
        let mut notices = Vec::new();
        // Multiple actions must apply atomically.
        self.open.alone &= alter.actions.len() == 1;
        let renamed = Box::pin(bodies::before_rename(self, found, &alter.actions)).await?;
        for step in action_order::steps(found, &alter.actions) {
            let old = self.begin_change(found.id).await?;
            for action in &step {
                self.check_family(&old, action, alter.only).await?;
            }
            let action = step[0];
            if writes_rows(action) {
                self.check_rows_unused(&old).await?;
            }
            if let AlterAction::EnableTriggers { triggers, enabled } = action {
                self.enable_triggers(&old, triggers, *enabled, alter.only).await?;
                continue;
            }
            if let AlterAction::SetType { .. } = action {
                Box::pin(self.set_types(&old, &step)).await?;
                continue;
            }
            self.alter(old.clone(), action, &mut notices).await?;
            let is_own = matches!(
                action,
                AlterAction::Owner(_)
                    | AlterAction::Cluster(_)
                    | AlterAction::ReplicaIdentity { .. }
            );
            if !alter.only && !is_own && !old.family.children.is_empty() {
                self.alter_below(&old, action, &mut notices).await?;
            }
            if alter.only
                && matches!(
                    action,
                    AlterAction::DropColumn { .. } | AlterAction::DropConstraint { .. }
                )
            {
                // The children keep the column or check as their own.
                for child in &old.family.children {
                    self.leave_parents(child.table, &[]).await?;
                }
            }
        }
        if alter.actions.iter().any(|action| {
            matches!(action, AlterAction::AddConstraint(_) | AlterAction::AddColumn { .. })
        }) {
            zone::apply_index_options(self, found.id).await?;
        }
        self.renew_rows(found).await?;
        Box::pin(bodies::follow_rename(self, renamed, found, &alter.actions)).await?;
        Ok(notices)
    }

    /// Alters a relation other than a table.
    async fn alter_other(&mut self, found: &Table, alter: &AlterTable) -> SqlResult<Done> {
        let kind = found.object_kind();
        for action in &alter.actions {
            match action {
                AlterAction::Options { said, is_reset } if kind == ObjectKind::View => {
                    self.set_view_options(found.id, said, *is_reset).await?;
                }
                AlterAction::SetDefault { .. } if kind == ObjectKind::View => {
                    let old = self.begin_change(found.id).await?;
                    self.alter(old, action, &mut Vec::new()).await?;
                }
                AlterAction::Nothing | AlterAction::Options { .. } if kind != ObjectKind::View => {}
                AlterAction::Cluster(_) | AlterAction::ReplicaIdentity { .. }
                    if kind != ObjectKind::View && found.view.is_some() =>
                {
                    let old = self.begin_change(found.id).await?;
                    self.alter(old, action, &mut Vec::new()).await?;
                }
                AlterAction::Owner(to) => self.give_to(found.id, to).await?,
                AlterAction::Rename(name) if kind == ObjectKind::Sequence => {
                    self.rename_sequence(found.id, name).await?;
                }
                AlterAction::SetSchema(schema) => self.set_schema(found, schema).await?,
                AlterAction::EnableTriggers { triggers, enabled } if kind == ObjectKind::View => {
                    let old = self.begin_change(found.id).await?;
                    self.enable_triggers(&old, triggers, *enabled, true).await?;
                }
                AlterAction::Rename(_) | AlterAction::RenameColumn { .. }
                    if kind != ObjectKind::Sequence =>
                {
                    let old = self.begin_change(found.id).await?;
                    self.alter(old, action, &mut Vec::new()).await?;
                }
                _ => {
                    let (action, name) = (name_of(action), &found.name);
                    let text =
                        format!("ALTER action {action} cannot be performed on relation \"{name}\"");
                    return Err(not_supported_for(found, text));
                }
            }
        }
        Ok((
            format!(
                "ALTER {}",
                if kind == ObjectKind::Sequence { "TABLE" } else { kind.keyword() }
            ),
            Vec::new(),
        ))
    }

    pub(super) async fn alter(
        &mut self,
        old: Table,
        action: &AlterAction,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()> {
        let mut table = (*old).clone();
        match action {
            AlterAction::AddConstraint(constraint) => {
                self.alter_add_constraint(&old, constraint).await
            }
            AlterAction::AdoptIndex { name, index, primary } => {
                self.adopt_index(&old, name.as_deref(), index, *primary, notices).await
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
                let column = self.typed(column).await?;
                self.alter_add_column(&old, &column, constraints).await
            }
            AlterAction::AddIdentity { column, always, options } => {
                self.add_identity(&old, column, *always, options).await
            }
            AlterAction::AlterIdentity { column, changes } => {
                self.alter_identity(&old, column, changes).await
            }
            AlterAction::DropIdentity { column, if_exists } => {
                self.drop_identity(&old, column, *if_exists, notices).await
            }
            AlterAction::DropColumn { name, if_exists, cascade } => {
                if *if_exists && column(&old, name).is_err() {
                    let text = format!("column \"{name}\" does not exist, skipping");
                    notices.push(notice(text));
                    return Ok(());
                }
                let id = column(&old, name)?.id;
                notices.extend(
                    self.drop_all(vec![Thing::Part(old, Part::Column(id))], *cascade).await?,
                );
                Ok(())
            }
            AlterAction::DropConstraint { name, if_exists, cascade } => {
                match Self::constraint_named(&old, name) {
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
            AlterAction::ValidateConstraint(name) => self.validate_constraint(&old, name).await,
            AlterAction::RenameConstraint { from, to } => {
                self.rename_constraint(&old, from, to).await
            }
            AlterAction::Rename(name) => {
                self.check_may_create(&old.schema).await?;
                self.check_free(&old.schema, name).await?;
                table.name = name.clone();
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
                self.put_table(&old, table)
            }
            AlterAction::RenameColumn { from, to } => self.rename_column(&old, from, to),
            AlterAction::SetType { .. } => Box::pin(self.set_types(&old, &[action])).await,
            AlterAction::DropExpression { column: name, if_exists } => {
                let id = column(&old, name)?.id;
                let at = table.position(id).unwrap_or_default();
                if table.columns[at].generated.take().is_none() {
                    let text = format!(
                        "column \"{name}\" of relation \"{}\" is not a stored generated column",
                        old.name
                    );
                    if !if_exists {
                        return Err(SqlError::new(
                            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                            text,
                        ));
                    }
                    notices.push(notice(format!("{text}, skipping")));
                }
                self.put_table(&old, table)
            }
            AlterAction::AlterConstraint { name, deferrable } => {
                let key = table.foreign_keys.iter_mut().find(|key| key.name == *name);
                match key {
                    Some(key) => key.deferral = deferral_of(*deferrable),
                    None if old.constraint_names().any(|known| known == name) => {
                        let text = format!(
                            "constraint \"{name}\" of relation \"{}\" is not a foreign key constraint",
                            old.name
                        );
                        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
                    }
                    None => return Err(no_constraint(&old, name)),
                }
                self.put_table(&old, table)
            }
            AlterAction::SetSchema(schema) => self.set_schema(&old, schema).await,
            AlterAction::Attach { partition, bound } => self.attach(&old, partition, bound).await,
            AlterAction::Detach(partition) => self.detach(&old, partition).await,
            AlterAction::Inherit { parent, is: true } => self.inherit(&old, parent).await,
            AlterAction::Inherit { parent, is: false } => self.disinherit(&old, parent).await,
            AlterAction::AttachIndex(_) => {
                let text = format!("\"{}\" is not an index", old.name);
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text))
            }
            AlterAction::Nothing => Ok(()),
            AlterAction::Cluster(index) => {
                table.clustered_index =
                    index.as_deref().map(|name| index_marks::clustered(&old, name)).transpose()?;
                self.put_table(&old, table)
            }
            AlterAction::ReplicaIdentity { kind, index } => {
                table.replica_identity = Some(*kind);
                table.replica_index =
                    index.as_deref().map(|name| index_marks::replica(&old, name)).transpose()?;
                self.put_table(&old, table)
            }
            AlterAction::Options { said, is_reset } => {
                change_options(&mut table.options, said, *is_reset);
                self.put_table(&old, table)
            }
            AlterAction::Owner(to) => self.give_to(old.id, to).await,
            AlterAction::EnableTriggers { triggers, enabled } => {
                self.enable_triggers(&old, triggers, *enabled, true).await
            }
            AlterAction::SetLogged(logged) => self.set_logged(&old, *logged).await,
            AlterAction::SetDefault { column: name, default } => {
                let (id, ty) = column(&old, name).map(|column| (column.id, column.ty))?;
                check_no_identity(&old, name, default.is_none())?;
                if column(&old, name)?.generated.is_some() {
                    let text = format!(
                        "column \"{name}\" of relation \"{}\" is a generated column",
                        old.name
                    );
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
                }
                let default = match default {
                    Some(default) => Some(definition::default(self, default, ty).await?),
                    None => None,
                };
                if let Some(at) = table.position(id) {
                    table.columns[at].default = default;
                }
                self.put_table(&old, table.clone())?;
                self.check_expressions(&table).await
            }
            AlterAction::SetNotNull { column: name, not_null } => {
                let id = column(&old, name)?.id;
                if !not_null {
                    check_no_identity(&old, name, false)?;
                    index_marks::check_may_be_null(&old, id)?;
                }
                let in_key = old
                    .primary_key()
                    .is_some_and(|index| index.key.iter().any(|(column, _)| *column == id));
                if !not_null && in_key {
                    let text = format!("column \"{name}\" is in a primary key");
                    return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
                }
                if *not_null && !column(&old, name)?.not_null {
                    if self.is_for_a_job(&old).await? {
                        return self.leave_not_null(&old, name).await;
                    }
                    self.check_no_nulls(&old, name).await?;
                }
                if let Some(at) = table.position(id) {
                    table.columns[at].not_null = *not_null;
                }
                self.put_table(&old, table)
            }
        }
    }

    /// Runs SET NOT NULL on a large table. A check enforces it until a job has validated the rows.
    async fn leave_not_null(&mut self, old: &Table, name: &str) -> SqlResult<()> {
        let check = CheckDescriptor {
            name: self.free_name(old, &[name], "not_null", &[]).await?,
            // IS NOT NULL would test each field of a composite value.
            expr: format!("{} IS DISTINCT FROM NULL", quote(name)),
            columns: vec![column(old, name)?.id],
            validated: false,
            inherited: false,
            no_inherit: false,
        };
        let (expr, not_null) = (check.expr.clone(), Some(name.to_owned()));
        let task = Task::Check(NamedCheck { name: check.name.clone(), expr, not_null });
        self.leave_job(old, name, task, true).await?;
        let mut table = (**old).clone();
        table.checks.push(check);
        self.put_table(old, table)
    }

    /// Renames a column, including in stored expression texts.
    fn rename_column(&mut self, old: &Table, from: &str, to: &str) -> SqlResult<()> {
        let id = column(old, from)?.id;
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
        let key = table.family.partitioning.iter_mut().flat_map(|by| &mut by.key);
        let key = key.filter_map(|part| match &mut part.of {
            KeyOf::Expression(text) => Some(text),
            KeyOf::Column(_) => None,
        });
        let checks = table.checks.iter_mut().map(|check| &mut check.expr);
        let conditions = table.triggers.iter_mut().filter_map(|trigger| trigger.condition.as_mut());
        let computed = table.columns.iter_mut().filter_map(|column| column.generated.as_mut());
        for text in key.chain(checks).chain(conditions).chain(computed) {
            *text = sql_parse::with_column_renamed(text, from, to)?;
        }
        self.put_table(old, table)
    }

    pub(super) async fn check_no_nulls(&mut self, table: &Table, name: &str) -> SqlResult<()> {
        if self.rehearsal(table.id).is_some() {
            return Ok(());
        }
        let (target, column) = (quoted(table), quote(name));
        // IS NULL would test each field of a composite value.
        let text =
            format!("select 1 from only {target} where {column} is not distinct from null limit 1");
        if self.query(&text).await?.is_empty() { Ok(()) } else { Err(contains_null(table, name)) }
    }

    /// Runs ADD COLUMN. Existing rows get the current default; a volatile one is written to each
    /// row.
    pub(super) async fn alter_add_column(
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
        add_column(&mut table, &ColumnSpec { not_null: false, ..spec.clone() })?;
        let id = ColumnId(old.next_column);
        let prepared = self.rehearsal(old.id).and_then(|notes| notes.prepared(id)).cloned();
        match (&prepared, table.columns.last_mut()) {
            // The sequence was created when the job started.
            (Some(carrier), Some(column)) if !spec.generated.is_empty() => {
                (column.default, column.identity) = (carrier.default.clone(), carrier.identity);
            }
            _ => self.generate(&mut table, spec).await?,
        }
        self.bind_columns(&mut table, old.columns.len()).await?;
        self.check_generated(&table).await?;
        let is_generated = !spec.generated.is_empty();
        if let Some(column) = table.columns.last_mut() {
            column.not_null = false;
        }
        self.put_table(old, table.clone())?;
        self.check_expressions(&table).await?;
        // A domain may have a default, or refuse NULL.
        let is_domain = matches!(spec.ty.uncollated(), SqlType::Domain(_))
            && self.has_more_rows_than(old, 0).await?;
        let constant = match () {
            () if spec.computed.is_some() => None,
            () if spec.default.is_some() || is_generated || is_domain => {
                match self.constant_default(&table).await {
                    // A default that violates its domain is an error only if a row receives it.
                    Err(error) if !is_domain && error.state == SqlState::CHECK_VIOLATION => None,
                    constant => constant?,
                }
            }
            () => Some(Datum::Null),
        };
        // Keep the value against which the job validated the rows.
        let constant =
            constant.map(|now| prepared.and_then(|carrier| carrier.missing).unwrap_or(now));
        let has_nulls = constant.as_ref().is_none_or(Datum::is_null);
        let column = table.columns.last_mut().ok_or_else(|| SqlError::internal("no column"))?;
        column.missing = constant.clone().filter(|value| !value.is_null());
        let default = column
            .default
            .as_deref()
            .or(default_of_domain(column.ty))
            .filter(|_| column.generated.is_none());
        let column = ColumnDescriptor { default: default.map(str::to_owned), ..column.clone() };
        if let Some(rehearsal) = self.rehearsal(old.id) {
            if spec.not_null && constant == Some(Datum::Null) {
                // The table is known to have rows, so fail without a job.
                return Err(contains_null(old, &spec.name));
            }
            let text = column.generated.as_deref().or(column.default.as_deref()).unwrap_or("NULL");
            let origin = match constant {
                Some(_) => Origin::Constant,
                None => Origin::New(Box::new(spec.clone())),
            };
            rehearsal.note(old, &column, text, origin)?;
        } else if constant.is_none() {
            self.fill_column(old, &spec.name).await?;
        }
        if column.missing.is_some() {
            let old = self.begin_change(old.id).await?;
            self.put_table(&old, table)?;
        }
        // The column's constraints must apply atomically with it.
        self.open.alone = false;
        if spec.not_null || is_generated {
            let old = self.begin_change(old.id).await?;
            if has_nulls {
                self.check_no_nulls(&old, &spec.name).await?;
            }
            let mut table = (*old).clone();
            if let Some(column) = table.columns.iter_mut().find(|known| known.name == spec.name) {
                column.not_null = true;
            }
            self.put_table(&old, table)?;
        }
        for constraint in constraints {
            let old = self.begin_change(old.id).await?;
            self.alter_add_constraint(&old, constraint).await?;
        }
        Ok(())
    }

    /// Writes a new column's default to each row, without firing triggers or evaluating checks.
    async fn fill_column(&mut self, table: &TableDescriptor, name: &str) -> SqlResult<()> {
        let (target, column) = (quoted(table), quote(name));
        let text = format!("update only {target} set {column} = default");
        let mut plan = self.bind_text(&text).await?;
        plan.needs.clear();
        if let Node::Update(node::Update { rules, .. }) = &mut plan.root {
            rules.fires.clear();
            rules.shows = None;
            rules.checks.clear();
        }
        self.run(&plan, &[], &mut Collected::default()).await?;
        Ok(())
    }

    /// The default of the last column, if it is the same for all rows.
    async fn constant_default(&mut self, table: &TableDescriptor) -> SqlResult<Option<Datum>> {
        let plan = self.bind_text(&format!("insert into {} default values", quoted(table))).await?;
        let Node::Insert(node::Insert { input, .. }) = &plan.root else { return Ok(None) };
        let Node::Values(node::Values { rows, types }) = &**input else { return Ok(None) };
        let row = rows.first().and_then(|row| row.last());
        let (Some(expr), Some(ty)) = (row, types.last()) else { return Ok(None) };
        if expr.is_volatile() {
            return Ok(None);
        }
        let value = self.value_of(expr.clone(), *ty).await?;
        // It becomes part of the descriptor, which every transaction reads.
        Ok(encode_datum(&value).is_ok_and(|bytes| bytes.len() <= MAX_MISSING).then_some(value))
    }

    /// Fails with 42P07 if the constraint's name is taken.
    pub(super) async fn check_constraint_name(&mut self, old: &Table, name: &str) -> SqlResult<()> {
        if self.is_named(&old.schema, name).await? { Err(taken(name)) } else { Ok(()) }
    }
}
