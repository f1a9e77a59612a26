//! Resolves column references, from the innermost query outward.

use sql_catalog::system;
use sql_parse::syntax;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Names, SqlType};

use super::Binder;

use super::level::Levels;
use super::qualify::qualify_column;
use super::scope::{PresenceMarkers, Scope, WholeRows};
use super::suggest::{Missing, similar_column};
use super::system_column::is_system_column;
use super::view::current_row;

impl Binder<'_> {
    /// An unqualified column, or a whole row by its table's name.
    pub(crate) fn column(&mut self, name: &str, position: Option<u32>) -> SqlResult<Expr> {
        if let Some(variable) = self.procedural_variable(None, None, name, position)? {
            return Ok(variable);
        }
        let mut found = None;
        for (level, query) in self.levels.iter().rev().enumerate() {
            if query.closed {
                continue;
            }
            match query.scope.unqualified(name) {
                Err(()) => return Err(ambiguous(name).at_if(position)),
                Ok(Some(_))
                    if self
                        .scopes_at(level)
                        .skip(1)
                        .any(|scope| !matches!(scope.unqualified(name), Ok(None))) =>
                {
                    return Err(ambiguous(name).at_if(position));
                }
                Ok(Some(entry)) => {
                    let table = query.scope.prefix_of(entry);
                    let source = entry.source;
                    found = Some((level, entry.expr.clone(), entry.name.clone(), table, source));
                    break;
                }
                Ok(None) => {}
            }
        }
        if let Some((level, expr, name, table, source)) = found {
            // A table's own system column hides one that an outer query has selected.
            let is_selected = match name.as_str() {
                "ctid" => expr.ty() == SqlType::Tid,
                "xmin" | "xmax" => expr.ty() == SqlType::Xid && source.is_none(),
                _ => false,
            };
            if is_selected && let Some(inner) = self.levels.only_table(&name, level, position)? {
                return self.system_column(inner, &name, position);
            }
            self.require_column(source);
            qualify_column(&mut self.origin, position, table);
            return self.read(level, expr, name, position);
        }
        if let Some((level, expr)) = self.levels.table_oid(name, position)? {
            self.hidden_columns.reads_table = true;
            return self.read(level, expr, name.to_owned(), position);
        }
        if let Some((level, item)) = self.levels.table_named(name) {
            self.check_unique_table(level, name, position)?;
            return self.row_of(level, item, position);
        }
        if let Some(argument) = self.resolve_argument(None, name, position)? {
            if self.levels.iter().any(|query| !query.scope.items.is_empty()) {
                let function =
                    self.parameters.arguments.map(|arguments| arguments.function.clone());
                qualify_column(&mut self.origin, position, function);
            }
            return Ok(argument);
        }
        if is_system_column(name)
            && let Some(table) = self.levels.only_table(name, usize::MAX, position)?
        {
            return self.system_column(table, name, position);
        }
        // PostgreSQL 15 does not reserve this word, so every other meaning comes first.
        if name == "system_user" {
            return self.invoke(name, Vec::new(), None);
        }
        let error =
            SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
                .at_if(position);
        match similar_column(&self.levels, None, name) {
            Some(hint) => Err(error.hint(hint)),
            None => {
                self.missing = Some(Missing::Column(name.to_owned()));
                Err(error)
            }
        }
    }

    /// Reads a column of the query that is `level` levels out.
    fn read(
        &mut self,
        level: usize,
        mut expr: Expr,
        name: String,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        self.expand_reference(level, &mut expr)?;
        Ok(self.levels.read(level, expr, name, position))
    }

    /// Returns the scopes in which a name found `level` levels out must be unique. A LATERAL item
    /// in a nested join sees its FROM clause as several levels.
    fn scopes_at(&self, level: usize) -> impl Iterator<Item = &Scope> {
        let mut levels = self.levels.iter().rev().skip(level);
        let own = levels.next();
        let before = levels.take_while(|query| query.is_before && !query.closed);
        own.into_iter().chain(before).map(|query| &query.scope)
    }

    /// Fails if several FROM items have the name that was found `level` levels out.
    pub(crate) fn check_unique_table(
        &self,
        level: usize,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<()> {
        let items = self.scopes_at(level).flat_map(|scope| &scope.items);
        if items.filter(|item| item.name == name).count() < 2 {
            return Ok(());
        }
        let text = format!("table reference \"{name}\" is ambiguous");
        Err(SqlError::new(SqlState::new("42P09"), text).at_if(position))
    }

    /// Binds another system column of the item that is `level` levels out.
    fn system_column(
        &mut self,
        (level, item): (usize, usize),
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let mut value =
            self.bind_system_column((level, item), name).map_err(|error| error.at_if(position))?;
        // Where an outer join has no row, the NULL key already makes `ctid` NULL.
        if name != "ctid" {
            let scope = &self.levels[self.levels.len() - 1 - level].scope;
            if scope.items[item].nullable
                && self.hidden_columns.presence_markers == PresenceMarkers::None
            {
                self.hidden_columns.presence_markers = PresenceMarkers::Wanted;
            }
            value = unless_absent(scope, item, value);
        }
        self.read(level, value, name.to_owned(), position)
    }

    /// `table.*` as a value.
    pub(crate) fn starred(&mut self, name: &str, position: Option<u32>) -> SqlResult<Expr> {
        match self.levels.table_named(name) {
            Some((level, item)) => {
                self.check_unique_table(level, name, position)?;
                self.row_of(level, item, position)
            }
            None => self.column(name, position),
        }
    }

    /// Binds the `row` of `(row).field` or `(row).*`. For a table, these mean `row.field` and
    /// `row.*`, so they use its column aliases.
    pub(crate) fn field_operand(&mut self, row: &syntax::Expr) -> SqlResult<Expr> {
        if !matches!(row.bare(), syntax::Expr::Identifier(_) | syntax::Expr::WholeRow(_)) {
            return self.expr(row);
        }
        let before = std::mem::replace(&mut self.hidden_columns.rows_have_aliases, true);
        let bound = self.expr(row);
        self.hidden_columns.rows_have_aliases = before;
        bound
    }

    /// The whole row of a table.
    fn row_of(&mut self, level: usize, item: usize, position: Option<u32>) -> SqlResult<Expr> {
        let scope = self.levels.iter().rev().nth(level).map(|query| &query.scope);
        let Some((scope, called)) = scope.and_then(|scope| Some((scope, scope.items.get(item)?)))
        else {
            return Err(SqlError::internal("whole-row reference has no FROM item"));
        };
        self.hidden_columns.reads_table = true;
        let names = called.field_names.clone().filter(|_| !self.hidden_columns.rows_have_aliases);
        let mut row = whole_row(scope, item, names);
        let name = called.name.clone();
        let own = scope.entries.iter().filter(|entry| entry.table == Some(item));
        let has_names = own.clone().any(|entry| entry.expr.ty().is_named());
        let mut sources: Vec<_> = own.map(|entry| entry.source).collect();
        self.origin.record_whole_row(&sources);
        let stored_table = called.table.as_ref().filter(|table| table.is_stored());
        let follows_table = stored_table.is_some();
        if let Some(table) = stored_table {
            self.origin.record_table_row(table, scope, item);
        }
        // A function's whole row follows its type, and depends on no single field.
        sources.retain(|source| !super::definition::is_field(*source));
        if let (Some(table), Some(current)) =
            (&called.table, current_row(&self.origin, scope, item))
        {
            row = unless_absent(scope, item, current);
            let visible = table.columns.iter().filter(|column| !column.hidden);
            sources = visible.map(|column| Some((table.id, column.id))).collect();
        }
        match (&called.table, self.hidden_columns.whole_rows) {
            (Some(_), WholeRows::None) => self.hidden_columns.whole_rows = WholeRows::Anonymous,
            (Some(table), WholeRows::Typed) => row = typed_row(row, system::type_of_rows(table)?),
            _ => {}
        }
        let stored = called.table.iter().filter(|table| table.view().is_none());
        let has_value =
            stored.flat_map(|table| &table.columns).any(|column| column.not_null && !column.hidden);
        if called.nullable
            && !has_value
            && self.hidden_columns.presence_markers == PresenceMarkers::None
        {
            self.hidden_columns.presence_markers = PresenceMarkers::Wanted;
        }
        if has_names {
            self.resolver.look_up(sql_catalog::CatalogPreload::Objects);
        }
        for source in sources {
            match follows_table {
                true => self.require_select(source),
                false => self.require_column(source),
            }
        }
        self.read(level, row, name, position)
    }

    /// Binds `table.name` as a call of function `name` on the table's row.
    fn computed_column(
        &mut self,
        level: usize,
        item: usize,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Option<Expr>> {
        let query = self.levels.iter().rev().nth(level);
        let table = query.and_then(|query| query.scope.items.get(item)?.table.as_ref());
        let Some(rows) = table.map(|table| system::row_type(table)) else { return Ok(None) };
        if !self.resolver.is_computed(rows, name)? {
            return Ok(None);
        }
        let row = self.row_of(level, item, position)?;
        self.computed(row, name, position).map(Some)
    }

    /// A column of a named table.
    pub(crate) fn qualified_column(
        &mut self,
        schema: Option<&str>,
        table: &str,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        if let Some(variable) = self.procedural_variable(schema, Some(table), name, position)? {
            return Ok(variable);
        }
        let mut found = None;
        for (level, query) in self.levels.iter().rev().enumerate() {
            let Some(item) = query.scope.item(schema, table).filter(|_| !query.closed) else {
                continue;
            };
            if schema.is_none() {
                self.check_unique_table(level, table, position)?;
            }
            let mut entries =
                query.scope.named().filter(|e| e.table == Some(item) && e.name == name);
            match (entries.next(), entries.next()) {
                (Some(_), Some(_)) => return Err(ambiguous(name).at_if(position)),
                (Some(entry), None) => found = Some((level, entry.expr.clone(), entry.source)),
                (None, _) if name == TABLE_OID && query.scope.has_oid(item) => {
                    self.hidden_columns.reads_table = true;
                    found = Some((level, oid_of(&query.scope, item), None));
                }
                (None, _) => {
                    let is_stored = query.scope.has_oid(item);
                    if let Some(computed) = self.computed_column(level, item, name, position)? {
                        return Ok(computed);
                    }
                    if is_stored && is_system_column(name) {
                        return self.system_column((level, item), name, position);
                    }
                    let text = format!("column {table}.{name} does not exist");
                    let error = SqlError::new(SqlState::UNDEFINED_COLUMN, text).at_if(position);
                    return Err(match similar_column(&self.levels, Some(table), name) {
                        Some(hint) => error.hint(hint),
                        None => error,
                    });
                }
            }
            break;
        }
        match found {
            Some((level, expr, source)) => {
                self.require_column(source);
                self.read(level, expr, format!("{table}.{name}"), position)
            }
            None => {
                if let Some(argument) = self.resolve_argument(Some(table), name, position)? {
                    return Ok(argument);
                }
                if self.parameters.arguments.is_some_and(|arguments| arguments.conflict.is_some())
                    && let Some(row) = self.resolve_argument(None, table, position)?
                    && matches!(row.ty(), SqlType::Composite(_))
                {
                    let text = format!("record \"{table}\" has no field \"{name}\"");
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, text));
                }
                self.missing = Some(Missing::Table(table.to_owned()));
                Err(self.levels.missing_table(table).at_if(position))
            }
        }
    }
}

