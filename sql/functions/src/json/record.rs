//! Converts JSON objects to rows. The columns come from a column definition list or a composite
//! type. The binder passes them as trailing arguments: arrays of names and type numbers, or the
//! composite type's number.

use std::sync::Arc;

use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::json::{Json, Node};
use sql_values::types::{Array, CompositeType, Datum, Handle, Loaded, Record};

use super::text::{Shape, parts, shape};
use super::*;

/// A part of a `json` or of a `jsonb`.
#[derive(Clone, Copy)]
enum Source<'a> {
    Text(&'a str),
    Value(Json<'a>),
}

impl<'a> Source<'a> {
    fn of(args: &'a [Datum]) -> SqlResult<Source<'a>> {
        match args.first() {
            Some(Datum::Packed(TypeId::Json, _)) => json_text(args, 0).map(Source::Text),
            _ => jsonb(args, 0).map(Source::Value),
        }
    }

    fn shape(self) -> Shape {
        match self {
            Source::Text(text) => shape(text),
            Source::Value(json) => match json.node() {
                Node::Array(_) => Shape::Array,
                Node::Object(_) => Shape::Object,
                _ => Shape::Scalar,
            },
        }
    }

    fn elements(self, mut show: impl FnMut(Source<'a>) -> SqlResult<()>) -> SqlResult<()> {
        match self {
            Source::Text(text) => parts(text, |part| show(Source::Text(part.value))).map(drop),
            Source::Value(json) => match json.node() {
                Node::Array(mut elements) => elements.try_for_each(|e| show(Source::Value(e))),
                _ => Ok(()),
            },
        }
    }

    /// Returns the value for each of `names`.
    fn fields(self, names: &[Datum]) -> SqlResult<Vec<Option<Source<'a>>>> {
        let mut found = vec![None; names.len()];
        let name = |name: &Datum, key: &str| matches!(name, Datum::Text(name) if **name == *key);
        match self {
            Source::Text(text) => {
                parts(text, |part| {
                    let key = part.key.as_deref().unwrap_or_default();
                    for at in (0..names.len()).filter(|at| name(&names[*at], key)) {
                        found[at] = Some(Source::Text(part.value));
                    }
                    Ok(())
                })?;
            }
            Source::Value(json) => {
                for (field, name) in found.iter_mut().zip(names) {
                    if let Datum::Text(name) = name {
                        *field = json.get(name).map(Source::Value);
                    }
                }
            }
        }
        Ok(found)
    }

    fn is_string(self) -> bool {
        match self {
            Source::Text(text) => text.trim_start().starts_with('"'),
            Source::Value(json) => json.as_str().is_some(),
        }
    }

    /// Returns the value as text, with strings unquoted, or `None` for `null`.
    fn plain(self) -> SqlResult<Option<String>> {
        match self {
            Source::Value(json) => Ok(json.to_plain()),
            Source::Text(text) if shape(text) != Shape::Scalar => Ok(Some(text.to_owned())),
            Source::Text(text) => {
                let mut found = None;
                parts(text, |part| {
                    found = part.plain().map(str::to_owned);
                    Ok(())
                })?;
                Ok(found)
            }
        }
    }

    fn bytes(self) -> usize {
        match self {
            Source::Text(text) => text.len(),
            Source::Value(json) => json.shown_bytes(),
        }
    }
}

/// Converts a JSON value to `ty`. `key` is used in errors, and `before` supplies missing record
/// fields.
fn value_of(
    ctx: &EvalContext<'_>,
    source: Source<'_>,
    (ty, before): (SqlType, &Datum),
    key: &str,
) -> SqlResult<Datum> {
    let ty = ty.underlying();
    ctx.spend(1)?;
    ctx.reserve(source.bytes())?;
    let Some(text) = source.plain()? else { return Ok(Datum::Null) };
    match (ty, ty.element(), source) {
        (SqlType::Json, _, Source::Text(text)) => return Ok(Datum::json(text.trim())),
        (SqlType::Json, _, Source::Value(json)) => {
            let mut text = String::new();
            json.write(&mut text);
            return Ok(Datum::json(&text));
        }
        (SqlType::Jsonb, _, Source::Text(text)) => return crate::input(ctx, ty, text),
        (SqlType::Jsonb, _, Source::Value(json)) => return part(ctx, json),
        (_, Some(element), _) if source.shape() == Shape::Array => {
            let path = Vec::new();
            let mut elements = Elements { ctx, element, key, dimensions: None, path };
            return elements.read(source).map(Datum::Array);
        }
        (SqlType::Composite(ty), ..) if source.shape() == Shape::Object => {
            let fields = Fields::of(ty);
            return grow_stack(|| fields.read(ctx, source, filled(Some(before))))
                .map(|values| fields.row(values));
        }
        (SqlType::Composite(_), ..) if !source.is_string() => {
            let what = if source.shape() == Shape::Array { "an array" } else { "a scalar" };
            return Err(invalid(format!("cannot call populate_composite on {what}")));
        }
        (_, Some(element), _) if !source.is_string() => {
            let path = Vec::new();
            return Err(Elements { ctx, element, key, dimensions: None, path }.no_array());
        }
        _ => {}
    }
    crate::input(ctx, ty, &text)
}

/// Converts an array or object to an SQL array or row.
pub(super) fn structure_of(ctx: &EvalContext<'_>, json: Json<'_>, ty: SqlType) -> SqlResult<Datum> {
    value_of(ctx, Source::Value(json), (ty, &Datum::Null), "")
}

/// State for reading an array. The first non-array element fixes the number of dimensions. Anything
/// at that depth is an element, even an array.
struct Elements<'c> {
    ctx: &'c EvalContext<'c>,
    element: SqlType,
    /// Where the array was found, for errors.
    key: &'c str,
    /// How many dimensions there are, once that is known.
    dimensions: Option<usize>,
    /// Zero-based index at each open nesting level.
    path: Vec<usize>,
}

impl Elements<'_> {
    fn read(&mut self, source: Source<'_>) -> SqlResult<Array> {
        let malformed = || {
            SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, "malformed JSON array")
                .detail("Multidimensional arrays must have sub-arrays with matching dimensions.")
        };
        let depth = self.path.len() + 1;
        let mut values = Vec::new();
        self.path.push(0);
        source.elements(|source| {
            self.ctx.reserve_piece(2 * size_of::<Datum>())?;
            let is_array = source.shape() == Shape::Array;
            if !is_array {
                self.dimensions.get_or_insert(depth);
            }
            values.push(match self.dimensions {
                Some(dimensions) if dimensions == depth => grow_stack(|| {
                    value_of(self.ctx, source, (self.element, &Datum::Null), self.key)
                })?,
                _ if is_array => Datum::Array(grow_stack(|| self.read(source))?),
                _ => return Err(self.no_array()),
            });
            if let Some(place) = self.path.last_mut() {
                *place += 1;
            }
            Ok(())
        })?;
        self.path.pop();
        match self.dimensions {
            Some(dimensions) if dimensions > depth => {
                Array::nested(&values).map_err(|_| malformed())
            }
            Some(_) => Ok(values.into()),
            // Nothing but empty arrays.
            None => Ok(Array::from([])),
        }
    }

    /// Returns the 22P02 error for a value that should be an array.
    fn no_array(&self) -> SqlError {
        let place: String = self.path.iter().map(|place| format!("[{place}]")).collect();
        let place = match place.as_str() {
            "" => format!("See the value of key \"{}\".", self.key),
            place => format!("See the array element {place} of key \"{}\".", self.key),
        };
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, "expected JSON array").hint(place)
    }
}

