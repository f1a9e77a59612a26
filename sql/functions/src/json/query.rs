//! JSON_EXISTS, JSON_VALUE, JSON_QUERY and JSON_TABLE. [`sql_catalog::function::sql_json`]
//! describes their arguments.

use sql_catalog::function::sql_json::{Operation, QUERY, STEP_ARGUMENTS, Step, TABLE};
use sql_values::memory::heap_bytes;
use sql_values::stack::grow_stack;
use sql_values::types::jsonpath::Path;

use super::aggregate::counted;
use super::construct::write_jsonb;
use super::datetime::DateTimeItem;
use super::path::{Variables, evaluate, is_of_data};
use super::record::structure_of;
use super::*;

/// A step with its arguments.
struct PathStep<'a> {
    step: Step,
    /// `None` for a NULL path, and for FOR ORDINALITY.
    path: Option<Path>,
    ty: SqlType,
    on_empty: &'a Datum,
    on_error: &'a Datum,
    column: Option<&'a str>,
    /// The position of the first column from this step on.
    slot: usize,
}

/// A call whose document is not NULL.
struct Call<'a> {
    ctx: &'a EvalContext<'a>,
    root: Json<'a>,
    variables: Variables<'a>,
    steps: Vec<PathStep<'a>>,
    /// The number of columns.
    width: usize,
}

/// The items of a path, each with its value if it is a datetime.
type Items = Vec<(Document, Option<DateTimeItem>)>;

fn malformed() -> SqlError {
    SqlError::internal("malformed arguments of an SQL/JSON function")
}

