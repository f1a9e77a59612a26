//! Declarations, assignment and expression evaluation.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::{TableId, table_of_row_type};
use sql_plan::OutputColumn;
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CompositeType, Datum, Handle, Record, SqlType, UserType};

use super::Interpreter;
use super::assignment::{field_of, store_part};
use super::extra_checks::check_assignment;
use super::plans::Fragment;
use crate::context::routines::nested::Wanted;
use crate::context::routines::query_of;
use crate::context::set_config;
use crate::plan_cache::Shape;
use crate::plpgsql_code::bindings::is_same;
use crate::plpgsql_code::program::{Declaration, DeclaredType, Part, Source, Target};

/// Row types stay loaded until the transaction ends, and the type inferred for an anonymous record
/// depends on which fields are NULL. A wider record with NULLs therefore stays anonymous.
const MAX_INFERRED_FIELDS: usize = 8;

/// Returns the row type of a composite type, or of a domain over one.
fn row_type(ty: SqlType) -> Option<Handle<CompositeType>> {
    match ty.underlying() {
        SqlType::Composite(row) => Some(row),
        _ => None,
    }
}

/// Returns a row's fields. Those of an anonymous record are inferred from its values.
fn fields_of(values: &Record, ty: SqlType) -> Vec<OutputColumn> {
    if let Some(row) = row_type(ty) {
        return row.get().fields.iter().map(|it| OutputColumn::new(&*it.name, it.ty)).collect();
    }
    let column = |(at, field): (usize, &Datum)| {
        let ty = Some(field.natural_type()).filter(|ty| *ty != SqlType::Unknown);
        OutputColumn::new(&*values.name(at), ty.unwrap_or(SqlType::Text))
    };
    values.iter().enumerate().map(column).collect()
}

/// Returns the anonymous row type of these columns. `known` is the type of the previous row.
fn type_of_columns(columns: &[OutputColumn], known: SqlType) -> SqlResult<Handle<CompositeType>> {
    if let SqlType::Composite(known) = known {
        let row = known.get();
        let mut pairs = row.fields.iter().zip(columns);
        // Only anonymous row types have no array type.
        if row.identity.array_oid == 0
            && row.fields.len() == columns.len()
            && pairs.all(|(field, it)| is_same(field.ty, it.ty) && *field.name == *it.name)
        {
            return Ok(known);
        }
    }
    let columns: Vec<_> = columns.iter().map(|column| (column.name.clone(), column.ty)).collect();
    CompositeType::of_columns(&columns)
}

/// Returns the type that a value gives to a RECORD variable. An anonymous record gets a row type, so
/// that statements can select its fields. A row leaves its domain.
pub(super) fn type_as_row(value: &Datum, ty: SqlType) -> SqlResult<SqlType> {
    let (Datum::Record(fields), SqlType::Record) = (value, ty) else {
        return Ok(row_type(ty).map_or(ty, SqlType::Composite));
    };
    if fields.len() > MAX_INFERRED_FIELDS && fields.iter().any(Datum::is_null) {
        return Ok(ty);
    }
    type_of_columns(&fields_of(fields, ty), ty).map(SqlType::Composite)
}

impl Interpreter<'_, '_> {
    pub(super) async fn declare(&mut self, declaration: &Declaration) -> SqlResult<()> {
        let variable = &declaration.variable;
        let mut value = Datum::Null;
        let mut ty = match &declaration.ty {
            DeclaredType::Named(source) => self.type_of(source).await?,
            DeclaredType::None => SqlType::Text,
            DeclaredType::Cursor => {
                value = Datum::text(variable.name.as_str());
                SqlType::Refcursor
            }
            DeclaredType::Like(part, column) => {
                match part.as_ref().and_then(|part| self.type_within(part).ok()) {
                    Some(ty) => ty,
                    None => {
                        let (table, column) = column.as_ref().map_err(Clone::clone)?;
                        let missing = || {
                            let text = format!("column \"{column}\" of relation does not exist");
                            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                        };
                        let table = self.type_of(table).await?;
                        let (row, at) = field_of(table, column).ok_or_else(missing)?;
                        row.fields[at].ty
                    }
                }
            }
        };
        if declaration.is_array && ty.element().is_none() {
            ty = ty.array_of().ok_or_else(|| {
                let text = format!("could not find array type for data type {}", ty.name());
                SqlError::new(SqlState::UNDEFINED_OBJECT, text)
            })?;
        }
        if let Some(collation) = &declaration.collation {
            ty = Box::pin(self.collate(ty, collation)).await?;
        }
        match &declaration.default {
            Some(default) if variable.is_record => {
                (value, ty) = self.value(default, None).await?;
                ty = type_as_row(&value, ty)?;
            }
            Some(default) if row_type(ty).is_some() => {
                let (given, from) = self.value(default, None).await?;
                ty = self.version_for(ty, from).await?;
                value = self.convert_whole(given, from, ty).await?;
            }
            Some(default) => value = self.value(default, Some(ty)).await?.0,
            None if value.is_null() => value = self.convert(value, SqlType::Unknown, ty).await?,
            None => {}
        }
        self.state.variables.declare(variable, ty, value)?;
        for _ in variable.cursor.iter().flat_map(|cursor| &cursor.types) {
            self.state.variables.push(SqlType::Text, Datum::Null);
        }
        Ok(())
    }