/// The columns of the result rows.
struct Fields {
    names: Vec<Datum>,
    types: Vec<SqlType>,
    /// The composite type, unless the record is anonymous.
    of: Option<Loaded<CompositeType>>,
}

impl Fields {
    fn of(ty: Handle<CompositeType>) -> Fields {
        let ty = ty.get();
        let names = ty.fields.iter().map(|field| Datum::text(&*field.name)).collect();
        let types = ty.fields.iter().map(|field| field.ty).collect();
        Fields { names, types, of: Some(ty) }
    }

    /// Reads the result columns from the trailing arguments: a type, or names and types.
    fn of_result(args: &[Datum], name: &str) -> SqlResult<Fields> {
        if let [.., Datum::Array(names), Datum::Array(types)] = args {
            if names.is_empty() {
                let text = format!("could not determine row type for result of {name}");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).hint(
                    "Provide a non-null record argument, or call the function in the FROM clause using a column definition list.",
                ));
            }
            return Ok(Fields { names: names.to_vec(), types: numbered(types), of: None });
        }
        let number = args.last().and_then(Datum::as_i64).and_then(SqlType::numbered);
        match number.map(SqlType::underlying) {
            Some(SqlType::Composite(ty)) => Ok(Fields::of(ty)),
            _ => Err(no_row(name)),
        }
    }

    /// Converts an object to a row, taking missing fields from `before`.
    fn read(
        &self,
        ctx: &EvalContext<'_>,
        source: Source<'_>,
        before: &[Datum],
    ) -> SqlResult<Vec<Datum>> {
        let mut values = before.to_vec();
        values.resize(self.types.len(), Datum::Null);
        for (at, found) in source.fields(&self.names)?.into_iter().enumerate() {
            if let (Some(found), Datum::Text(name)) = (found, &self.names[at]) {
                values[at] = value_of(ctx, found, (self.types[at], &values[at]), name)?;
            }
        }
        Ok(values)
    }

    fn row(&self, values: Vec<Datum>) -> Datum {
        match &self.of {
            Some(ty) => ty.row(values),
            None => Datum::Record(Arc::new(Record::named(values, None))),
        }
    }
}

