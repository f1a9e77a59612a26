//! Removes a dropped attribute or column from the values, and the copies of its type, that other
//! objects hold.
//!
//! Stored values have their fields by position, so the tables that hold them are rewritten. The
//! statement fails with 0A000 where that is impossible, or if it would break a definition.

use sql_catalog::descriptor::{ColumnId, Descriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_plan::Expr;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{CompositeType, Datum, Handle, SqlType, UserType};

use crate::broken_definitions::Broken;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::object_address::{ObjectAddress, Part};
use crate::{definition, ingestion, rows, type_users};

/// The next version of a composite type or row type.
pub(crate) struct Narrowed {
    pub(crate) ty: Handle<CompositeType>,
    /// The earlier position of each of its fields.
    pub(crate) kept: Vec<usize>,
}

impl Narrowed {
    fn applied_to(&self, ty: SqlType) -> SqlResult<SqlType> {
        ty.with_type(UserType::Composite(self.ty))
    }

    /// Returns `value` without the dropped fields, or `None` if they lie in an array or a range.
    fn converted(&self, value: Expr, from: SqlType) -> SqlResult<Option<Expr>> {
        if !from.holds(self.ty.oid()) {
            return Ok(Some(value));
        }
        let to = self.applied_to(from)?;
        let relabelled = |input, ty| Expr::Checked { input: Box::new(input), rule: None, ty };
        Ok(match from {
            SqlType::Domain(domain) => {
                let over = domain.get().over;
                self.converted(relabelled(value, over), over)?.map(|it| relabelled(it, to))
            }
            SqlType::Composite(row) => {
                let is_narrowed = row.oid() == self.ty.oid();
                let mut fields = Vec::new();
                let row = row.get();
                for (at, field) in row.fields.iter().enumerate() {
                    if !is_narrowed || self.kept.contains(&at) {
                        let old = Expr::Field(Box::new(value.clone()), at, field.ty);
                        let Some(new) = self.converted(old, field.ty)? else { return Ok(None) };
                        fields.push(new);
                    }
                }
                Some(Expr::Case {
                    branches: vec![(Expr::IsNull(Box::new(value)), Expr::Const(Datum::Null, to))],
                    otherwise: Some(Box::new(relabelled(Expr::Row(fields, None), to))),
                    ty: to,
                })
            }
            _ => None,
        })
    }

    /// Gives a relation's columns the new type, and converts their stored values.
    pub(crate) async fn apply(&self, cx: &mut DataEditor<'_>, user: TableId) -> SqlResult<()> {
        let old = cx.follow_change(user).await?;
        let oid = self.ty.oid();
        if old.family.partitioning.iter().flat_map(|by| &by.key).any(|part| part.ty.holds(oid)) {
            return Err(self.refusal(&old, "is partitioned by"));
        }
        let (mut new, mut values, mut obstacle) = ((*old).clone(), Vec::new(), None);
        for (slot, column) in new.columns.iter_mut().enumerate() {
            let from = column.ty;
            if !from.holds(oid) {
                values.push(Expr::Slot(slot, from));
                continue;
            }
            column.ty = self.applied_to(from)?;
            column.missing = None;
            let value = self.converted(Expr::Slot(slot, from), from)?;
            if value.is_none() {
                obstacle = Some("stores arrays or ranges of");
            } else if old.maintained().flat_map(|index| &index.key).any(|(id, _)| *id == column.id)
            {
                obstacle = Some("has indexed values of");
            }
            values.push(value.unwrap_or(Expr::Const(Datum::Null, column.ty)));
        }
        if old.is_stored() && !old.is_partitioned() {
            if let Some(obstacle) = obstacle
                && rows::has_more_rows_than(&mut cx.open.txn, &old, 0).await?
            {
                return Err(self.refusal(&old, obstacle));
            }
            rows::check_no_index_build(&old)?;
            cx.check_unused("ALTER TABLE", &old).await?;
            Box::pin(ingestion::rewrite_preferring_intents(cx, &old, &mut new, values)).await?;
        }
        Catalog::of(cx).update(&old, new)
    }

    fn refusal(&self, user: &Table, relationship: &str) -> SqlError {
        let ty = self.ty.get();
        let what = format!(
            "dropping a field while \"{}\" {relationship} type {}",
            user.name, ty.identity.name
        );
        SqlError::unsupported(what).hint("Drop that column or index, or delete its rows, first.")
    }
}

/// The users of a table's row type, found before the table loses columns.
pub(crate) struct RowUsers {
    before: Table,
    /// The descriptors with a copy of the row type that must lose them too.
    holders: Vec<TableId>,
    broken: Broken,
}

impl RowUsers {
    /// Finds the users of each table that stays and has columns among `gone`.
    pub(crate) async fn of_all(
        cx: &mut CatalogEditor<'_>,
        gone: &[&ObjectAddress],
    ) -> SqlResult<Vec<RowUsers>> {
        let mut all: Vec<RowUsers> = Vec::new();
        for address in gone {
            if let ObjectAddress::Part(table, Part::Column(id)) = address
                && visible(table).any(|own| own == *id)
                && all.iter().all(|known| known.before.id != table.id)
            {
                let table = cx.follow_change(table.id).await?;
                all.push(Self::of(cx, table).await?);
            }
        }
        Ok(all)
    }

    async fn of(cx: &mut CatalogEditor<'_>, before: Table) -> SqlResult<RowUsers> {
        let old = system::type_of_rows(&before)?;
        let oid = system::row_type(&before);
        let types = type_users::types_over(&mut Catalog::of(cx), &before).await?;
        // The positions of the fields in an outdated copy are unknown.
        let is_behind =
            |ty: &&Descriptor| ty.user_type().is_some_and(|it| type_users::is_behind(it.ty(), old));
        if let Some(ty) = types.iter().find(is_behind) {
            return Err(type_users::type_in_use(&before, ty));
        }
        let mut users = definition::users_of_rows(&mut Catalog::of(cx), &before).await?;
        let mut holders = Vec::new();
        for user in &users {
            let holding = || user.columns().iter().filter(|column| column.ty.holds(oid));
            if let Some(user) = user.relation()
                && let Some(column) = holding().find(|it| type_users::is_behind(it.ty, old))
            {
                return Err(type_users::rows_used(&before, user, &column.name));
            }
            let mut taken = user.routines().iter().flat_map(|routine| routine.types());
            if holding().next().is_some()
                || user.user_type().is_some_and(|made| made.ty().holds(oid))
                || taken.any(|ty| ty.holds(oid))
            {
                holders.push(user.id);
            }
        }
        // The table's own policies may use its whole row.
        users.push(Descriptor::from(&before));
        Ok(RowUsers { before, holders, broken: Broken::among(cx, &users).await? })
    }

    /// Updates the users, once the columns and their dependents are gone.
    pub(crate) async fn follow(&self, cx: &mut DataEditor<'_>) -> SqlResult<()> {
        let now = cx.follow_change(self.before.id).await?;
        let SqlType::Composite(ty) = system::type_of_rows(&now)? else {
            return Err(SqlError::internal("row type is not composite"));
        };
        if let Some(column) = now.columns.iter().find(|column| column.ty.holds(ty.oid()))
            && !self.holders.is_empty()
        {
            return Err(type_users::rows_used(&now, &now, &column.name));
        }
        let kept = visible(&self.before).enumerate().filter(|(_, id)| now.position(*id).is_some());
        let narrowed = Narrowed { ty, kept: kept.map(|(at, _)| at).collect() };
        let outer = cx.open.catalog.set_change_level(Level::Structure);
        for id in &self.holders {
            match Catalog::of(cx).descriptor_by_id(*id).await? {
                Some(Descriptor::Relation(_)) => Box::pin(narrowed.apply(cx, *id)).await?,
                Some(_) => {
                    let old = cx.follow_object_change(*id).await?;
                    let ty = UserType::Composite(ty);
                    type_users::put_user_of_type(&mut Catalog::of(cx), &old, ty)?;
                }
                None => {}
            }
        }
        cx.open.catalog.set_change_level(outer);
        Ok(())
    }

    /// See [`Broken::check_no_more`].
    pub(crate) async fn check_definitions(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<()> {
        let now = cx.follow_change(self.before.id).await?;
        let first = visible(&self.before).take_while(|id| now.position(*id).is_some()).count();
        self.broken.check_no_more(cx, (system::row_type(&now), first)).await
    }
}

fn visible(table: &Table) -> impl Iterator<Item = ColumnId> {
    table.columns.iter().filter(|column| !column.hidden).map(|column| column.id)
}