    /// Returns `ty` with the collation of this name.
    async fn collate(&mut self, ty: SqlType, collation: &str) -> SqlResult<SqlType> {
        let parsed = self.parsed(&format!("SELECT $1 COLLATE {collation}"))?;
        let query = query_of(&parsed)?;
        self.follow_changes().await?;
        let mut cx = set_config::using(self.cx, self.settings.as_deref());
        let plan = cx.plan(query, &parsed.text, &[ty.uncollated()]).await?;
        Ok(plan.columns.first().map_or(ty, |column| column.ty))
    }

    /// Resolves a type name or table row type.
    pub(super) async fn type_of(&mut self, source: &Source) -> SqlResult<SqlType> {
        let plan = self.plan(Fragment::Source(source), &Shape::Plain).await?;
        match plan.as_ref().map(|plan| &plan.columns[..]) {
            Some([column]) => Ok(column.ty),
            _ => Err(SqlError::new(SqlState::SYNTAX_ERROR, "invalid type name")),
        }
    }

    /// `target := value`.
    pub(super) async fn assign(&mut self, target: &Target, value: &Source) -> SqlResult<()> {
        let ty = self.type_within(target)?;
        if self.append_of(target, value).is_some() && Box::pin(self.append(target, value)).await? {
            return Ok(());
        }
        if target.path.is_empty() && (target.variable.is_record || row_type(ty).is_some()) {
            let (value, ty) = self.value(value, None).await?;
            return self.put_value(std::slice::from_ref(target), value, ty).await;
        }
        let value = self.value(value, Some(ty)).await?.0;
        self.store(target, value).await
    }

    /// Returns a source's conversion if it only adds to the target, as its last plan showed.
    fn append_of(&self, target: &Target, source: &Source) -> Option<Option<SqlType>> {
        let bound = self.instance.bindings.sites[source.site].bound.as_deref()?;
        let slot = target.variable.slot;
        let types = self.state.variables.types();
        let is_own = bound.append.is_some_and(|append| append.slot == slot && append.is_only_use)
            && bound.result.is_some_and(|ty| is_same(ty, types[slot]));
        (is_own && target.path.is_empty() && !target.variable.is_record).then_some(bound.cast)
    }

    /// Runs `variable := variable || …` without copying the variable. Returns false, without having
    /// evaluated anything, if that is not possible.
    async fn append(&mut self, target: &Target, source: &Source) -> SqlResult<bool> {
        let variable = &target.variable;
        let slot = target.variable.slot;
        let shape = self.append_of(target, source).flatten().map_or(Shape::Plain, Shape::Value);
        let plan = match self.plan(Fragment::Source(source), &shape).await {
            Err(error) if self.may_name_dropped(&error) => None,
            plan => plan?,
        };
        let Some(plan) = plan.filter(|_| self.append_of(target, source).is_some()) else {
            return Ok(false);
        };
        let Some(head) = self.state.variables.set_aside(slot) else { return Ok(false) };
        let outcome = self.run_plan(source, plan, shape, Wanted::First(1)).await;
        let is_text = matches!(head.0, Datum::Text(_));
        self.state.variables.put_back(slot, head);
        let added = outcome?.rows.pop().and_then(|row| row.into_iter().next());
        match added.unwrap_or(Datum::Null) {
            added if is_text => self.state.variables.append_text(variable, added)?,
            Datum::Array(added) if !added.is_nested() => {
                self.state.variables.append(variable, &added, self.cx.session.interrupt)?;
            }
            added => {
                let ty = self.state.variables.types()[slot];
                let arrays = [self.state.variables.get(slot).clone(), added];
                let text = "SELECT pg_catalog.array_cat($1, $2)";
                let value = self.apply(text, (&[ty, ty], &arrays), None).await?;
                self.state.variables.set(variable, value)?;
            }
        }
        Ok(true)
    }