fn no_row(name: &str) -> SqlError {
    let text = format!("first argument of {name} must be a row type");
    SqlError::new(SqlState::DATATYPE_MISMATCH, text)
}

/// Decodes type numbers.
fn numbered(types: &[Datum]) -> Vec<SqlType> {
    let ty = |number: &Datum| number.as_i64().and_then(SqlType::numbered);
    types.iter().map(|number| ty(number).unwrap_or(SqlType::Text)).collect()
}

/// Returns the fields of the base record.
fn filled(base: Option<&Datum>) -> &[Datum] {
    match base {
        Some(Datum::Record(fields)) => fields,
        _ => &[],
    }
}

fn populate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(source) = args.get(1).filter(|json| !json.is_null()) else {
        // The base must be a row type even for NULL input. Only the `json` variant has a third
        // argument.
        if !matches!(args, [.., Datum::Array(_), Datum::Array(_)]) {
            let is_text = matches!(args.get(2), Some(Datum::Bool(_)));
            Fields::of_result(
                args,
                if is_text { "json_populate_record" } else { "jsonb_populate_record" },
            )?;
        }
        return Ok(args.first().cloned().unwrap_or(Datum::Null));
    };
    let source = Source::of(std::slice::from_ref(source))?;
    let name = match source {
        Source::Text(_) => "json_populate_record",
        Source::Value(_) => "jsonb_populate_record",
    };
    let fields = Fields::of_result(args, name)?;
    match source.shape() {
        Shape::Object => Ok(fields.row(fields.read(ctx, source, filled(args.first()))?)),
        Shape::Array => Err(invalid("cannot call populate_composite on an array")),
        Shape::Scalar => Err(invalid("cannot call populate_composite on a scalar")),
    }
}

fn populate_all(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let Some(source) = args.get(1).filter(|json| !json.is_null()) else {
        return Ok(Box::new(std::iter::empty()));
    };
    let source = Source::of(std::slice::from_ref(source))?;
    let name = match source {
        Source::Text(_) => "json_populate_recordset",
        Source::Value(_) => "jsonb_populate_recordset",
    };
    let fields = Fields::of_result(args, name)?;
    match (source.shape(), source) {
        (Shape::Array, _) => {}
        (Shape::Object, Source::Text(_)) => {
            return Err(invalid(format!("cannot call {name} on an object")));
        }
        (Shape::Scalar, Source::Text(_)) => {
            return Err(invalid(format!("cannot call {name} on a scalar")));
        }
        _ => return Err(invalid(format!("cannot call {name} on a non-array"))),
    }
    let mut rows = Vec::new();
    source.elements(|source| {
        if source.shape() != Shape::Object {
            return Err(invalid(format!("argument of {name} must be an array of objects")));
        }
        ctx.reserve_piece(size_of::<Datum>() * (2 + fields.types.len()))?;
        rows.push(fields.read(ctx, source, filled(args.first()))?);
        Ok(())
    })?;
    Ok(Box::new(rows.into_iter().map(Ok)))
}

