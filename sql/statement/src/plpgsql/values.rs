//! PL/pgSQL variables, assignment and expression evaluation.

use std::sync::Arc;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_parse::procedural::{BoundCursor, Declared, DeclaredKind, PathItem, target_path};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::heap_bytes;
use sql_values::types::{CompositeType, Datum, Handle, Record, SqlType};

use super::assignment::{field_of, replaced};
use super::{FOUND, Interpreter, simple};
use crate::clock_literals::is_bare_literal;
use crate::context::nested::Wanted;
use crate::plan_cache::Shape;

/// A variable with its value.
#[derive(Clone)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) ty: SqlType,
    pub(super) value: Datum,
    is_constant: bool,
    not_null: bool,
    /// A RECORD variable, which adopts the type of each assigned row.
    is_record: bool,
    pub(super) cursor: Option<BoundCursor>,
    /// A transition table, stored as an array of rows.
    pub(super) is_table: bool,
    /// The label of the declaring block or loop.
    label: String,
    /// For ALIAS FOR: the position of the variable that holds the value.
    pub(super) alias_of: Option<usize>,
    /// The heap size of an assigned value. The caller has charged an argument.
    bytes: usize,
}

impl Variable {
    pub(super) fn new(name: &str, ty: SqlType, value: Datum) -> Variable {
        let (is_constant, not_null, is_record, cursor) = (false, false, false, None);
        let (name, is_table) = (name.to_owned(), false);
        Variable {
            name,
            ty,
            value,
            is_constant,
            not_null,
            is_record,
            cursor,
            is_table,
            label: String::new(),
            alias_of: None,
            bytes: 0,
        }
    }

    pub(super) fn record(name: &str) -> Variable {
        Variable { is_record: true, ..Variable::new(name, SqlType::Text, Datum::Null) }
    }

    pub(super) fn table(name: &str, ty: SqlType, value: Datum) -> Variable {
        Variable { is_constant: true, is_table: true, ..Variable::new(name, ty, value) }
    }
}

/// The target of an assignment: a variable, and the path to a part of it.
pub(super) struct AssignTarget {
    pub(super) variable: usize,
    path: Vec<PathItem>,
}

/// Row types stay loaded until the transaction ends, and the type inferred for an anonymous record
/// depends on which fields are NULL. A wider record with NULLs therefore stays anonymous.
const MAX_INFERRED_FIELDS: usize = 8;

/// Maximum nesting of a variable's rows. Dropping or comparing a value recurses through them.
const MAX_ROW_DEPTH: usize = 10_000;

/// Infers the columns of an anonymous record from its values.
fn columns_of(fields: &Record) -> Vec<(String, SqlType)> {
    let column = |(at, field): (usize, &Datum)| {
        let ty = Some(field.natural_type()).filter(|ty| *ty != SqlType::Unknown);
        (fields.name(at).to_string(), ty.unwrap_or(SqlType::Text))
    };
    fields.iter().enumerate().map(column).collect()
}

/// Returns the row type of a composite type, or of a domain over one.
fn row_type(ty: SqlType) -> Option<Handle<CompositeType>> {
    match ty.underlying() {
        SqlType::Composite(row) => Some(row),
        _ => None,
    }
}

/// Returns the names and types of a row's fields.
fn fields_of(values: &Record, ty: SqlType) -> Vec<(String, SqlType)> {
    match row_type(ty) {
        Some(row) => row.get().fields.iter().map(|it| (it.name.to_string(), it.ty)).collect(),
        None => columns_of(values),
    }
}

/// Returns a value with the type that it gives to a RECORD variable. An anonymous record gets a row
/// type, so that statements can select its fields. A row leaves its domain.
pub(super) fn as_row(value: Datum, ty: SqlType) -> SqlResult<(Datum, SqlType)> {
    if let Some(row) = row_type(ty) {
        return Ok((value, SqlType::Composite(row)));
    }
    let (Datum::Record(fields), SqlType::Record) = (&value, ty) else { return Ok((value, ty)) };
    if fields.len() > MAX_INFERRED_FIELDS && fields.iter().any(Datum::is_null) {
        return Ok((value, ty));
    }
    let row = CompositeType::of_columns(&columns_of(fields))?;
    Ok((value, SqlType::Composite(row)))
}

