//! Reads of and assignments to array elements, slices, row fields, `jsonb` and `hstore` keys.

use sql_catalog::function::{Body, CastContext, Function};
use sql_parse::syntax::{self, Ident, Step, Subscript};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, MAX_ARRAY_DIMENSIONS, SqlType, TypeId, too_many_dimensions};

use super::domain::without_domain;
use super::function_columns::set_types;
use super::level::{Levels, SETS, WINDOWS};
use super::scope::Field;
use super::{Binder, Budget, LocatedExpr, geometric_element};

impl Binder<'_> {
    /// Binds a chain such as `value[index].field`.
    pub(super) fn bind_access(
        &mut self,
        root: &syntax::Expr,
        mut chain: &[Step],
    ) -> SqlResult<Expr> {
        let position = root.position();
        let mut expr = match chain.first() {
            Some(Step::Field(_)) => self.field_operand(root)?,
            _ => self.expr(root)?,
        };
        while let Some(first) = chain.first() {
            match first {
                Step::Field(Ident { name, position: place, .. }) => {
                    self.origin.record_field(*place, &expr, name);
                    expr = self.field_by_name(expr, name).map_err(|error| error.at_if(*place))?;
                    chain = &chain[1..];
                }
                Step::Subscript(_) => {
                    let places = subscripts(chain);
                    chain = &chain[places.len()..];
                    expr = match expr.ty().underlying() {
                        SqlType::Name => self.bind_name_subscript(expr, &places, position)?,
                        SqlType::Jsonb => self.bind_jsonb_access(expr, &places, position)?,
                        ty if geometric_element::element_of(ty).is_some() => {
                            let (places, _) = self.bind_array_indexes(&places)?;
                            self.geometric_element((expr, position), places, None)?
                        }
                        SqlType::Hstore => {
                            let key = self.hstore_key(&places)?;
                            self.operator("->", vec![(expr, position), key], position)?
                        }
                        _ => self.bind_subscript(expr, &places, position)?,
                    };
                }
            }
        }
        Ok(expr)
    }

    /// An element of an array, or a slice of it.
    fn bind_subscript(
        &mut self,
        array: Expr,
        written: &[&Subscript],
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let element = element_of(array.ty(), position)?;
        let (places, is_slice) = self.bind_array_indexes(written)?;
        let array = Box::new(match element.array() {
            // A slice of an `int2vector` or `oidvector` is an ordinary array.
            Some(ty)
                if is_slice && matches!(array.ty(), SqlType::Int2Vector | SqlType::OidVector) =>
            {
                Expr::Cast { input: Box::new(array), ty, explicit: false }
            }
            _ if is_slice && matches!(array.ty().uncollated(), SqlType::Domain(_)) => {
                let ty = without_domain(array.ty())?;
                Expr::Checked { input: Box::new(array), rule: None, ty }
            }
            _ => array,
        });
        Ok(match is_slice {
            true => Expr::Slice(array, places),
            false => Expr::Subscript(array, places, element),
        })
    }

    /// Binds array subscripts and returns whether they form a slice, which has two per dimension.
    fn bind_array_indexes(&mut self, written: &[&Subscript]) -> SqlResult<(Vec<Expr>, bool)> {
        if written.len() > MAX_ARRAY_DIMENSIONS {
            return Err(too_many_dimensions(written.len()));
        }
        let is_slice = written.iter().any(|place| matches!(place, Subscript::Slice { .. }));
        // An omitted bound extends to that end of the array.
        let bound = |place| Expr::Const(Datum::Int4(place), SqlType::Int4);
        let mut places = Vec::with_capacity(written.len() * 2);
        for place in written {
            match place {
                Subscript::Index(index) => {
                    if is_slice {
                        places.push(bound(1));
                    }
                    places.push(self.bind_array_index(index)?);
                }
                Subscript::Slice { lower, upper } => {
                    for (written, open) in [(lower, i32::MIN), (upper, i32::MAX)] {
                        places.push(match written {
                            Some(place) => self.bind_array_index(place)?,
                            None => bound(open),
                        });
                    }
                }
            }
        }
        Ok((places, is_slice))
    }

    /// Binds one array subscript.
    fn bind_array_index(&mut self, index: &syntax::Expr) -> SqlResult<Expr> {
        let (index, place) = self.located(index)?;
        let from = index.ty();
        let index = self.try_coerce(index, SqlType::Int4, CastContext::Assignment, place)?;
        index.ok_or_else(|| {
            let text = format!("array subscript must have type integer, not {}", from.name());
            SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place)
        })
    }

    /// Binds the subscript of an `hstore` as text.
    fn hstore_key(&mut self, written: &[&Subscript]) -> SqlResult<LocatedExpr> {
        let [Subscript::Index(index)] = written else {
            let text = "hstore allows only one subscript";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        };
        let (key, place) = self.located(index)?;
        Ok((self.explicit_cast(key, SqlType::Text, place, place)?, place))
    }

    /// Binds `jsonb['key'][0]` as a path extraction.
    fn bind_jsonb_access(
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
        let mut path = Vec::with_capacity(written.len());
        let mut begins_with_place = false;
        for subscript in written {
            let index = match subscript {
                Subscript::Index(index) => index,
                Subscript::Slice { lower, upper } => {
                    let bound = upper.as_ref().or(lower.as_ref());
                    let position = bound.and_then(|bound| bound.position());
                    let text = "jsonb subscript does not support slices";
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position));
                }
            };
            let (index, place) = self.located(index)?;
            let ty = index.ty();
            let is_place = self.resolver.can_coerce(ty, SqlType::Int4, CastContext::Implicit);
            if !is_place && !self.resolver.can_coerce(ty, SqlType::Text, CastContext::Implicit) {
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

    /// A field of a row by its name.
    fn field_by_name(&mut self, row: Expr, name: &str) -> SqlResult<Expr> {
        let missing = |what: String| {
            let text = format!("could not identify column \"{name}\" in {what}");
            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
        };
        let Some(fields) =
            record_fields(&self.levels, &row).or_else(|| row_fields(&self.levels, &row))
        else {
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
            && self.resolver.is_computed(ty.oid(), name)?
        {
            return self.computed(row, name, None);
        }
        match at {
            Some(at) => field_at(&mut self.budget, &row, at, fields[at].1),
            None => Err(match row.ty() {
                SqlType::Composite(ty) => {
                    let text = format!(
                        "column \"{name}\" not found in data type {}",
                        ty.get().identity.name
                    );
                    SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                }
                _ => missing("record data type".into()),
            }),
        }
    }

    /// Builds the new value of a column after assignment to the part that `chain` selects.
    pub(super) fn assign_to_path(
        &mut self,
        column: (&str, SqlType),
        before: Expr,
        chain: &[Step],
        value: LocatedExpr,
    ) -> SqlResult<Expr> {
        let (name, ty) = column;
        let position = value.1;
        // After several assignments to parts of a domain's value, only the last result is checked.
        let before = match before {
            Expr::Checked { input, ty: SqlType::Domain(_), .. } => *input,
            before => before,
        };
        match chain.first() {
            None => self.assign(value.0, name, ty, position),
            Some(Step::Field(field)) => {
                let (field, place) = (field.name.as_str(), field.position);
                let SqlType::Composite(composite) = ty.underlying() else {
                    let text = format!(
                        "cannot assign to field \"{field}\" of column \"{name}\" because its type {} is not a composite type",
                        ty.name()
                    );
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place));
                };
                let composite = composite.get();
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
                    parts.push(field_at(&mut self.budget, &before, at, known.ty)?);
                }
                let inner = std::mem::replace(&mut parts[found], Expr::Const(Datum::Null, ty));
                parts[found] =
                    self.assign_to_path((field, fields[found].ty), inner, &chain[1..], value)?;
                let row = Expr::Row(parts, None);
                self.assign(row, name, ty, position)
            }

            Some(Step::Subscript(_)) => {
                let written = subscripts(chain);
                let rest = &chain[written.len()..];
                if ty.underlying() == SqlType::Hstore && rest.is_empty() {
                    let key = self.hstore_key(&written)?;
                    let value = (self.assign(value.0, name, SqlType::Text, position)?, position);
                    let setters = self.resolver.functions.extension_functions("hstore_set_element");
                    let given = vec![(before, position), key, value].into();
                    let (function, args, own) =
                        self.function_of(setters, name, given, false, position)?;
                    return self.assign(Expr::Call { function, args, ty: own }, name, ty, position);
                }
                if let (Some(element), []) = (geometric_element::element_of(ty), rest) {
                    let (places, _) = self.bind_array_indexes(&written)?;
                    let value = Some((self.assign(value.0, name, element, position)?, position));
                    let before =
                        (self.explicit_cast(before, ty.underlying(), None, None)?, position);
                    let changed = self.geometric_element(before, places, value)?;
                    return self.assign(changed, name, ty, position);
                }
                if ty.underlying() == SqlType::Jsonb && rest.is_empty() {
                    let changed = self.store_in_jsonb((name, before), &written, value)?;
                    return self.assign(changed, name, ty, position);
                }
                let element = element_of(ty.underlying(), position)?;
                let (places, is_slice) = self.bind_array_indexes(&written)?;
                let of_part = if is_slice { ty.underlying() } else { element };
                let value = match rest {
                    [] => {
                        let from = value.0.ty();
                        let context = CastContext::Assignment;
                        let value = self.try_coerce(value.0, of_part, context, position)?;
                        value.ok_or_else(|| wrong_part(name, of_part, from, position))?
                    }
                    rest => {
                        let inner = Box::new(self.budget.copy(&before)?);
                        let inner = Expr::Subscript(inner, places.clone(), element);
                        self.assign_to_path((name, of_part), inner, rest, value)?
                    }
                };
                // The result has the array's type, and as a domain it would count as checked.
                let before = match before.ty().uncollated() {
                    SqlType::Domain(_) => {
                        self.explicit_cast(before, ty.underlying(), None, None)?
                    }
                    _ => before,
                };
                let array = Box::new(before);
                let value = Box::new(value);
                let changed = Expr::Changed { array, places, is_slice, value };
                self.assign(changed, name, ty, position)
            }
        }
    }

    /// Selects one character of a `name`, or NULL past its end. As in PostgreSQL, the subscript is
    /// zero-based.
    fn bind_name_subscript(
        &mut self,
        name: Expr,
        written: &[&Subscript],
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let [Subscript::Index(index)] = written else {
            return Err(SqlError::unsupported("slicing a value of type name").at_if(position));
        };
        let at = |expr| (expr, position);
        let one = || (Expr::Const(Datum::Int4(1), SqlType::Int4), position);
        let place = self.bind_array_index(index)?;
        let from = self.operator("+", vec![at(place), one()], position)?;
        let text = self.explicit_cast(name, SqlType::Text, position, position)?;
        let letter = self.invoke("substr", vec![at(text), at(from), one()], position)?;
        let nothing = Expr::Const(Datum::text(""), SqlType::Text);
        let is_none = self.operator("=", vec![at(letter.clone()), at(nothing)], position)?;
        let letter = self.explicit_cast(letter, SqlType::InternalChar, position, position)?;
        let null = Expr::Const(Datum::Null, SqlType::InternalChar);
        Ok(Expr::Case {
            branches: vec![(is_none, null)],
            otherwise: Some(Box::new(letter)),
            ty: SqlType::InternalChar,
        })
    }
}

