//! ALTER COLUMN … TYPE, and what generated columns may be.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, Deferral, TableDescriptor};
use sql_catalog::function::{Body, Volatility};
use sql_parse::SequenceOption;
use sql_plan::Expr;
use sql_planner::bind::{self, Environment};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Form, SqlType, TextStyle};

use super::depend::columns_in;
use super::generated::{check_identity_type, sequence_in};
use super::key::check_ordered;
use super::rows::check_none_is_built;
use super::{Table, column, column_name, quote};
use crate::catalog::links;
use crate::work::Work;
use crate::work::rehearsal::Origin;

/// Values of one type are those of the other as they are stored, and none of them is refused.
pub(super) fn are_kept(from: SqlType, to: SqlType) -> bool {
    let (is_alike, from, to) = (from.orders_like(to), from.uncollated(), to.uncollated());
    let is_text = |ty: SqlType| matches!(ty, SqlType::Text | SqlType::Varchar(_));
    let length = |ty: SqlType| match ty {
        SqlType::Varchar(length) => length,
        _ => None,
    };
    let fits = match (length(from), length(to)) {
        (_, None) => true,
        (Some(from), Some(to)) => from <= to,
        (None, Some(_)) => false,
    };
    is_alike && (from == to || is_text(from) && is_text(to) && fits)
}

/// From an integer to a wider one: keys are the same in both, and rows say which they have.
pub(super) fn is_widening(from: SqlType, to: SqlType) -> bool {
    use SqlType::{Int2, Int4, Int8};
    matches!((from, to), (Int2, Int4 | Int8) | (Int4, Int8))
}

/// From an integer to a type that has the same number, or refuses it.
fn stays_equal(from: SqlType, to: SqlType) -> bool {
    let is_integer = |ty| matches!(ty, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    is_integer(from) && (is_integer(to) || matches!(to, SqlType::Numeric(None | Some((_, 0..)))))
}

/// True iff it does not matter in whose session a value is computed, given the time zone and the style of texts.
fn is_anybodys(value: &Expr) -> bool {
    let is_moment = |ty: SqlType| {
        matches!(
            ty.form(),
            Form::Date | Form::Time | Form::Timestamp | Form::TimestampTz | Form::Interval
        )
    };
    !value.any(&mut |part| match part {
        Expr::Call { function, args, ty } if function.volatility != Volatility::Immutable => {
            let is_random = function.volatility == Volatility::Volatile && args.is_empty();
            let is_of_time =
                !args.is_empty() && args.iter().map(Expr::ty).chain([*ty]).any(is_moment);
            !(part.is_immutable()
                || matches!(function.body, Body::Scalar(_)) && (is_random || is_of_time))
        }
        // Names are looked up by the search path.
        Expr::Cast { input, ty, .. } => input.ty().holds_names() || ty.holds_names(),
        _ => false,
    })
}

fn mismatch(text: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, text)
}