impl<'a> Call<'a> {
    fn of(ctx: &'a EvalContext<'a>, args: &'a [Datum]) -> SqlResult<Option<Call<'a>>> {
        if args.first().is_none_or(Datum::is_null) {
            return Ok(None);
        }
        let count = usize::try_from(int4(args, 1)?).map_err(|_| malformed())?;
        let (passed, rest) = args[2..].split_at_checked(2 * count).ok_or_else(malformed)?;
        let mut writer = Writer::default();
        let mut moments: Vec<(&str, DateTimeItem)> = Vec::new();
        writer.object();
        // Of two variables with one name, the first counts, whereas an object keeps the last.
        for pair in passed.as_chunks::<2>().0.iter().rev() {
            let name = text(pair, 0)?;
            writer.key(name);
            write_jsonb(ctx, &pair[1], &mut writer)?;
            moments.retain(|(known, _)| *known != name);
            moments.extend(DateTimeItem::of(ctx, &pair[1]).map(|moment| (name, moment)));
        }
        let mut steps = Vec::new();
        let mut width = 0;
        for own in rest.as_chunks::<STEP_ARGUMENTS>().0 {
            ctx.spend(1)?;
            let step = Step::numbered(int4(own, 0)?);
            let path = packed(own, 1).ok().map(|path| Path::parse(text_of(path))).transpose()?;
            let ty = SqlType::numbered(int(own, 2)?).ok_or_else(malformed)?;
            let on_empty = &own[3];
            let on_error = &own[4];
            let column = optional_text(&own[5]);
            steps.push(PathStep { step, path, ty, on_empty, on_error, column, slot: width });
            width += usize::from(step.operation != Operation::Rows);
        }
        let variables = Variables { values: writer.finish()?, moments };
        Ok(Some(Call { ctx, root: jsonb(args, 0)?, variables, steps, width }))
    }

    /// Collects up to `most` items. Evaluates the rest too, which may raise an error.
    fn items(&self, path: &Path, json: Json<'_>, most: usize) -> SqlResult<Items> {
        let mut found = Items::new();
        evaluate(self.ctx, path, json, &self.variables, &mut |item| {
            if found.len() < most {
                self.ctx.reserve_piece(item.json.bytes().len() + 4 * size_of::<Datum>())?;
                found.push((item.json.to_document(), item.moment));
            }
            Ok(true)
        })?;
        Ok(found)
    }

    /// Evaluates a query function or a column, with its ON EMPTY and ON ERROR behavior.
    fn value(&self, own: &PathStep<'_>, json: Json<'_>) -> SqlResult<Datum> {
        let Some(path) = &own.path else { return Ok(Datum::Null) };
        let outcome = |value: Datum, is_empty, is_error| match own.step.reports_outcome {
            true => Datum::record(vec![value, Datum::Bool(is_empty), Datum::Bool(is_error)]),
            false => value,
        };
        match self.found(own, path, json) {
            Ok(Some(value)) => Ok(outcome(value, false, false)),
            Ok(None) if own.step.fails_on_empty => {
                let column = own.column.map(|name| format!(" of column \"{name}\""));
                let column = column.unwrap_or_default();
                let text = format!("no SQL/JSON item found for specified path{column}");
                Err(SqlError::new(SqlState::NO_SQL_JSON_ITEM, text))
            }
            Ok(None) => Ok(outcome(own.on_empty.clone(), true, false)),
            Err(error) if is_of_data(&error) && !own.step.fails_on_error => {
                Ok(outcome(own.on_error.clone(), false, true))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns `None` if the path yields no item.
    fn found(&self, own: &PathStep<'_>, path: &Path, json: Json<'_>) -> SqlResult<Option<Datum>> {
        let operation = own.step.operation;
        if operation == Operation::Exists {
            let mut is_found = false;
            evaluate(self.ctx, path, json, &self.variables, &mut |_| {
                is_found = true;
                // A strict path is evaluated fully to detect errors.
                Ok(path.strict)
            })?;
            return Ok(Some(match own.ty {
                SqlType::Bool => Datum::Bool(is_found),
                SqlType::Int4 => Datum::Int4(i32::from(is_found)),
                ty => self.input(ty, &is_found.to_string())?,
            }));
        }
        let wraps = matches!(operation, Operation::Wrapped | Operation::WrappedIfSeveral);
        let items = self.items(path, json, if wraps { usize::MAX } else { 2 })?;
        let value = match (operation, items.as_slice()) {
            (_, []) => return Ok(None),
            (Operation::Value, [(item, moment)]) if item.json().is_scalar() => {
                self.scalar_as(item.json(), *moment, own.ty)?
            }
            (Operation::Unquoted, [(item, _)]) if let Some(text) = item.json().as_str() => {
                self.input(own.ty, text)?
            }
            (Operation::Query | Operation::Unquoted | Operation::WrappedIfSeveral, [(item, _)]) => {
                self.json_as(item.json(), own.ty)?
            }
            _ if wraps => {
                let mut writer = Writer::default();
                writer.array();
                items.iter().for_each(|(item, _)| writer.copy(item.json()));
                self.ctx.reserve(writer.len())?;
                self.json_as(writer.finish()?.json(), own.ty)?
            }
            _ => return Err(not_single(own, items.len())),
        };
        Ok(Some(value))
    }

    fn input(&self, ty: SqlType, text: &str) -> SqlResult<Datum> {
        crate::input(self.ctx, ty, text)?.apply_modifier(ty, false)
    }

    /// Converts the result of JSON_VALUE.
    fn scalar_as(
        &self,
        json: Json<'_>,
        moment: Option<DateTimeItem>,
        ty: SqlType,
    ) -> SqlResult<Datum> {
        use sql_values::types::json::Node;
        let text = match (json.node(), moment.map(DateTimeItem::datum)) {
            (Node::Null, _) => return Ok(Datum::Null),
            _ if matches!(ty, SqlType::Json | SqlType::Jsonb) => return self.json_as(json, ty),
            (_, Some(value)) => self.ctx.output(value.natural_type(), &value)?,
            (Node::Bool(value), _) => String::from(if value { "t" } else { "f" }),
            _ => {
                self.ctx.reserve(json.shown_bytes())?;
                json.to_plain().unwrap_or_default()
            }
        };
        self.input(ty, &text)
    }

    /// Converts the result of JSON_QUERY.
    fn json_as(&self, json: Json<'_>, ty: SqlType) -> SqlResult<Datum> {
        if ty == SqlType::Jsonb {
            return part(self.ctx, json);
        }
        if (ty.element().is_some() || matches!(ty, SqlType::Composite(_))) && !json.is_scalar() {
            return structure_of(self.ctx, json, ty);
        }
        self.ctx.reserve(json.shown_bytes())?;
        let mut text = String::new();
        json.write(&mut text);
        self.input(ty, &text)
    }

    /// Adds the rows of the row path at position `at`. `row` has the columns of the enclosing
    /// paths, and NULL elsewhere.
    fn rows(
        &self,
        at: usize,
        json: Json<'_>,
        row: &mut [Datum],
        out: &mut Vec<Vec<Datum>>,
    ) -> SqlResult<()> {
        let [own, rest @ ..] = &self.steps[at..] else { return Err(malformed()) };
        let Some(path) = &own.path else { return Ok(()) };
        self.ctx.spend(1 + rest.len() / 16)?;
        let is_path = |other: &PathStep<'_>| other.step.operation == Operation::Rows;
        let columns = &rest[..rest.iter().position(is_path).unwrap_or(rest.len())];
        let paths = rest.iter().zip(at + 1..).filter(|(other, _)| is_path(other));
        let nested: Vec<usize> = paths
            .take_while(|(other, _)| other.step.depth > own.step.depth)
            .filter_map(|(other, at)| (other.step.depth == own.step.depth + 1).then_some(at))
            .collect();
        let items = match self.items(path, json, usize::MAX) {
            Err(error) if is_of_data(&error) && !own.step.fails_on_error => Items::new(),
            items => items?,
        };
        for ((item, _), number) in items.iter().zip(1..) {
            for column in columns {
                let value = match column.step.operation {
                    Operation::Ordinality => Datum::Int4(number),
                    _ => counted(self.ctx, || self.value(column, item.json()))?,
                };
                self.ctx.reserve_piece(heap_bytes(&value))?;
                row[column.slot] = value;
            }
            let before = out.len();
            for inner in &nested {
                grow_stack(|| self.rows(*inner, item.json(), row, out))?;
            }
            // Nested paths are outer joined to their parent.
            if out.len() == before {
                self.ctx.reserve_piece(size_of::<Datum>() * (2 + row.len()))?;
                out.push(row.to_vec());
            }
        }
        row[own.slot..own.slot + columns.len()].fill(Datum::Null);
        Ok(())
    }
}

/// Returns the error for several items, or for one that is no scalar.
fn not_single(own: &PathStep<'_>, count: usize) -> SqlError {
    let is_value = own.step.operation == Operation::Value;
    let place = match own.column {
        Some(name) => format!("for column \"{name}\""),
        None => format!("in JSON_{}", if is_value { "VALUE" } else { "QUERY" }),
    };
    let state = match count {
        1 => SqlState::SQL_JSON_SCALAR_REQUIRED,
        _ => SqlState::MORE_THAN_ONE_SQL_JSON_ITEM,
    };
    let error = |what: &str| {
        SqlError::new(state, format!("JSON path expression {place} must return single {what}"))
    };
    match is_value {
        true => error("scalar item"),
        false => error("item when no wrapper is requested")
            .hint("Use the WITH WRAPPER clause to wrap SQL/JSON items into an array."),
    }
}

fn query(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(call) = Call::of(ctx, args)? else { return Ok(Datum::Null) };
    call.value(call.steps.first().ok_or_else(malformed)?, call.root)
}

fn table(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let mut rows = Vec::new();
    if let Some(call) = Call::of(ctx, args)? {
        call.rows(0, call.root, &mut vec![Datum::Null; call.width], &mut rows)?;
    }
    Ok(Box::new(rows.into_iter().map(Ok)))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(QUERY, "sql_json_query", &[], JSONB, query).lenient(),
    scalar(QUERY + 1, "sql_json_query_stable", &[], JSONB, query).lenient().stable(),
    set(TABLE, "sql_json_table", &[], RECORD, table, &[]).lenient(),
    set(TABLE + 1, "sql_json_table_stable", &[], RECORD, table, &[]).lenient().stable(),
];