impl Interpreter<'_, '_> {
    pub(super) fn declare(&mut self, variable: Variable) -> SqlResult<()> {
        /// Variables must fit in a statement's parameters.
        const MAX: usize = 10_000;
        if self.variables.len() >= MAX {
            let text = format!("a function may have {MAX} variables at most");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let ty = match variable.ty {
            SqlType::Collated(_) | SqlType::Domain(_) => variable.ty,
            _ if variable.is_record => variable.ty,
            ty => ty.collated(self.collation)?,
        };
        self.variables.push(Variable { label: self.label.clone(), ty, ..variable });
        self.rename();
        Ok(())
    }

    /// Declares a function's initial variables.
    pub(super) fn declare_all(&mut self, variables: Vec<Variable>) {
        let labelled = |variable| Variable { label: self.label.clone(), ..variable };
        self.variables.extend(variables.into_iter().map(labelled));
        self.rename();
    }

    /// Drops all but the first `before` variables.
    pub(super) fn forget(&mut self, before: usize) {
        if self.variables.len() > before {
            self.variables.truncate(before);
            self.rename();
        }
    }

    pub(super) fn rename(&mut self) {
        let variables = self.variables.iter();
        // Transition tables are not variables: a column may have the same name.
        let name = |variable: &Variable| {
            if variable.is_table { String::new() } else { variable.name.clone() }
        };
        let tables = variables.clone().enumerate().filter(|(_, variable)| variable.is_table);
        self.names = Arc::new(sql_planner::bind::Arguments {
            function: self.names.function.clone(),
            names: variables.clone().map(name).collect(),
            labels: variables.map(|variable| variable.label.clone()).collect(),
            tables: tables.map(|(at, table)| (table.name.clone(), at)).collect(),
            conflict: self.names.conflict,
        });
    }

    pub(super) async fn declared(&mut self, declared: &Declared) -> SqlResult<()> {
        let mut variable = Variable::new(&declared.name, SqlType::Text, Datum::Null);
        match &declared.kind {
            DeclaredKind::Of(text) => variable.ty = self.type_of(text).await?,
            DeclaredKind::Record => variable.is_record = true,
            DeclaredKind::Alias(other) => {
                let place = self.place_of(other).map_err(|_| {
                    let text = format!("variable \"{other}\" does not exist");
                    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
                })?;
                variable.alias_of = Some(place.variable);
            }
            DeclaredKind::Cursor(cursor) => {
                (variable.ty, variable.value) =
                    (SqlType::Refcursor, Datum::text(declared.name.as_str()));
                variable.cursor = Some(cursor.clone());
            }
            DeclaredKind::RowOf(parts) => variable.ty = self.type_of(&joined(parts)).await?,
            DeclaredKind::Like(parts) => {
                let known =
                    self.place_of(&joined(parts)).and_then(|place| self.type_within(&place)).ok();
                variable.ty = match (known, parts.split_last()) {
                    (Some(ty), _) => ty,
                    (None, Some((column, table))) if !table.is_empty() => {
                        let row = self.type_of(&joined(table)).await?;
                        let SqlType::Composite(row) = row else {
                            return Err(SqlError::internal("a table without columns"));
                        };
                        let row = row.get();
                        let field = row.fields.iter().find(|field| *field.name == **column);
                        let missing = || {
                            let text = format!("column \"{column}\" of relation does not exist");
                            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                        };
                        field.ok_or_else(missing)?.ty
                    }
                    _ => {
                        let text = format!("variable \"{}\" does not exist", joined(parts));
                        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
                    }
                };
            }
        }
        if declared.is_array && variable.ty.element().is_none() {
            variable.ty = variable.ty.array().ok_or_else(|| {
                let text =
                    format!("could not find array type for data type {}", variable.ty.name());
                SqlError::new(SqlState::UNDEFINED_OBJECT, text)
            })?;
        }
        if let Some(collation) = &declared.collation {
            let text = format!("NULL::{} COLLATE {collation}", variable.ty.name());
            variable.ty = self.value(&text, None).await?.1;
        }
        if let Some(default) = &declared.default {
            let takes_any_row = variable.is_record || row_type(variable.ty).is_some();
            let (value, ty) = self.value(default, (!takes_any_row).then_some(variable.ty)).await?;
            (variable.value, variable.ty) = match variable.is_record {
                true => as_row(value, ty)?,
                false => (self.converted(value, ty, variable.ty).await?, variable.ty),
            };
        } else if matches!(variable.ty, SqlType::Domain(_)) {
            self.cx.cast(Datum::Null, SqlType::Unknown, variable.ty).await?;
        }
        (variable.is_constant, variable.not_null) = (declared.is_constant, declared.not_null);
        if variable.not_null && variable.value.is_null() {
            return Err(null_refused(&variable.name));
        }
        variable.bytes = self.charge(&variable.value, 0)?;
        self.declare(variable)
    }

    /// Charges a value in place of `replaced` bytes, and returns its size (M5 of `plpgsql`).
    fn charge(&mut self, value: &Datum, replaced: usize) -> SqlResult<usize> {
        let bytes = heap_bytes(value);
        if bytes == replaced {
            return Ok(bytes);
        }
        if value.record_depth() > MAX_ROW_DEPTH {
            let text = format!("a variable's rows may be nested {MAX_ROW_DEPTH} deep at most");
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text));
        }
        let all: usize = self.variables.iter().map(|variable| variable.bytes).sum();
        self.variables_held.set(all - replaced + bytes)?;
        Ok(bytes)
    }

    /// Resolves a type name or table row type.
    pub(super) async fn type_of(&mut self, text: &str) -> SqlResult<SqlType> {
        // The cast must not be evaluated: a domain may forbid NULL.
        let text = format!("NULL::{text} LIMIT 0");
        Ok(self.value(&text, None).await?.1)
    }

    /// Returns the innermost variable of a name, or the parameter for `$n`.
    fn variable(&self, name: &str) -> Option<usize> {
        if let Some(Ok(number @ 1..)) = name.strip_prefix('$').map(str::parse::<usize>) {
            return (number <= self.variables.len()).then_some(number - 1);
        }
        self.find(|variable| variable.name == name)
    }

    fn find(&self, is_it: impl Fn(&Variable) -> bool) -> Option<usize> {
        let at =
            self.variables.iter().rposition(|variable| !variable.is_table && is_it(variable))?;
        Some(self.variables[at].alias_of.unwrap_or(at))
    }

    pub(super) fn place_of(&self, target: &str) -> SqlResult<AssignTarget> {
        // A plain lower-case name needs no parsing.
        if target.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
            && let Some(variable) = self.variable(target)
        {
            return Ok(AssignTarget { variable, path: Vec::new() });
        }
        let path = target_path(target)?;
        if let [PathItem::Name(label), PathItem::Name(name), rest @ ..] = path.as_slice()
            && let Some(variable) = self.find(|known| known.label == *label && known.name == *name)
        {
            return Ok(AssignTarget { variable, path: rest.to_vec() });
        }
        if let [PathItem::Name(name), rest @ ..] = path.as_slice()
            && let Some(variable) = self.variable(name)
        {
            return Ok(AssignTarget { variable, path: rest.to_vec() });
        }
        Err(unknown_variable(target))
    }

    /// `target := value`.
    pub(super) async fn assign(&mut self, target: &str, value: &str) -> SqlResult<()> {
        let place = self.place_of(target)?;
        let ty = self.type_within(&place)?;
        let takes_any_row = row_type(ty).is_some()
            || place.path.is_empty() && self.variables[place.variable].is_record;
        if takes_any_row {
            let (value, ty) = self.value(value, None).await?;
            return self.put_value(&[target.to_owned()], value, ty).await;
        }
        // An assignment converts a bare literal when it is parsed, as a cast does. Elsewhere such a
        // literal is text, which each execution converts.
        let base = ty.underlying().with_typmod(-1);
        let is_converted = is_bare_literal(value) && base.oid() < FIRST_USER_OID && !base.is_text();
        let cast = is_converted.then(|| format!("CAST({value} AS {})", base.name()));
        let (value, ty) = self.value(cast.as_deref().unwrap_or(value), Some(ty)).await?;
        self.store(place, value, ty).await
    }

    /// Assigns one value. The fields of a row are matched with the target's by position.
    pub(super) async fn put_value(
        &mut self,
        targets: &[String],
        value: Datum,
        ty: SqlType,
    ) -> SqlResult<()> {
        let place = self.place_of(&targets[0])?;
        let to = self.type_within(&place)?;
        if place.path.is_empty() && self.variables[place.variable].is_record {
            let (value, ty) = as_row(value, ty)?;
            // A NULL keeps the fields that the record has.
            let ty = if value.is_null() && !matches!(ty, SqlType::Composite(_)) { to } else { ty };
            return self.store(place, value, ty).await;
        }
        let value = match &value {
            Datum::Record(values) if targets.len() > 1 => {
                return self.put(targets, &fields_of(values, ty), Some(values.to_vec())).await;
            }
            Datum::Null if targets.len() > 1 => return self.put(targets, &[], None).await,
            _ if place.path.is_empty() => self.converted(value, ty, to).await?,
            _ => self.cx.cast(value, ty, to).await?,
        };
        self.store(place, value, to).await
    }

    /// Converts a value for a whole variable, which accepts a row with any number of fields.
    async fn converted(&mut self, value: Datum, from: SqlType, to: SqlType) -> SqlResult<Datum> {
        match (&value, row_type(to)) {
            (Datum::Record(values), Some(row)) if from != to => {
                self.row_for(to, row, &fields_of(values, from), values.to_vec()).await
            }
            _ => self.cx.cast(value, from, to).await,
        }
    }

    /// Makes a value of `to`, whose row type is `row`, by position. Missing fields are NULL.
    async fn row_for(
        &mut self,
        to: SqlType,
        row: Handle<CompositeType>,
        columns: &[(String, SqlType)],
        mut values: Row,
    ) -> SqlResult<Datum> {
        let definition = row.get();
        super::extra_checks::check_assignment(self.cx, definition.fields.len(), columns.len())?;
        values.resize(definition.fields.len(), Datum::Null);
        for (at, (value, field)) in values.iter_mut().zip(definition.fields.iter()).enumerate() {
            let from = columns.get(at).map_or(SqlType::Unknown, |(_, ty)| *ty);
            *value = self.cx.cast(std::mem::replace(value, Datum::Null), from, field.ty).await?;
        }
        self.cx.cast(row.row(values), SqlType::Composite(row), to).await
    }

    /// The type of a part of a variable.
    fn type_within(&self, place: &AssignTarget) -> SqlResult<SqlType> {
        let variable = &self.variables[place.variable];
        place.path.iter().try_fold(variable.ty, |ty, item| match item {
            PathItem::Name(name) => {
                field_of(ty, name).map(|(row, at)| row.fields[at].ty).ok_or_else(|| {
                    let text = format!("record \"{}\" has no field \"{name}\"", variable.name);
                    SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                })
            }
            PathItem::Subscripts(_) if ty.underlying() == SqlType::Jsonb => Ok(SqlType::Jsonb),
            PathItem::Subscripts(keys) if ty.underlying() == SqlType::Hstore && keys.len() == 1 => {
                Ok(SqlType::Text)
            }
            PathItem::Slice(_) if ty.underlying().element().is_some() => Ok(ty.underlying()),
            PathItem::Subscripts(_) | PathItem::Slice(_) => {
                ty.underlying().element().ok_or_else(|| {
                    SqlError::unsupported(format!(
                        "assignment to a subscript of type {}",
                        ty.name()
                    ))
                })
            }
        })
    }

    pub(super) async fn store(
        &mut self,
        place: AssignTarget,
        mut value: Datum,
        ty: SqlType,
    ) -> SqlResult<()> {
        if !place.path.is_empty() {
            let variable = &self.variables[place.variable];
            // Assigning to a part copies the whole.
            self.cx.session.interrupt.spend_bytes(variable.bytes)?;
            let whole = (variable.value.clone(), variable.ty);
            value = replaced(self, whole, &place.path, value).await?;
        }
        let bytes = self.charge(&value, self.variables[place.variable].bytes)?;
        let variable = &mut self.variables[place.variable];
        if variable.is_constant {
            return Err(constant_refused(&variable.name));
        }
        if variable.not_null && value.is_null() {
            return Err(null_refused(&variable.name));
        }
        if variable.is_record && place.path.is_empty() {
            variable.ty = ty;
        }
        (variable.value, variable.bytes) = (value, bytes);
        Ok(())
    }

    /// Evaluates a bare variable or field reference without running a query.
    fn known(&self, text: &str) -> Option<(Datum, SqlType)> {
        let is_plain = |part: &str| {
            part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let (name, field) = match text.trim().split_once('.') {
            Some((name, field)) => (name, Some(field)),
            None => (text.trim(), None),
        };
        if !is_plain(name) || !field.is_none_or(is_plain) {
            return None;
        }
        let variable = &self.variables[self.variable(&name.to_ascii_lowercase())?];
        let Some(field) = field else { return Some((variable.value.clone(), variable.ty)) };
        let SqlType::Composite(row) = variable.ty.underlying() else { return None };
        let field = field.to_ascii_lowercase();
        let row = row.get();
        let at = row.fields.iter().position(|known| *known.name == *field)?;
        let value = match &variable.value {
            Datum::Record(values) => values.get(at).cloned().unwrap_or(Datum::Null),
            _ => Datum::Null,
        };
        Some((value, row.fields[at].ty))
    }

    /// Evaluates an expression, cast to `ty` if given.
    pub(super) async fn value(
        &mut self,
        text: &str,
        ty: Option<SqlType>,
    ) -> SqlResult<(Datum, SqlType)> {
        if let Some((value, found)) = self.known(text)
            && ty.is_none_or(|ty| ty == found && !found.has_other_domain_than(ty))
        {
            return Ok((value, found));
        }
        if let Some(value) = simple::evaluate(self, text, ty)? {
            return Ok(value);
        }
        // Boxed, so that the paths above do not carry a query's state.
        Box::pin(self.query_value(text, ty)).await
    }

    /// Evaluates an expression as a query.
    async fn query_value(
        &mut self,
        expression: &str,
        ty: Option<SqlType>,
    ) -> SqlResult<(Datum, SqlType)> {
        // A plan cannot convert an anonymous record, whose fields only the value shows.
        if let Some(to) = ty.filter(|ty| row_type(ty.element().unwrap_or(*ty)).is_some()) {
            let (value, from) = Box::pin(self.query_value(expression, None)).await?;
            return Ok((self.cx.cast(value, from, to).await?, to));
        }
        let text = format!("SELECT {expression}");
        let parsed = self.current(&text).await?;
        let shape = ty.map_or(Shape::Plain, Shape::Value);
        let mut outcome = self.run_parsed(&parsed, shape, Wanted::First(2)).await?;
        let [(_, found)] = outcome.columns.as_slice() else {
            let text = format!("query \"{text}\" returned {} columns", outcome.columns.len());
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        };
        if outcome.rows.len() > 1 {
            return Err(SqlError::new(
                SqlState::CARDINALITY_VIOLATION,
                "query returned more than one row",
            ));
        }
        if let Some(plan) = &outcome.plan {
            simple::remember(self, expression, ty, plan);
        }
        let value = outcome.rows.pop().and_then(|row| row.into_iter().next());
        Ok((value.unwrap_or(Datum::Null), ty.unwrap_or(*found)))
    }

    pub(super) async fn text_of(&mut self, text: &str) -> SqlResult<Option<String>> {
        Ok(match self.value(text, Some(SqlType::Text)).await?.0 {
            Datum::Text(text) => Some(text.to_string()),
            _ => None,
        })
    }

    /// Sets ROW_COUNT and FOUND.
    pub(super) fn set_row_count(&mut self, count: u64) -> SqlResult<()> {
        self.count = count;
        self.set_found(count > 0)
    }

    pub(super) fn set_found(&mut self, found: bool) -> SqlResult<()> {
        // A declared variable of the same name hides FOUND, but does not replace it.
        let is_it =
            |variable: &Variable| variable.name == FOUND && variable.label == self.names.function;
        match self.find(is_it) {
            Some(at) => self.variables[at].value = Datum::Bool(found),
            None => return Err(SqlError::internal("a function without FOUND")),
        }
        Ok(())
    }

    /// Assigns a row to the targets, or NULLs if there is none.
    pub(super) async fn put(
        &mut self,
        targets: &[String],
        columns: &[(String, SqlType)],
        mut row: Option<Row>,
    ) -> SqlResult<()> {
        row.iter_mut().for_each(|row| row.truncate(columns.len()));
        if let [target] = targets {
            let place = self.place_of(target)?;
            let known = &self.variables[place.variable];
            let to = match known.is_record && place.path.is_empty() {
                true => SqlType::Composite(CompositeType::of_columns(columns)?),
                false => known.ty,
            };
            if let Some(ty) = row_type(to).filter(|_| place.path.is_empty()) {
                // As in PostgreSQL, no constraint applies to the NULLs that stand for no row.
                let value = match row {
                    Some(values) => self.row_for(to, ty, columns, values).await?,
                    None => ty.row(Vec::new()),
                };
                return self.store(place, value, to).await;
            }
        }
        if row.is_some() {
            super::extra_checks::check_assignment(self.cx, targets.len(), columns.len())?;
        }
        let mut values = row.unwrap_or_default().into_iter();
        for (at, target) in targets.iter().enumerate() {
            let place = self.place_of(target)?;
            let given = values.next().zip(columns.get(at).map(|(_, ty)| *ty));
            let (value, from) = given.unwrap_or((Datum::Null, SqlType::Unknown));
            let to = self.type_within(&place)?;
            let value = self.cx.cast(value, from, to).await?;
            self.store(place, value, to).await?;
        }
        Ok(())
    }
}

pub(super) fn unknown_variable(target: &str) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("\"{target}\" is not a known variable"))
}

pub(super) fn constant_refused(name: &str) -> SqlError {
    SqlError::new(SqlState::new("22005"), format!("variable \"{name}\" is declared CONSTANT"))
}

/// Formats a qualified name.
fn joined(parts: &[String]) -> String {
    let quoted = parts.iter().map(|part| sql_values::identifier::quoted_identifier(part));
    quoted.collect::<Vec<_>>().join(".")
}

fn null_refused(name: &str) -> SqlError {
    let text = format!("null value cannot be assigned to variable \"{name}\" declared NOT NULL");
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text)
}
