//! Reads of and assignments to array elements, slices, row fields and `jsonb` subscripts.

use sql_catalog::function::{Body, CastContext, Function};
use sql_parse::name;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{ARRAY_DIMENSIONS_MAX, Datum, SqlType, TypeId, too_many_dimensions};
use sqlparser::ast::{self, AccessExpr, Subscript};

use super::Binder;
use super::compare::LocatedExpr;
use super::level::{SETS, WINDOWS};
use super::scope::Field;

impl Binder<'_> {
    /// Binds a chain such as `value[index].field`.
    pub(crate) fn access(&mut self, root: &ast::Expr, chain: &[AccessExpr]) -> SqlResult<Expr> {
        let position = self.pos(root);
        // `schema.table.column[index]`: the dots before the first subscript are a column's name.
        let mut idents = match root {
            ast::Expr::Identifier(ident) => vec![ident.clone()],
            _ => Vec::new(),
        };
        let mut chain = chain;
        while let ([AccessExpr::Dot(ast::Expr::Identifier(field)), rest @ ..], false) =
            (chain, idents.is_empty())
        {
            idents.push(field.clone());
            chain = rest;
        }
        let mut expr = match chain.first() {
            _ if idents.len() > 1 => self.compound(&idents)?,
            Some(AccessExpr::Dot(_)) => self.row_operand(root)?,
            _ => self.expr(root)?,
        };
        while let Some(first) = chain.first() {
            match first {
                AccessExpr::Dot(ast::Expr::Identifier(name)) => {
                    let (name, place) = (name::fold(name), self.source_map.of_ident(name));
                    self.record_field(place, &expr, &name);
                    expr = self.field(expr, &name).map_err(|error| error.at_if(place))?;
                    chain = &chain[1..];
                }
                AccessExpr::Dot(_) => {
                    return Err(SqlError::unsupported("this field of a value").at_if(position));
                }
                AccessExpr::Subscript(_) => {
                    let places = subscripts(chain);
                    chain = &chain[places.len()..];
                    expr = match expr.ty() {
                        SqlType::Name => self.letter(expr, &places, position)?,
                        SqlType::Jsonb => self.jsonb_access(expr, &places, position)?,
                        _ => self.subscript(expr, &places, position)?,
                    };
                }
            }
        }
        Ok(expr)
    }

    /// An element of an array, or a slice of it.
    fn subscript(
        &mut self,
        array: Expr,
        written: &[&Subscript],
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let element = element_of(array.ty(), position)?;
        let (places, is_slice) = self.array_places(written)?;
        let array = Box::new(array);
        Ok(match is_slice {
            true => Expr::Slice(array, places),
            false => Expr::Subscript(array, places, element),
        })
    }

    /// Binds array subscripts and returns whether they form a slice, which has two per dimension.
    fn array_places(&mut self, written: &[&Subscript]) -> SqlResult<(Vec<Expr>, bool)> {
        if written.len() > ARRAY_DIMENSIONS_MAX {
            return Err(too_many_dimensions(written.len()));
        }
        let is_slice = written.iter().any(|place| matches!(place, Subscript::Slice { .. }));
        // An omitted bound extends to that end of the array.
        let bound = |place| Expr::Const(Datum::Int4(place), SqlType::Int4);
        let mut places = Vec::with_capacity(written.len() * 2);
        for place in written {
            match place {
                Subscript::Index { index } => {
                    if is_slice {
                        places.push(bound(1));
                    }
                    places.push(self.array_place(index)?);
                }
                Subscript::Slice { lower_bound, upper_bound, .. } => {
                    for (written, open) in [(lower_bound, i32::MIN), (upper_bound, i32::MAX)] {
                        places.push(match written {
                            Some(place) => self.array_place(place)?,
                            None => bound(open),
                        });
                    }
                }
            }
        }
        Ok((places, is_slice))
    }

    /// Binds one array subscript.
    pub(crate) fn array_place(&mut self, index: &ast::Expr) -> SqlResult<Expr> {
        let (index, place) = self.placed(index)?;
        let from = index.ty();
        let index = self.try_coerce(index, SqlType::Int4, CastContext::Assignment, place)?;
        index.ok_or_else(|| {
            let text = format!("array subscript must have type integer, not {}", from.name());
            SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place)
        })
    }

    /// Binds `jsonb['key'][0]` as a path extraction.
    fn jsonb_access(
        &mut self,
        root: Expr,
        written: &[&Subscript],
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let mut args = vec![(root, position)];
        args.extend(self.jsonb_path(written)?.0);
        self.invoke("jsonb_extract_path", args, position)
    }

    /// Binds `jsonb` subscripts as text, and returns whether the first is an array index.
    fn jsonb_path(&mut self, written: &[&Subscript]) -> SqlResult<(Vec<LocatedExpr>, bool)> {
        let (mut path, mut begins_with_place) = (Vec::with_capacity(written.len()), false);
        for subscript in written {
            let index = match subscript {
                Subscript::Index { index } => index,
                Subscript::Slice { lower_bound, upper_bound, .. } => {
                    let bound = upper_bound.as_ref().or(lower_bound.as_ref());
                    let position = bound.and_then(|bound| self.pos(bound));
                    let text = "jsonb subscript does not support slices";
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position));
                }
            };
            let (index, place) = self.placed(index)?;
            let ty = index.ty();
            let is_place = self.can_coerce(ty, SqlType::Int4, CastContext::Implicit);
            if !is_place && !self.can_coerce(ty, SqlType::Text, CastContext::Implicit) {
                let text = format!("subscript type {} is not supported", ty.name());
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text)
                    .hint("jsonb subscript must be coercible to either integer or text.")
                    .at_if(place));
            }
            begins_with_place |= path.is_empty() && is_place && ty != SqlType::Unknown;
            path.push((self.explicit_cast(index, SqlType::Text, place, place)?, place));
        }
        Ok((path, begins_with_place))
    }

    /// Builds the `jsonb` that results from a subscripted assignment.
    fn store_in_jsonb(
        &mut self,
        (name, before): (&str, Expr),
        written: &[&Subscript],
        value: LocatedExpr,
    ) -> SqlResult<Expr> {
        let position = value.1;
        let (path, begins_with_place) = self.jsonb_path(written)?;
        let path = path.into_iter().map(|(part, _)| part).collect();
        let path = Expr::Array(path, TypeId::Text.array());
        let from = value.0.ty();
        let value = self.try_coerce(value.0, SqlType::Jsonb, CastContext::Assignment, position)?;
        let value = value.ok_or_else(|| wrong_part(name, SqlType::Jsonb, from, position))?;
        let is_place = Expr::Const(Datum::Bool(begins_with_place), SqlType::Bool);
        let args = [before, path, value, is_place].into_iter().map(|arg| (arg, position));
        self.invoke("jsonb_set_element", args.collect(), position)
    }

    /// The fields of a row, as far as they are known while binding.
    pub(crate) fn fields(&self, row: &Expr) -> Option<Vec<Field>> {
        let named = |(at, part): (usize, &Expr), names: &Option<sql_values::types::Names>| {
            let known = names.as_ref().and_then(|names| names.get(at));
            (known.map_or_else(|| format!("f{}", at + 1), |name| name.to_string()), part.ty())
        };
        match row {
            Expr::Row(parts, names) => {
                Some(parts.iter().enumerate().map(|part| named(part, names)).collect())
            }
            // A whole-row reference on the nullable side of an outer join.
            Expr::Case { otherwise: Some(row), ty: SqlType::Record, .. } => self.fields(row),
            Expr::Slot(slot, SqlType::Record) if (SETS..WINDOWS).contains(slot) => {
                let set = self.levels.last()?.sets.get(slot - SETS)?;
                let names = match set.function.body {
                    Body::Set(_, names) => names,
                    _ => return fields_of(set.function),
                };
                let types = super::call::set_types(set.function, names.len(), &set.args);
                Some(names.iter().map(|name| (*name).to_owned()).zip(types).collect())
            }
            Expr::Call { function, ty: SqlType::Record, .. } => fields_of(function),
            _ => match row.ty().underlying() {
                SqlType::Composite(ty) => {
                    let field =
                        |field: &sql_values::types::Field| (field.name.to_string(), field.ty);
                    Some(ty.fields.iter().map(field).collect())
                }
                _ => None,
            },
        }
    }

    /// Returns a `record`'s fields, including one from a subquery in FROM. Such a value is not
    /// compared like a row constructor.
    pub(crate) fn record_fields(&self, row: &Expr) -> Option<Vec<Field>> {
        let of_column = |outward: usize, slot: usize| {
            let entries = &self.levels.iter().rev().nth(outward)?.scope.entries;
            let column = Expr::Slot(slot, SqlType::Record);
            let mut fields = entries.iter().find(|entry| entry.expr == column)?.fields.clone()?;
            let literals = fields.iter_mut().filter(|(_, ty)| *ty == SqlType::Unknown);
            literals.for_each(|(_, ty)| *ty = SqlType::Text);
            Some(fields)
        };
        match *row {
            _ if row.ty() != SqlType::Record => None,
            Expr::Slot(slot, _) if slot < SETS => of_column(0, slot),
            Expr::Outer { level, slot, .. } => of_column(level + 1, slot),
            _ => self.fields(row),
        }
    }

    /// Selects a field by position.
    pub(crate) fn field_at(&mut self, row: &Expr, at: usize, ty: SqlType) -> SqlResult<Expr> {
        match row {
            Expr::Row(parts, _) => match parts.get(at) {
                Some(part) => self.copy(part),
                None => Err(SqlError::internal("row field index out of range")),
            },
            // If the row is absent, all its fields are already NULL.
            Expr::Case { otherwise: Some(inner), ty: SqlType::Record, .. }
                if matches!(**inner, Expr::Row(..)) =>
            {
                self.field_at(inner, at, ty)
            }
            row => Ok(Expr::Field(Box::new(self.copy(row)?), at, ty)),
        }
    }

    /// A field of a row by its name.
    fn field(&mut self, row: Expr, name: &str) -> SqlResult<Expr> {
        let missing = |what: String| {
            let text = format!("could not identify column \"{name}\" in {what}");
            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
        };
        let Some(fields) = self.record_fields(&row).or_else(|| self.fields(&row)) else {
            return Err(match row.ty() {
                SqlType::Record => missing("record data type".into()),
                ty => {
                    let text = format!(
                        "column notation .{name} applied to type {}, which is not a composite type",
                        ty.name()
                    );
                    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
                }
            });
        };
        let at = fields.iter().position(|(known, _)| known == name);
        if let (None, SqlType::Composite(ty)) = (at, row.ty())
            && self.is_computed(ty.identity.oid, name)?
        {
            return self.computed(row, name, None);
        }
        match at {
            Some(at) => self.field_at(&row, at, fields[at].1),
            None => Err(match row.ty() {
                SqlType::Composite(ty) => {
                    let text =
                        format!("column \"{name}\" not found in data type {}", ty.identity.name);
                    SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                }
                _ => missing("record data type".into()),
            }),
        }
    }

    /// Builds the new value of a column after assignment to the part that `chain` selects.
    pub(crate) fn store(
        &mut self,
        column: (&str, SqlType),
        before: Expr,
        chain: &[AccessExpr],
        value: LocatedExpr,
    ) -> SqlResult<Expr> {
        let (name, ty) = column;
        let position = value.1;
        match chain.first() {
            None => self.assign(value.0, name, ty, position),
            Some(AccessExpr::Dot(ast::Expr::Identifier(field))) => {
                let (field, place) = (name::fold(field), self.source_map.of_ident(field));
                let SqlType::Composite(composite) = ty.underlying() else {
                    let text = format!(
                        "cannot assign to field \"{field}\" of column \"{name}\" because its type {} is not a composite type",
                        ty.name()
                    );
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place));
                };
                let fields = &composite.fields;
                let found = fields.iter().position(|known| *known.name == *field).ok_or_else(|| {
                    let text = format!(
                        "cannot assign to field \"{field}\" of column \"{name}\" because there is no such column in data type {}",
                        composite.identity.name
                    );
                    SqlError::new(SqlState::UNDEFINED_COLUMN, text).at_if(place)
                })?;
                let mut parts = Vec::with_capacity(fields.len());
                for (at, known) in fields.iter().enumerate() {
                    parts.push(self.field_at(&before, at, known.ty)?);
                }
                let inner = std::mem::replace(&mut parts[found], Expr::Const(Datum::Null, ty));
                parts[found] = self.store((&field, fields[found].ty), inner, &chain[1..], value)?;
                let row = Expr::Row(parts, None);
                self.assign(row, name, ty, position)
            }
            Some(AccessExpr::Dot(_)) => Err(SqlError::unsupported("this part of a column")),
            Some(AccessExpr::Subscript(_)) => {
                let written = subscripts(chain);
                let rest = &chain[written.len()..];
                if ty.underlying() == SqlType::Jsonb && rest.is_empty() {
                    let changed = self.store_in_jsonb((name, before), &written, value)?;
                    return self.assign(changed, name, ty, position);
                }
                let element = element_of(ty.underlying(), position)?;
                let (places, is_slice) = self.array_places(&written)?;
                let of_part = if is_slice { ty.underlying() } else { element };
                let value = match rest {
                    [] => {
                        let from = value.0.ty();
                        let context = CastContext::Assignment;
                        let value = self.try_coerce(value.0, of_part, context, position)?;
                        value.ok_or_else(|| wrong_part(name, of_part, from, position))?
                    }
                    rest => {
                        let inner = Box::new(self.copy(&before)?);
                        let inner = Expr::Subscript(inner, places.clone(), element);
                        self.store((name, of_part), inner, rest, value)?
                    }
                };
                let (array, value) = (Box::new(before), Box::new(value));
                let changed = Expr::Changed { array, places, is_slice, value };
                self.assign(changed, name, ty, position)
            }
        }
    }
}