/// The fields of a row, as far as they are known while binding.
pub(super) fn row_fields(levels: &Levels, row: &Expr) -> Option<Vec<Field>> {
    let named = |(at, part): (usize, &Expr), names: &Option<sql_values::types::Names>| {
        let known = names.as_ref().and_then(|names| names.get(at));
        (known.map_or_else(|| format!("f{}", at + 1), |name| name.to_string()), part.ty())
    };
    match row {
        Expr::Row(parts, names) => {
            Some(parts.iter().enumerate().map(|part| named(part, names)).collect())
        }
        // A whole-row reference on the nullable side of an outer join.
        Expr::Case { otherwise: Some(row), ty: SqlType::Record, .. } => row_fields(levels, row),
        Expr::Slot(slot, SqlType::Record) if (SETS..WINDOWS).contains(slot) => {
            let set = levels.last()?.sets.get(slot - SETS)?;
            let names = match set.function.body {
                Body::Set(_, names) => names,
                _ => return fields_of(&set.function),
            };
            let types = set_types(&set.function, names.len(), &set.args);
            Some(names.iter().map(|name| (*name).to_owned()).zip(types).collect())
        }
        Expr::Call { function, ty: SqlType::Record, .. } => fields_of(function),
        _ => match row.ty().underlying() {
            SqlType::Composite(ty) => {
                let field = |field: &sql_values::types::Field| (field.name.to_string(), field.ty);
                Some(ty.get().fields.iter().map(field).collect())
            }
            _ => None,
        },
    }
}