impl Work<'_> {
    /// ALTER COLUMN … TYPE: every row is written anew, unless its value is the same in both types.
    pub(super) async fn set_type(
        &mut self,
        old: &Table,
        name: &str,
        ty: SqlType,
        using: Option<&str>,
    ) -> SqlResult<()> {
        let found = column(old, name)?;
        let (id, from) = (found.id, found.ty);
        if using.is_some() && found.generated.is_some() {
            let text = "cannot specify USING when altering type of generated column";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, text)
                .detail(format!("Column \"{name}\" is a generated column.")));
        }
        if found.identity.is_some() {
            // Its sequence ends where the type does.
            check_identity_type(ty)?;
            let sequence = sequence_in(found.default.as_deref())?;
            self.change_sequence(sequence, &[SequenceOption::As(ty)]).await?;
        }
        self.check_type_unviewed(old, id).await?;
        self.check_type_unused(old, id).await?;
        let expression = sql_parse::parse_expression(using.unwrap_or(&quote(name)))?;
        let bind = |environment: &Environment<'_>| {
            bind::bind_value(&expression, old, name, ty, environment)
        };
        let value = self.bind_with(&[], bind).await.map_err(|error| match using {
            _ if error.state != SqlState::DATATYPE_MISMATCH => error,
            None => {
                let target = ty.name();
                mismatch(format!("column \"{name}\" cannot be cast automatically to type {target}"))
                    .hint(format!("You might need to specify \"USING {name}::{target}\"."))
            }
            Some(_) => mismatch(format!(
                "result of USING clause for column \"{name}\" cannot be cast automatically to type {}",
                ty.name()
            ))
            .hint("You might need to add an explicit cast."),
        })?;
        if old.maintained().any(|index| index.key.iter().any(|(key, _)| *key == id)) {
            check_ordered(ty)?;
        }
        let mut table = (**old).clone();
        let at = table.position(id).unwrap_or_default();
        table.columns[at].ty = ty;
        if using.is_none() && are_kept(from, ty) {
            self.note_conversion(old, &table.columns[at], None, &value, Origin::Same).await?;
            return self.put_table(old, table);
        }
        let is_computed_with = self.is_computed_with(old, id).await?;
        // USING may say no more than what would be done without it.
        let is_plain = (is_widening(from, ty) || stays_equal(from, ty))
            && value == self.generated_value(old, &quote(name), name, ty).await?;
        let is_widened = is_plain && is_widening(from, ty) && !is_computed_with;
        let origin = match (is_widened, is_plain) {
            (true, _) => Origin::Same,
            (false, true) => Origin::Equal,
            (false, false) => Origin::Other,
        };
        self.note_conversion(old, &table.columns[at], using, &value, origin).await?;
        if is_widened {
            table.layout.is_widened = true;
            table.columns[at].missing = found.missing.clone().map(|value| ty.adopt(value));
        } else {
            check_none_is_built(old)?;
            self.check_none_is_validated(old.id).await?;
            table.columns[at].missing = None;
            let mut values = self.values_of_rows(old, &table)?;
            values[at] = value;
            self.renew_expressions(&mut table, at, &mut values).await?;
            self.rewrite(old, &table, values).await?;
        }
        self.put_retyped(old, &table, name).await?;
        let now = self.begin_change(old.id).await?;
        for check in now.checks.iter().filter(|check| check.validated) {
            if check.columns.contains(&id) {
                self.check_rows(&now, check).await?;
            }
        }
        for index in now.indexes.iter().filter(|index| index.deferral != Deferral::Never) {
            if index.key.iter().any(|(column, _)| *column == id) {
                self.check_unique(&now, index).await?;
            }
        }
        Ok(())
    }

    /// In a rehearsal: a column becomes this one, with the values of USING or its own.
    async fn note_conversion(
        &mut self,
        old: &Table,
        column: &ColumnDescriptor,
        using: Option<&str>,
        value: &Expr,
        origin: Origin,
    ) -> SqlResult<()> {
        if self.rehearsal(old.id).is_none() {
            return Ok(());
        }
        let text = self.kept_expression(using.unwrap_or(&quote(&column.name))).await?;
        let style = self.settings.present().style;
        // Any number of extra digits gives the shortest text that is exact.
        let is_usual =
            TextStyle { float_digits: style.float_digits.min(1), ..style } == TextStyle::DEFAULT;
        let Some(rehearsal) = self.rehearsal(old.id) else { return Ok(()) };
        rehearsal.is_beyond_jobs |= !(value.is_immutable() || is_usual && is_anybodys(value));
        let converted = ColumnDescriptor::new(column.id, &column.name, column.ty);
        rehearsal.note(old, &converted, &text, origin)
    }

    /// Puts a table in which a column has another type. 42804 if its default does not fit that.
    async fn put_retyped(
        &mut self,
        old: &Table,
        new: &TableDescriptor,
        name: &str,
    ) -> SqlResult<()> {
        self.put_table(old, new.clone())?;
        let ty = column(new, name)?.ty.name();
        self.check_expressions(new).await.map_err(|error| match error.state {
            SqlState::DATATYPE_MISMATCH => mismatch(format!(
                "default for column \"{name}\" cannot be cast automatically to type {ty}"
            )),
            _ => error,
        })
    }

    /// True iff an index is over an expression of a column, or has a condition about it.
    async fn is_computed_with(&mut self, table: &Table, id: ColumnId) -> SqlResult<bool> {
        for column in table.columns.iter().filter(|column| column.hidden) {
            let Some(text) = &column.generated else { continue };
            let value = self.generated_value(table, text, &column.name, column.ty).await?;
            if columns_in(&value, table).contains(&id) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// 0A000 if a view reads a column.
    async fn check_type_unviewed(&mut self, table: &Table, id: ColumnId) -> SqlResult<()> {
        let name = column_name(table, id);
        for view in links::views(&mut self.open.txn, table.place()).await? {
            let open = &mut *self.open;
            let view = open.catalog.table_by_id(&mut open.txn, view).await?;
            let mut names = view.iter().flat_map(|view| &view.view).flat_map(|view| &view.names);
            if names.any(|name| name.table == table.id && name.used.contains(&id)) {
                let view = view.as_ref().map_or("", |view| view.name.as_str());
                let text = "cannot alter type of a column used by a view or rule";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
                    .detail(format!("rule _RETURN on view {view} depends on column \"{name}\"")));
            }
        }
        Ok(())
    }

    /// 0A000 if a column that is computed, or a trigger, is about values of a column's present type.
    async fn check_type_unused(&mut self, table: &Table, id: ColumnId) -> SqlResult<()> {
        let refused = |text: &str, detail: String| {
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).detail(detail))
        };
        let name = column_name(table, id);
        for column in table.columns.iter().filter(|column| !column.hidden) {
            let Some(text) = &column.generated else { continue };
            let value = self.generated_value(table, text, &column.name, column.ty).await?;
            if columns_in(&value, table).contains(&id) {
                let text = "cannot alter type of a column used by a generated column";
                let computed = &column.name;
                return refused(
                    text,
                    format!("Column \"{name}\" is used by generated column \"{computed}\"."),
                );
            }
        }
        for trigger in &table.triggers {
            if self.trigger_reads(table, trigger, 0).await?.0.contains(&id) {
                let text = "cannot alter type of a column used in a trigger definition";
                let (trigger, table) = (&trigger.name, &table.name);
                return refused(
                    text,
                    format!("trigger {trigger} on table {table} depends on column \"{name}\""),
                );
            }
        }
        Ok(())
    }

    /// What indexes are over, and partial ones are for, is computed anew where it reads a column that has got another type and another
    /// value. `values` are all columns', over a row as it was.
    async fn renew_expressions(
        &mut self,
        table: &mut TableDescriptor,
        changed: usize,
        values: &mut [Expr],
    ) -> SqlResult<()> {
        let now: Table = Arc::new(table.clone());
        for (at, column) in now.columns.iter().enumerate().filter(|(_, column)| column.hidden) {
            let Some(text) = &column.generated else { continue };
            let bind = |environment: &Environment<'_>| {
                bind::bind_any(&sql_parse::parse_expression(text)?, &now, environment)
            };
            let mut value = self.bind_with(&[], bind).await?;
            if !columns_in(&value, &now).contains(&now.columns[changed].id) {
                continue;
            }
            if values[changed].is_volatile() {
                let what =
                    "a value that is another each time for a column that an index computes with";
                return Err(SqlError::unsupported(what));
            }
            check_ordered(value.ty())?;
            value.map_slots(&mut |slot, ty| match slot == changed {
                true => values[changed].clone(),
                false => Expr::Slot(slot, ty),
            });
            table.columns[at].ty = value.ty();
            values[at] = value;
        }
        Ok(())
    }

    /// 42P17 unless generated columns are computed from plain ones, always alike.
    pub(super) async fn check_generated(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        if table.columns.iter().all(|column| column.generated.is_none()) {
            return Ok(());
        }
        let table = Arc::new(table.clone());
        for column in &table.columns {
            let Some(text) = &column.generated else { continue };
            let expr = self.generated_value(&table, text, &column.name, column.ty).await?;
            let wrong = |text: String| SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text);
            let read = columns_in(&expr, &table);
            let mut read = read.iter().filter_map(|id| table.position(*id));
            // What an index is over comes after all columns, and is computed after them.
            if let Some(at) = read.find(|at| table.columns[*at].generated.is_some())
                && !column.hidden
            {
                let name = &table.columns[at].name;
                let text = format!(
                    "cannot use generated column \"{name}\" in column generation expression"
                );
                let detail = "A generated column cannot reference another generated column.";
                return Err(wrong(text).detail(detail));
            }
            if !expr.is_immutable() {
                return Err(wrong("generation expression is not immutable".into()));
            }
        }
        Ok(())
    }

    /// The expression of a generated column.
    pub(super) async fn generated_value(
        &mut self,
        table: &Table,
        text: &str,
        column: &str,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        let expression = sql_parse::parse_expression(text)?;
        let bind = |environment: &Environment<'_>| {
            bind::bind_value(&expression, table, column, ty, environment)
        };
        self.bind_with(&[], bind).await
    }
}