/// Returns error 42804 for a type mismatch in a subscripted assignment.
fn wrong_part(name: &str, wanted: SqlType, from: SqlType, position: Option<u32>) -> SqlError {
    let text = format!(
        "subscripted assignment to \"{name}\" requires type {} but expression is of type {}",
        wanted.base().name(),
        from.base().name()
    );
    SqlError::new(SqlState::DATATYPE_MISMATCH, text)
        .hint("You will need to rewrite or cast the expression.")
        .at_if(position)
}

/// Returns a user-defined function's declared result fields, if any.
fn fields_of(function: &Function) -> Option<Vec<Field>> {
    let Body::UserFunction(written) = function.body else { return None };
    let fields = written.columns.iter().cloned().zip(function.columns.iter().copied());
    // A single OUT parameter is not a field.
    Some(fields.collect()).filter(|fields: &Vec<Field>| !fields.is_empty())
}

/// The subscripts that a chain begins with.
fn subscripts(chain: &[AccessExpr]) -> Vec<&Subscript> {
    let subscripts = chain.iter().map_while(|access| match access {
        AccessExpr::Subscript(subscript) => Some(subscript),
        AccessExpr::Dot(_) => None,
    });
    subscripts.collect()
}

/// Returns the element type, or an error if `ty` cannot be subscripted.
fn element_of(ty: SqlType, position: Option<u32>) -> SqlResult<SqlType> {
    ty.element().ok_or_else(|| {
        let name = ty.name();
        let text = format!("cannot subscript type {name} because it does not support subscripting");
        SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position)
    })
}