impl Levels {
    /// Resolves the system column `tableoid`.
    fn table_oid(&self, name: &str, position: Option<u32>) -> SqlResult<Option<(usize, Expr)>> {
        if name != TABLE_OID {
            return Ok(None);
        }
        let oid = |(level, item): (usize, usize)| {
            (level, oid_of(&self[self.len() - 1 - level].scope, item))
        };
        Ok(self.only_table(name, usize::MAX, position)?.map(oid))
    }

    /// Finds the table of an unqualified system column within the innermost `levels` queries.
    fn only_table(
        &self,
        name: &str,
        levels: usize,
        position: Option<u32>,
    ) -> SqlResult<Option<(usize, usize)>> {
        let queries = self.iter().rev().take(levels).enumerate();
        for (level, query) in queries.filter(|(_, query)| !query.closed) {
            let scope = &query.scope;
            let mut items = (0..scope.items.len())
                .filter(|item| scope.has_oid(*item) && !scope.row_versions.contains(item));
            match (items.next(), items.next()) {
                (Some(_), Some(_)) => return Err(ambiguous(name).at_if(position)),
                (Some(item), None) => return Ok(Some((level, item))),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Finds a FROM item by name. Returns how many levels out it is, and its index.
    fn table_named(&self, name: &str) -> Option<(usize, usize)> {
        let open = self.iter().rev().enumerate().filter(|(_, query)| !query.closed);
        let mut found = open.filter_map(|(at, query)| Some((at, query.scope.item(None, name)?)));
        found.next()
    }

    /// Records a read of a column `level` levels out and lifts it to the current level.
    fn read(&mut self, level: usize, mut expr: Expr, name: String, position: Option<u32>) -> Expr {
        let index = self.len() - 1 - level;
        let query = &mut self[index];
        let shown = match (&expr, name.contains('.')) {
            (Expr::Slot(slot, _), false) => query
                .scope
                .entries
                .iter()
                .find(|e| e.expr == expr)
                .and_then(|e| e.table)
                .map(|table| format!("{}.{name}", query.scope.items[table].name))
                .map_or((*slot, name.clone()), |shown| (*slot, shown)),
            (Expr::Slot(slot, _), true) => (*slot, name.clone()),
            _ => (usize::MAX, name.clone()),
        };
        if !query.in_aggregate && query.clause.aggregates() {
            query.reads.push((shown.0, shown.1, position));
        }
        expr.lift(level);
        expr
    }

    /// Returns the `missing FROM-clause entry` error, or PostgreSQL's variant for an aliased table.
    pub(crate) fn missing_table(&self, table: &str) -> SqlError {
        for query in self.iter().rev() {
            for item in &query.scope.items {
                if item.real.as_deref() == Some(table) {
                    let text =
                        format!("invalid reference to FROM-clause entry for table \"{table}\"");
                    let error = SqlError::new(SqlState::UNDEFINED_TABLE, text);
                    if item.name.is_empty() {
                        return error.hint(format!(
                            "There is an entry for table \"{table}\", but it cannot be referenced from this part of the query."
                        ));
                    }
                    return error.hint(format!(
                        "Perhaps you meant to reference the table alias \"{}\".",
                        item.name
                    ));
                }
            }
        }
        SqlError::new(
            SqlState::UNDEFINED_TABLE,
            format!("missing FROM-clause entry for table \"{table}\""),
        )
    }
}

/// The system column that identifies a row's table.
const TABLE_OID: &str = "tableoid";

/// The oid of an item's table; NULL where an outer join has no row of it.
fn oid_of(scope: &Scope, item: usize) -> Expr {
    let table = scope.items.get(item).and_then(|item| item.table.as_ref());
    let oid = match scope.items.get(item).and_then(|item| item.oid) {
        Some(slot) => Expr::Slot(slot, SqlType::Oid),
        None => Expr::Const(Datum::Oid(table.map_or(0, |table| table.id.0)), SqlType::Oid),
    };
    unless_absent(scope, item, oid)
}

/// All columns of an item as a row; NULL where an outer join has none.
fn whole_row(scope: &Scope, item: usize, names: Option<Names>) -> Expr {
    let entries = || scope.entries.iter().filter(|e| e.table == Some(item));
    if let (true, Some(only)) = (scope.items[item].is_scalar, entries().next()) {
        return only.expr.clone();
    }
    // A stored view does not see the columns that were added after it.
    let names = names.filter(|names| names.len() == entries().count());
    let names = names.unwrap_or_else(|| entries().map(|e| e.name.as_str().into()).collect());
    unless_absent(scope, item, Expr::Row(entries().map(|e| e.expr.clone()).collect(), Some(names)))
}

/// Gives the result of [`whole_row`] its table's row type.
fn typed_row(row: Expr, ty: SqlType) -> Expr {
    match (row, ty) {
        (Expr::Row(values, names), SqlType::Composite(of))
            if values.len() == of.get().fields.len() =>
        {
            // The names distinguish the row from a constructor, which compares NULLs differently.
            Expr::Cast { input: Box::new(Expr::Row(values, names)), ty, explicit: false }
        }
        (Expr::Case { mut branches, otherwise: Some(row), .. }, _) => {
            let row = typed_row(*row, ty);
            let ty = row.ty();
            branches.iter_mut().for_each(|(_, absent)| *absent = Expr::Const(Datum::Null, ty));
            Expr::Case { branches, otherwise: Some(Box::new(row)), ty }
        }
        (other, _) => other,
    }
}

/// Makes `value` NULL where an outer join found no row, that is, where the item's columns and
/// marker slot are all NULL.
fn unless_absent(scope: &Scope, item: usize, value: Expr) -> Expr {
    let Some(called) = scope.items.get(item).filter(|item| item.nullable) else { return value };
    let columns = scope.entries.iter().filter(|e| e.table == Some(item)).map(|e| e.expr.clone());
    let witness = called.witness.map(|slot| Expr::Slot(slot, SqlType::Bool));
    let absent = columns.chain(witness).map(|part| Expr::IsNull(Box::new(part))).collect();
    let ty = value.ty();
    let branches = vec![(Expr::And(absent), Expr::Const(Datum::Null, ty))];
    Expr::Case { branches, otherwise: Some(Box::new(value)), ty }
}

fn ambiguous(name: &str) -> SqlError {
    SqlError::new(SqlState::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
}