/// Returns a `record`'s fields, including one from a subquery in FROM. Such a value is not
/// compared like a row constructor.
pub(super) fn record_fields(levels: &Levels, row: &Expr) -> Option<Vec<Field>> {
    let of_column = |outward: usize, slot: usize| {
        let entries = &levels.iter().rev().nth(outward)?.scope.entries;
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
        _ => row_fields(levels, row),
    }
}

/// Selects a field by position.
pub(super) fn field_at(budget: &mut Budget, row: &Expr, at: usize, ty: SqlType) -> SqlResult<Expr> {
    match row {
        Expr::Row(parts, _) => match parts.get(at) {
            Some(part) => budget.copy(part),
            None => Err(SqlError::internal("row field index out of range")),
        },
        // If the row is absent, all its fields are already NULL.
        Expr::Case { otherwise: Some(inner), ty: SqlType::Record, .. }
            if matches!(**inner, Expr::Row(..)) =>
        {
            field_at(budget, inner, at, ty)
        }
        // The cast only names the row's type, and must not make the other fields' calls happen.
        Expr::Cast { input, ty: SqlType::Composite(_), .. }
        | Expr::Checked { input, ty: SqlType::Composite(_), rule: None }
            if is_volatile_row(input, at, ty) =>
        {
            field_at(budget, input, at, ty)
        }
        row => Ok(Expr::Field(Box::new(budget.copy(row)?), at, ty)),
    }
}

/// Returns whether this is a volatile row constructor whose field `at` has the type `ty`.
fn is_volatile_row(mut row: &Expr, at: usize, ty: SqlType) -> bool {
    while let Expr::Cast { input, ty: SqlType::Composite(_), .. }
    | Expr::Checked { input, ty: SqlType::Composite(_), rule: None } = row
    {
        row = input;
    }
    matches!(row, Expr::Row(parts, _) if parts.get(at).is_some_and(|part| part.ty() == ty))
        && row.is_volatile()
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
    let Body::UserFunction(ref written) = function.body else { return None };
    let fields = written.columns.iter().cloned().zip(function.columns.iter().copied());
    // A single OUT parameter is not a field.
    Some(fields.collect()).filter(|fields: &Vec<Field>| !fields.is_empty())
}

/// The subscripts that a chain begins with.
fn subscripts(chain: &[Step]) -> Vec<&Subscript> {
    let subscripts = chain.iter().map_while(|access| match access {
        Step::Subscript(subscript) => Some(subscript),
        Step::Field(_) => None,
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