/// Returns the call's column definition list.
fn columns(args: &[Datum]) -> SqlResult<(&[Datum], Vec<SqlType>)> {
    if args.len() < 3 {
        let text = "could not determine row type for result of a function that gives records";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
            .hint("Call the function in the FROM clause using a column definition list."));
    }
    Ok((array(args, 1)?, numbered(array(args, 2)?)))
}

fn row(
    ctx: &EvalContext<'_>,
    source: Source<'_>,
    names: &[Datum],
    types: &[SqlType],
) -> SqlResult<Vec<Datum>> {
    let fields = source.fields(names)?.into_iter().zip(types).zip(names);
    let value = |((field, ty), name): ((Option<Source<'_>>, &SqlType), &Datum)| match (field, name)
    {
        (Some(source), Datum::Text(name)) => value_of(ctx, source, (*ty, &Datum::Null), name),
        _ => Ok(Datum::Null),
    };
    fields.map(value).collect()
}

fn to_record(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let (names, types) = columns(args)?;
    if args.first().is_none_or(Datum::is_null) {
        return Ok(Box::new(std::iter::once(Ok(vec![Datum::Null; names.len()]))));
    }
    let source = Source::of(args)?;
    match source.shape() {
        Shape::Object => {}
        Shape::Array => return Err(invalid("cannot call populate_composite on an array")),
        Shape::Scalar => return Err(invalid("cannot call populate_composite on a scalar")),
    }
    Ok(Box::new(std::iter::once(row(ctx, source, names, &types))))
}

fn to_recordset(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let (names, types) = columns(args)?;
    if args.first().is_none_or(Datum::is_null) {
        return Ok(Box::new(std::iter::empty()));
    }
    let source = Source::of(args)?;
    let (name, is_text) = match source {
        Source::Text(_) => ("json_to_recordset", true),
        Source::Value(_) => ("jsonb_to_recordset", false),
    };
    match (source.shape(), is_text) {
        (Shape::Array, _) => {}
        (Shape::Object, true) => return Err(invalid(format!("cannot call {name} on an object"))),
        (Shape::Scalar, true) => return Err(invalid(format!("cannot call {name} on a scalar"))),
        (_, false) => return Err(invalid(format!("cannot call {name} on a non-array"))),
    }
    let mut rows = Vec::new();
    source.elements(|source| {
        if source.shape() != Shape::Object {
            return Err(invalid(format!("argument of {name} must be an array of objects")));
        }
        ctx.reserve_piece(size_of::<Datum>() * (2 + names.len()))?;
        rows.push(row(ctx, source, names, &types)?);
        Ok(())
    })?;
    Ok(Box::new(rows.into_iter().map(Ok)))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3209, "jsonb_populate_record", &[ANY_ELEMENT, JSONB], ANY_ELEMENT, populate).with_type().stable().lenient(),
    set(3475, "jsonb_populate_recordset", &[ANY_ELEMENT, JSONB], ANY_ELEMENT, populate_all, &[]).with_type().stable().lenient(),
    scalar(3960, "json_populate_record", &[ANY_ELEMENT, JSON, BOOL], ANY_ELEMENT, populate).with_type().stable().lenient(),
    set(3961, "json_populate_recordset", &[ANY_ELEMENT, JSON, BOOL], ANY_ELEMENT, populate_all, &[]).with_type().stable().lenient(),
    set(3204, "json_to_record", &[JSON], RECORD, to_record, &[]).stable().lenient(),
    set(3205, "json_to_recordset", &[JSON], RECORD, to_recordset, &[]).stable().lenient(),
    set(3490, "jsonb_to_record", &[JSONB], RECORD, to_record, &[]).stable().lenient(),
    set(3491, "jsonb_to_recordset", &[JSONB], RECORD, to_recordset, &[]).stable().lenient(),
];