    /// Assigns one value. The fields of a row are matched with the targets by position.
    pub(super) async fn put_value(
        &mut self,
        targets: &[Target],
        value: Datum,
        ty: SqlType,
    ) -> SqlResult<()> {
        let target = &targets[0];
        if target.path.is_empty() && target.variable.is_record {
            let ty = type_as_row(&value, ty)?;
            // A NULL keeps the fields that the record has.
            let keeps_type = value.is_null() && !matches!(ty, SqlType::Composite(_));
            self.state.variables.set(&target.variable, value)?;
            if !keeps_type {
                self.state.variables.set_type(target.variable.slot, ty);
            }
            return Ok(());
        }
        let mut to = self.type_within(target)?;
        let is_whole = target.path.is_empty() && targets.len() == 1;
        if is_whole {
            to = self.version_for(to, ty).await?;
        }
        let value = match &value {
            Datum::Record(values) if targets.len() > 1 => {
                let columns = fields_of(values, ty);
                let row = Some(values.to_vec());
                return Box::pin(self.put(targets, &columns, row)).await;
            }
            Datum::Null if targets.len() > 1 => {
                return Box::pin(self.put(targets, &[], None)).await;
            }
            _ if target.path.is_empty() => self.convert_whole(value, ty, to).await?,
            _ => self.convert(value, ty, to).await?,
        };
        self.store(target, value).await?;
        if is_whole {
            self.state.variables.set_type(target.variable.slot, to);
        }
        Ok(())
    }

    /// Returns the type that a variable of type `ty` has once it is assigned a value of type `from`.
    /// The call may have changed a row type since the declaration, and a row keeps its fields by position.
    async fn version_for(&mut self, ty: SqlType, from: SqlType) -> SqlResult<SqlType> {
        let SqlType::Composite(row) = ty else { return Ok(ty) };
        if from == ty {
            // A value whose domains have changed needs their checks, which the conversion makes.
            return Ok(if from.has_other_domain_than(ty) { ty } else { from });
        }
        self.follow_changes().await?;
        if self.epochs <= 1 {
            return Ok(ty);
        }
        if row.oid() < FIRST_USER_OID || table_of_row_type(row.oid()).is_some() {
            return Box::pin(self.cx.present_row_type(ty)).await;
        }
        let open = &mut *self.cx.open;
        let found = Box::pin(open.catalog.descriptor_by_id(&mut open.txn, TableId(row.oid())));
        let present = found.await?.and_then(|it| it.user_type()).map(UserType::ty);
        Ok(present.filter(|it| *it == ty).unwrap_or(ty))
    }

    /// Converts a value for a whole variable, which accepts a row with any number of fields.
    async fn convert_whole(
        &mut self,
        value: Datum,
        from: SqlType,
        to: SqlType,
    ) -> SqlResult<Datum> {
        match (&value, row_type(to)) {
            (Datum::Record(values), Some(row)) if from != to => {
                Box::pin(self.row_for(to, row, &fields_of(values, from), values.to_vec())).await
            }
            _ => self.convert(value, from, to).await,
        }
    }

    /// Makes a value of `to`, whose row type is `row`, by position. Missing fields are NULL.
    async fn row_for(
        &mut self,
        to: SqlType,
        row: Handle<CompositeType>,
        columns: &[OutputColumn],
        mut values: Row,
    ) -> SqlResult<Datum> {
        let definition = row.get();
        check_assignment(self.cx, definition.fields.len(), columns.len())?;
        values.resize(definition.fields.len(), Datum::Null);
        for (at, (value, field)) in values.iter_mut().zip(definition.fields.iter()).enumerate() {
            let from = columns.get(at).map_or(SqlType::Unknown, |column| column.ty);
            *value = self.convert(std::mem::replace(value, Datum::Null), from, field.ty).await?;
        }
        self.convert(definition.row(values), SqlType::Composite(row), to).await
    }

    /// The type of a part of a variable.
    fn type_within(&self, target: &Target) -> SqlResult<SqlType> {
        let variable = &target.variable;
        let whole = self.state.variables.types()[variable.slot];
        target.path.iter().try_fold(whole, |ty, part| match part {
            Part::Field(name) => {
                field_of(ty, name).map(|(row, at)| row.fields[at].ty).ok_or_else(|| {
                    let text = format!("record \"{}\" has no field \"{name}\"", variable.name);
                    SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                })
            }
            Part::Subscripts(_) if ty.underlying() == SqlType::Jsonb => Ok(SqlType::Jsonb),
            Part::Subscripts(keys) if ty.underlying() == SqlType::Hstore && keys.len() == 1 => {
                Ok(SqlType::Text)
            }
            Part::Slice(_) if ty.underlying().element().is_some() => Ok(ty.underlying()),
            Part::Subscripts(_) | Part::Slice(_) => ty.underlying().element().ok_or_else(|| {
                SqlError::unsupported(format!("assignment to a subscript of type {}", ty.name()))
            }),
        })
    }

    /// Assigns a value of the target's type.
    pub(super) async fn store(&mut self, target: &Target, value: Datum) -> SqlResult<()> {
        match target.path.is_empty() {
            true => self.state.variables.set(&target.variable, value),
            false => store_part(self, target, value).await,
        }
    }

    /// Evaluates an expression, cast to `ty` if given.
    pub(super) async fn value(
        &mut self,
        source: &Source,
        ty: Option<SqlType>,
    ) -> SqlResult<(Datum, SqlType)> {
        if let Some(found) = self.state.referenced(&mut self.instance.bindings, source, ty) {
            return Ok(found);
        }
        // A plan cannot convert an anonymous record, whose fields only the value shows.
        let rows = ty.filter(|ty| row_type(ty.element().unwrap_or(*ty)).is_some());
        let cast = ty.filter(|_| rows.is_none());
        self.follow_changes().await?;
        let (value, found) = match self.simple_value(source, cast)? {
            Some(found) => found,
            // Boxed, so that the paths above do not carry a query's state.
            None => Box::pin(self.query_value(source, cast)).await?,
        };
        match rows {
            Some(to) => Ok((Box::pin(self.convert(value, found, to)).await?, to)),
            None => Ok((value, found)),
        }
    }

    /// Evaluates an expression as a query.
    async fn query_value(
        &mut self,
        source: &Source,
        ty: Option<SqlType>,
    ) -> SqlResult<(Datum, SqlType)> {
        let shape = ty.map_or(Shape::Plain, Shape::Value);
        let mut outcome = self.run_source(source, shape, Wanted::First(2)).await?;
        let [OutputColumn { ty: found, .. }] = *outcome.columns() else {
            let text = &source.text;
            let count = outcome.columns().len();
            let text = format!("query \"{text}\" returned {count} columns");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        };
        if outcome.rows.len() > 1 {
            let text = "query returned more than one row";
            return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, text));
        }
        let value = outcome.rows.pop().and_then(|row| row.into_iter().next());
        Ok((value.unwrap_or(Datum::Null), ty.unwrap_or(found)))
    }

    pub(super) async fn integer(&mut self, source: &Source) -> SqlResult<Datum> {
        Ok(self.value(source, Some(SqlType::Int4)).await?.0)
    }

    /// Evaluates a condition, treating NULL as false.
    pub(super) async fn holds(&mut self, condition: &Source) -> SqlResult<bool> {
        Ok(self.value(condition, Some(SqlType::Bool)).await?.0 == Datum::Bool(true))
    }

    pub(super) async fn text_of(&mut self, source: &Source) -> SqlResult<Option<String>> {
        Ok(match self.value(source, Some(SqlType::Text)).await?.0 {
            Datum::Text(text) => Some(text.to_string()),
            _ => None,
        })
    }

    /// Sets ROW_COUNT and FOUND.
    pub(super) fn set_row_count(&mut self, count: u64) {
        self.count = count;
        self.state.set_found(count > 0);
    }

    /// Assigns a row to the targets, or NULLs if there is none.
    pub(super) async fn put(
        &mut self,
        targets: &[Target],
        columns: &[OutputColumn],
        mut row: Option<Row>,
    ) -> SqlResult<()> {
        row.iter_mut().for_each(|row| row.truncate(columns.len()));
        if let [Target { variable, path, .. }] = targets
            && path.is_empty()
        {
            let to = self.state.variables.types()[variable.slot];
            if variable.is_record {
                let ty = type_of_columns(columns, to)?;
                self.state.variables.set(variable, ty.row(row.unwrap_or_default()))?;
                self.state.variables.set_type(variable.slot, SqlType::Composite(ty));
                return Ok(());
            }
            let to = self.version_for(to, SqlType::Record).await?;
            if let Some(ty) = row_type(to) {
                // As in PostgreSQL, no constraint applies to the NULLs that stand for no row.
                let value = match row {
                    Some(values) => self.row_for(to, ty, columns, values).await?,
                    None => ty.row(Vec::new()),
                };
                self.state.variables.set(variable, value)?;
                self.state.variables.set_type(variable.slot, to);
                return Ok(());
            }
        }
        if row.is_some() {
            check_assignment(self.cx, targets.len(), columns.len())?;
        }
        let mut values = row.unwrap_or_default().into_iter().zip(columns);
        for target in targets {
            let given = values.next().map(|(value, column)| (value, column.ty));
            let (value, from) = given.unwrap_or((Datum::Null, SqlType::Unknown));
            let value = self.convert(value, from, self.type_within(target)?).await?;
            self.store(target, value).await?;
        }
        Ok(())
    }
}
