//! Evaluates SQL/JSON paths over `jsonb`.
//!
//! Items are streamed to a sink, which can stop the evaluation. As in PostgreSQL, an existence test
//! can therefore stop at the first item without reaching later errors.
//!
//! - A path is *lax* unless declared strict: missing members are not errors, arrays are unwrapped
//!   where a single item is expected, and single items are wrapped where an array is expected.
//! - A predicate is true, false or unknown. Data errors in its operands make it unknown; other
//!   errors abort the statement.

use std::cmp::Ordering;
use std::ops::Deref;

use sql_values::stack::grow_stack;
use sql_values::types::Numeric;
use sql_values::types::json::{Json, Node, Writer};
use sql_values::types::jsonpath::{Accessor, Expr, Method, Operator, Path};

use super::access::type_name;
use super::conversion::Converter;
use super::datetime::DateTimeItem;
use super::object_id::ObjectIds;
use super::*;
use crate::regular::{self, Expression, Purpose, RegexOptions};

/// A path result: a JSON value, or a datetime together with its JSON string form.
#[derive(Clone, Copy)]
pub(super) struct Item<'j> {
    pub(super) json: Json<'j>,
    pub(super) moment: Option<DateTimeItem>,
}

impl<'j> From<Json<'j>> for Item<'j> {
    fn from(json: Json<'j>) -> Self {
        Item { json, moment: None }
    }
}

impl<'j> Deref for Item<'j> {
    type Target = Json<'j>;

    fn deref(&self) -> &Json<'j> {
        &self.json
    }
}

/// Receives an item and returns false to stop.
pub(super) type Sink<'s> = &'s mut dyn FnMut(Item<'_>) -> SqlResult<bool>;

/// The inputs of a path evaluation.
struct PathEvaluator<'a> {
    ctx: &'a EvalContext<'a>,
    strict: bool,
    /// Times without a zone may be compared with those that have one.
    with_zone: bool,
    root: Json<'a>,
    vars: Json<'a>,
    /// The variables that are datetimes. `vars` has their text.
    moments: &'a [(&'a str, DateTimeItem)],
    ids: ObjectIds,
}

/// The variables of a PASSING clause.
pub(super) struct Variables<'a> {
    /// An object with a member for each variable.
    pub(super) values: Document,
    /// The variables that are datetimes.
    pub(super) moments: Vec<(&'a str, DateTimeItem)>,
}

/// The bindings visible to an expression.
#[derive(Clone, Copy)]
struct Scope<'s> {
    /// `@`
    current: Item<'s>,
    /// `last`: the last index of the array being subscripted.
    last: i64,
    /// True to ignore structural errors even in strict mode.
    forgiving: bool,
}

fn error(state: SqlState, text: impl Into<String>) -> SqlError {
    SqlError::new(state, text)
}

/// True for data exceptions, which make a predicate unknown and are suppressed in silent mode.
pub(super) fn is_of_data(error: &SqlError) -> bool {
    error.state.as_str().starts_with("22")
}

fn document(write: impl FnOnce(&mut Writer)) -> SqlResult<Document> {
    let mut writer = Writer::default();
    write(&mut writer);
    writer.finish()
}

fn number_item(number: &Numeric) -> SqlResult<Document> {
    document(|writer| writer.number(number))
}

/// A truth value as an item.
fn truth_item(truth: Option<bool>) -> SqlResult<Document> {
    document(|writer| match truth {
        Some(value) => writer.bool(value),
        None => writer.null(),
    })
}

impl PathEvaluator<'_> {
    fn forgives(&self, scope: Scope<'_>) -> bool {
        !self.strict || scope.forgiving
    }

    /// Evaluates an expression and passes its items to `sink`.
    fn items(&self, expr: &Expr, scope: Scope<'_>, sink: Sink<'_>) -> SqlResult<bool> {
        self.ctx.spend(1)?;
        if expr.is_predicate() {
            return sink(truth_item(self.truth(expr, scope)?)?.json().into());
        }
        match expr {
            Expr::Root => sink(self.root.into()),
            Expr::Current => sink(scope.current),
            Expr::Last => sink(number_item(&Numeric::from(scope.last))?.json().into()),
            Expr::Variable(name) => match self.vars.get(name) {
                Some(json) => {
                    let moment = self.moments.iter().find(|(known, _)| *known == name.as_str());
                    sink(Item { json, moment: moment.map(|(_, moment)| *moment) })
                }
                None => {
                    let text = format!("could not find jsonpath variable \"{name}\"");
                    Err(error(SqlState::UNDEFINED_OBJECT, text))
                }
            },
            Expr::Null => sink(truth_item(None)?.json().into()),
            Expr::Bool(value) => sink(truth_item(Some(*value))?.json().into()),
            Expr::Number(number) => sink(number_item(number)?.json().into()),
            Expr::String(text) => sink(document(|writer| writer.string(text))?.json().into()),
            Expr::Chain(base, accessors) => grow_stack(|| {
                self.items(base, scope, &mut |item| {
                    self.steps(item, accessors, scope, !self.strict, sink)
                })
            }),
            Expr::Sign(is_minus, inner) => grow_stack(|| {
                self.unwrapped(inner, scope, &mut |item| {
                    if !matches!(item.node(), Node::Number) {
                        let sign = if *is_minus { '-' } else { '+' };
                        let text = format!(
                            "operand of unary jsonpath operator {sign} is not a numeric value"
                        );
                        return Err(error(SqlState::SQL_JSON_NUMBER_NOT_FOUND, text));
                    }
                    match is_minus {
                        true => sink(number_item(&item.number().neg())?.json().into()),
                        false => sink(item),
                    }
                })
            }),
            Expr::Binary(operator, left, right) => {
                let left = self.operand(left, scope, *operator, "left")?;
                let right = self.operand(right, scope, *operator, "right")?;
                let within = self.ctx.interrupt;
                let result = match operator {
                    Operator::Add => left.add(&right)?,
                    Operator::Subtract => left.sub(&right)?,
                    Operator::Multiply => left.mul(&right, within)?,
                    Operator::Divide => left.div(&right, within)?,
                    _ => left.rem(&right, within)?,
                };
                sink(number_item(&result)?.json().into())
            }
            _ => Err(SqlError::internal("unexpected jsonpath predicate")),
        }
    }

    /// Like `items`, but unwraps arrays in lax mode.
    fn unwrapped(&self, expr: &Expr, scope: Scope<'_>, sink: Sink<'_>) -> SqlResult<bool> {
        self.items(expr, scope, &mut |item| match item.node() {
            Node::Array(elements) if !self.strict => {
                for element in elements {
                    if !sink(element.into())? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => sink(item),
        })
    }

    fn operand(
        &self,
        expr: &Expr,
        scope: Scope<'_>,
        operator: Operator,
        side: &str,
    ) -> SqlResult<Numeric> {
        let mut found = Vec::new();
        grow_stack(|| {
            self.unwrapped(expr, scope, &mut |item| {
                found.push(matches!(item.node(), Node::Number).then(|| item.number()));
                Ok(found.len() < 2)
            })
        })?;
        match (found.len(), found.pop()) {
            (1, Some(Some(number))) => Ok(number),
            _ => {
                let name = operator.name();
                let text = format!(
                    "{side} operand of jsonpath operator {name} is not a single numeric value"
                );
                Err(error(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, text))
            }
        }
    }

    /// Applies `accessors` to an item and passes the results to `sink`. With `unwraps`, an array is
    /// unwrapped if the first accessor does not take arrays.
    fn steps(
        &self,
        item: Item<'_>,
        accessors: &[Accessor],
        scope: Scope<'_>,
        unwraps: bool,
        sink: Sink<'_>,
    ) -> SqlResult<bool> {
        self.ctx.spend(1)?;
        let Some((accessor, rest)) = accessors.split_first() else { return sink(item) };
        let takes_arrays = matches!(
            accessor,
            Accessor::AnyElement
                | Accessor::Elements(_)
                | Accessor::Within(..)
                | Accessor::Method(Method::Type | Method::Size)
        );
        if let (Node::Array(elements), true, false) = (item.node(), unwraps, takes_arrays) {
            for element in elements {
                if !grow_stack(|| self.steps(element.into(), accessors, scope, false, sink))? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        let forgives = self.forgives(scope);
        let missing = |state, text: &str| if forgives { Ok(true) } else { Err(error(state, text)) };
        let mut go =
            |item: Item<'_>| grow_stack(|| self.steps(item, rest, scope, !self.strict, sink));
        match (accessor, item.node()) {
            (Accessor::Key(key), Node::Object(_)) => match item.get(key) {
                Some(value) => go(value.into()),
                None => missing(
                    SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                    &format!("JSON object does not contain key \"{key}\""),
                ),
            },
            (Accessor::Key(_), _) => missing(
                SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                "jsonpath member accessor can only be applied to an object",
            ),
            (Accessor::AnyKey, Node::Object(members)) => {
                for (_, value) in members {
                    if !go(value.into())? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Accessor::AnyKey, _) => missing(
                SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                "jsonpath wildcard member accessor can only be applied to an object",
            ),
            (Accessor::AnyElement, Node::Array(elements)) => {
                for element in elements {
                    if !go(element.into())? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Accessor::AnyElement, _) if !self.strict => go(item),
            (Accessor::AnyElement, _) => missing(
                SqlState::SQL_JSON_ARRAY_NOT_FOUND,
                "jsonpath wildcard array accessor can only be applied to an array",
            ),
            (Accessor::Elements(places), node) => {
                let len = match node {
                    Node::Array(elements) => elements.len() as i64,
                    _ if !self.strict => 1,
                    _ => {
                        return missing(
                            SqlState::SQL_JSON_ARRAY_NOT_FOUND,
                            "jsonpath array accessor can only be applied to an array",
                        );
                    }
                };
                let within = Scope { last: len - 1, ..scope };
                for (from, to) in places {
                    let from = self.place(from, within)?;
                    let to = to.as_ref().map_or(Ok(from), |to| self.place(to, within))?;
                    if !forgives && (from < 0 || from > to || to >= len) {
                        let text = "jsonpath array subscript is out of bounds";
                        return Err(error(SqlState::INVALID_SQL_JSON_SUBSCRIPT, text));
                    }
                    for at in from.max(0)..=to.min(len - 1) {
                        let element = if matches!(node, Node::Array(_)) {
                            item.at(at)
                        } else {
                            Some(item.json)
                        };
                        self.ctx.spend(1 + at as usize / 1024)?;
                        if let Some(element) = element
                            && !go(element.into())?
                        {
                            return Ok(false);
                        }
                    }
                }
                Ok(true)
            }
            (Accessor::Within(first, last), _) => {
                let scope = Scope { forgiving: true, ..scope };
                let mut go = |item: Item<'_>| {
                    grow_stack(|| self.steps(item, rest, scope, !self.strict, sink))
                };
                if *first == 0 && !go(item)? {
                    return Ok(false);
                }
                // Level 0 is the item itself, so there is no need to descend.
                if *last == 0 {
                    return Ok(true);
                }
                self.within(item.json, 1, (*first, *last), &mut go)
            }
            (Accessor::Filter(predicate), _) => {
                let truth = self.truth(predicate, Scope { current: item, ..scope })?;
                if truth == Some(true) { go(item) } else { Ok(true) }
            }
            (Accessor::Datetime(template), Node::String(text)) if item.moment.is_none() => {
                let moment = DateTimeItem::read(text, template.as_deref())?;
                let shown = document(|writer| writer.string(&moment.shown()))?;
                go(Item { json: shown.json(), moment: Some(moment) })
            }
            (Accessor::Datetime(_), _) => {
                let text = "jsonpath item method .datetime() can only be applied to a string";
                Err(error(SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, text))
            }
            (Accessor::Convert(conversion, modifiers), _) => {
                let ctx = self.ctx;
                let with_zone = self.with_zone;
                let converter = Converter { ctx, conversion: *conversion, modifiers, with_zone };
                let (made, moment) = converter.apply(item.json, item.moment)?;
                go(Item { json: made.json(), moment })
            }
            (Accessor::Method(Method::Type), _) if let Some(moment) = item.moment => {
                go(document(|writer| writer.string(moment.type_name()))?.json().into())
            }
            (Accessor::Method(method), node) => {
                let Some(made) = self.method(*method, item.json, node, forgives)? else {
                    return Ok(true);
                };
                if let (Method::Keyvalue, Node::Array(pairs)) = (method, made.json().node()) {
                    for pair in pairs {
                        self.ids.add_pair(pair);
                        if !go(pair.into())? {
                            return Ok(false);
                        }
                    }
                    return Ok(true);
                }
                go(made.json().into())
            }
        }
    }

    /// Visits the descendants of `item` at levels `first` to `last`.
    fn within(
        &self,
        item: Json<'_>,
        level: u32,
        (first, last): (u32, u32),
        go: Sink<'_>,
    ) -> SqlResult<bool> {
        self.ctx.spend(1)?;
        let mut each = |inner: Json<'_>| {
            // `**{last}` selects only the leaves.
            let is_leaf = first == u32::MAX && last == u32::MAX && inner.is_scalar();
            if (level >= first || is_leaf) && !go(inner.into())? {
                return Ok(false);
            }
            if level < last && !inner.is_scalar() {
                return grow_stack(|| self.within(inner, level + 1, (first, last), go));
            }
            Ok(true)
        };
        match item.node() {
            Node::Array(elements) => {
                for element in elements {
                    if !each(element)? {
                        return Ok(false);
                    }
                }
            }
            Node::Object(members) => {
                for (_, value) in members {
                    if !each(value)? {
                        return Ok(false);
                    }
                }
            }
            _ => {}
        }
        Ok(true)
    }

    /// Evaluates an array subscript.
    fn place(&self, expr: &Expr, scope: Scope<'_>) -> SqlResult<i64> {
        let mut found = Vec::new();
        grow_stack(|| {
            self.items(expr, scope, &mut |item| {
                found.push(matches!(item.node(), Node::Number).then(|| item.number()));
                Ok(found.len() < 2)
            })
        })?;
        let (1, Some(Some(number))) = (found.len(), found.pop()) else {
            let text = "jsonpath array subscript is not a single numeric value";
            return Err(error(SqlState::INVALID_SQL_JSON_SUBSCRIPT, text));
        };
        number.trunc(0)?.to_i32().map(i64::from).map_err(|_| {
            let text = "jsonpath array subscript is out of integer range";
            error(SqlState::INVALID_SQL_JSON_SUBSCRIPT, text)
        })
    }

    /// Applies an item method. For `.keyvalue()`, returns an array of the pairs.
    fn method(
        &self,
        method: Method,
        item: Json<'_>,
        node: Node<'_>,
        forgives: bool,
    ) -> SqlResult<Option<Document>> {
        let refused = |state, what: &str| {
            let name = method.name();
            let text = format!("jsonpath item method .{name}() can only be applied to {what}");
            Err(error(state, text))
        };
        let non_numeric = SqlState::NON_NUMERIC_SQL_JSON_ITEM;
        Ok(Some(match (method, node) {
            (Method::Type, _) => document(|writer| writer.string(type_name(item)))?,
            (Method::Size, Node::Array(elements)) => {
                number_item(&Numeric::from(elements.len() as i64))?
            }
            (Method::Size, _) if !self.strict => number_item(&Numeric::from(1))?,
            (Method::Size, _) if forgives => return Ok(None),
            (Method::Size, _) => return refused(SqlState::SQL_JSON_ARRAY_NOT_FOUND, "an array"),
            (Method::Abs, Node::Number) => number_item(&item.number().abs())?,
            (Method::Floor, Node::Number) => number_item(&item.number().floor()?)?,
            (Method::Ceiling, Node::Number) => number_item(&item.number().ceil()?)?,
            (Method::Abs | Method::Floor | Method::Ceiling, _) => {
                return refused(non_numeric, "a numeric value");
            }
            (Method::Double, Node::Number) => {
                let value = item.number().to_f64();
                if value.is_infinite() {
                    let text = "numeric argument of jsonpath item method .double() is out of range for type double precision";
                    return Err(error(non_numeric, text));
                }
                number_item(&Numeric::from_f64(value)?)?
            }
            (Method::Double, Node::String(text)) => {
                let format = self.ctx.text_format();
                match Datum::parse_text(SqlType::Float8, text, &format) {
                    Ok(Datum::Float8(value)) if value.is_finite() => {
                        number_item(&Numeric::from_f64(value)?)?
                    }
                    _ => {
                        let text = "string argument of jsonpath item method .double() is not a valid representation of a double precision number";
                        return Err(error(non_numeric, text));
                    }
                }
            }
            (Method::Double, _) => return refused(non_numeric, "a string or numeric value"),
            (Method::Keyvalue, Node::Object(members)) => {
                let id = Numeric::from(self.ids.of(item, self.root, self.vars));
                document(|writer| {
                    writer.array();
                    for (key, value) in members {
                        writer.object();
                        writer.key("id");
                        writer.number(&id);
                        writer.key("key");
                        writer.string(key);
                        writer.key("value");
                        writer.copy(value);
                        writer.end();
                    }
                })?
            }
            (Method::Keyvalue, _) => {
                return refused(SqlState::SQL_JSON_OBJECT_NOT_FOUND, "an object");
            }
        }))
    }

    /// Maps data exceptions to unknown.
    fn known(&self, truth: SqlResult<Option<bool>>) -> SqlResult<Option<bool>> {
        match truth {
            Err(error) if is_of_data(&error) => Ok(None),
            truth => truth,
        }
    }

    fn truth(&self, predicate: &Expr, scope: Scope<'_>) -> SqlResult<Option<bool>> {
        self.ctx.spend(1)?;
        grow_stack(|| match predicate {
            Expr::Binary(Operator::And, left, right) => match self.truth(left, scope)? {
                Some(false) => Ok(Some(false)),
                left => Ok(match self.truth(right, scope)? {
                    Some(true) => left,
                    right => right,
                }),
            },
            Expr::Binary(Operator::Or, left, right) => match self.truth(left, scope)? {
                Some(true) => Ok(Some(true)),
                left => Ok(match self.truth(right, scope)? {
                    Some(false) => left,
                    right => right,
                }),
            },
            Expr::Not(inner) => Ok(self.truth(inner, scope)?.map(|truth| !truth)),
            Expr::IsUnknown(inner) => Ok(Some(self.truth(inner, scope)?.is_none())),
            Expr::Exists(inner) => {
                let mut is_found = false;
                let searched = self.items(inner, scope, &mut |_| {
                    is_found = true;
                    // A strict path is evaluated fully to detect errors.
                    Ok(self.strict)
                });
                self.known(searched.map(|_| Some(is_found)))
            }
            Expr::Binary(operator, left, right) => {
                // Evaluate both sides fully, because any error makes the result unknown.
                let whole = |side| self.unwrapped(side, scope, &mut |_| Ok(true)).map(drop);
                let tested = whole(left).and_then(|()| whole(right)).and_then(|()| {
                    self.any(left, scope, |item| {
                        self.any(right, scope, |other| self.compare(*operator, item, other))
                    })
                });
                self.known(tested)
            }
            Expr::LikeRegex(inner, pattern, flags) => {
                let options = RegexOptions::of_xquery(flags);
                let expression = Expression::of(self.ctx, pattern, options, Purpose::Test)?;
                let tested = self.any(inner, scope, |item| match item.as_str() {
                    Some(text) => regular::is_match(self.ctx, &expression, text).map(Some),
                    None => Ok(None),
                });
                self.known(tested)
            }
            _ => Err(SqlError::internal("jsonpath expression is not a predicate")),
        })
    }

    /// Compares two items. Returns unknown if they are not comparable.
    fn compare(
        &self,
        operator: Operator,
        left: Item<'_>,
        right: Item<'_>,
    ) -> SqlResult<Option<bool>> {
        match (left.moment, right.moment) {
            (None, None) => Ok(compare(operator, left.json, right.json)),
            _ if operator == Operator::StartsWith => Ok(None),
            (Some(left), Some(right)) => {
                let order = left.compare(right, self.ctx, self.with_zone)?;
                Ok(order.map(|order| holds(operator, order)))
            }
            _ if [left, right].iter().any(|item| matches!(item.node(), Node::Null)) => {
                Ok(Some(operator == Operator::NotEqual))
            }
            _ => Ok(None),
        }
    }

    /// Tests whether any item satisfies `test`. A lax path stops at the first true result, a strict
    /// path at the first unknown.
    fn any(
        &self,
        expr: &Expr,
        scope: Scope<'_>,
        test: impl Fn(Item<'_>) -> SqlResult<Option<bool>>,
    ) -> SqlResult<Option<bool>> {
        let mut holds = false;
        let mut unknown = false;
        self.unwrapped(expr, scope, &mut |item| {
            match test(item)? {
                Some(found) => holds |= found,
                None => unknown = true,
            }
            Ok(if self.strict { !unknown } else { !holds })
        })?;
        Ok(match (holds, unknown) {
            (_, true) if self.strict => None,
            (true, _) => Some(true),
            (false, true) => None,
            (false, false) => Some(false),
        })
    }
}

/// Compares two JSON values. Returns unknown if they are not comparable.
fn compare(operator: Operator, left: Json<'_>, right: Json<'_>) -> Option<bool> {
    use Operator::*;
    if operator == StartsWith {
        return Some(left.as_str()?.starts_with(right.as_str()?));
    }
    let order = match (left.node(), right.node()) {
        (Node::Null, Node::Null) => Ordering::Equal,
        // Null and non-null are unequal and unordered.
        (Node::Null, _) | (_, Node::Null) => return Some(operator == NotEqual),
        (Node::Bool(a), Node::Bool(b)) => a.cmp(&b),
        (Node::Number, Node::Number) => left.number().compare(&right.number()),
        (Node::String(a), Node::String(b)) => a.cmp(b),
        _ => return None,
    };
    Some(holds(operator, order))
}

fn holds(operator: Operator, order: Ordering) -> bool {
    use Operator::*;
    match operator {
        Equal => order.is_eq(),
        NotEqual => order.is_ne(),
        Less => order.is_lt(),
        LessEqual => order.is_le(),
        Greater => order.is_gt(),
        _ => order.is_ge(),
    }
}

/// Evaluates a path. The arguments are the target, the path, and optionally `vars` and `silent`.
/// Returns true if an error was suppressed.
fn run<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum], sink: Sink<'_>) -> SqlResult<bool> {
    let root = jsonb(args, 0)?;
    let Some(Datum::Packed(_, path)) = args.get(1) else {
        return Err(SqlError::internal("argument is not a jsonpath"));
    };
    let path = Path::parse(text_of(path))?;
    let none = document(Writer::object)?;
    let (vars, silent) = match args.len() {
        4 => (jsonb(args, 2)?, boolean(args, 3)?),
        // The operators have no variables and are silent.
        _ => (none.json(), true),
    };
    if !matches!(vars.node(), Node::Object(_)) {
        return Err(invalid("\"vars\" argument is not an object").detail(
            "Jsonpath parameters should be encoded as key-value pairs of \"vars\" object.",
        ));
    }
    let run = PathEvaluator {
        ctx,
        strict: path.strict,
        with_zone: TZ,
        root,
        vars,
        moments: &[],
        ids: ObjectIds::new(args.len() == 4),
    };
    let scope = Scope { current: root.into(), last: -1, forgiving: false };
    match grow_stack(|| run.items(&path.expr, scope, sink)) {
        Err(error) if silent && is_of_data(&error) => Ok(true),
        Err(error) => Err(error),
        Ok(_) => Ok(false),
    }
}

/// Evaluates a path for the SQL/JSON syntax, which may use the session's time zone.
pub(super) fn evaluate(
    ctx: &EvalContext<'_>,
    path: &Path,
    root: Json<'_>,
    variables: &Variables<'_>,
    sink: Sink<'_>,
) -> SqlResult<()> {
    let vars = variables.values.json();
    let moments = variables.moments.as_slice();
    let run = PathEvaluator {
        ctx,
        strict: path.strict,
        with_zone: true,
        root,
        vars,
        moments,
        ids: ObjectIds::new(true),
    };
    let scope = Scope { current: root.into(), last: -1, forgiving: false };
    grow_stack(|| run.items(&path.expr, scope, sink)).map(drop)
}

fn path_exists<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let strict =
        matches!(args.get(1), Some(Datum::Packed(_, path)) if path.starts_with(b"strict "));
    let mut is_found = false;
    let failed = run::<TZ>(ctx, args, &mut |_| {
        is_found = true;
        Ok(strict)
    })?;
    Ok(if failed { Datum::Null } else { Datum::Bool(is_found) })
}

fn path_match<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut found = Vec::new();
    let failed = run::<TZ>(ctx, args, &mut |item| {
        found.push(match item.node() {
            Node::Bool(value) => Some(Datum::Bool(value)),
            Node::Null => Some(Datum::Null),
            _ => None,
        });
        Ok(true)
    })?;
    let silent = args.len() < 4 || boolean(args, 3)?;
    match (found.len(), found.pop()) {
        (1, Some(Some(truth))) if !failed => Ok(truth),
        _ if silent => Ok(Datum::Null),
        _ => {
            let text = "single boolean result is expected";
            Err(error(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, text))
        }
    }
}

/// Collects all items and reserves their memory.
fn all<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Vec<Datum>> {
    let mut found = Vec::new();
    run::<TZ>(ctx, args, &mut |item| {
        ctx.reserve_piece(item.bytes().len() + 2 * size_of::<Datum>())?;
        found.push(item.to_document().into());
        Ok(true)
    })?;
    Ok(found)
}

fn path_query<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    Ok(Box::new(all::<TZ>(ctx, args)?.into_iter().map(|item| Ok(vec![item]))))
}

fn path_query_array<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = all::<TZ>(ctx, args)?;
    written(ctx, |writer| {
        writer.array();
        found.iter().try_for_each(|item| construct::write_jsonb(ctx, item, writer))
    })
}

fn path_query_first<const TZ: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // Evaluate all items, because an error after the first must still be reported.
    Ok(all::<TZ>(ctx, args)?.into_iter().next().unwrap_or(Datum::Null))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1177, "jsonb_path_exists_tz", &[JSONB, JSONPATH, JSONB, BOOL], BOOL, path_exists::<true>).stable(),
    set(1179, "jsonb_path_query_tz", &[JSONB, JSONPATH, JSONB, BOOL], JSONB, path_query::<true>, &["jsonb_path_query_tz"]).stable(),
    scalar(1180, "jsonb_path_query_array_tz", &[JSONB, JSONPATH, JSONB, BOOL], JSONB, path_query_array::<true>).stable(),
    scalar(2023, "jsonb_path_query_first_tz", &[JSONB, JSONPATH, JSONB, BOOL], JSONB, path_query_first::<true>).stable(),
    scalar(2030, "jsonb_path_match_tz", &[JSONB, JSONPATH, JSONB, BOOL], BOOL, path_match::<true>).stable(),
    scalar(4005, "jsonb_path_exists", &[JSONB, JSONPATH, JSONB, BOOL], BOOL, path_exists::<false>),
    set(4006, "jsonb_path_query", &[JSONB, JSONPATH, JSONB, BOOL], JSONB, path_query::<false>, &["jsonb_path_query"]),
    scalar(4007, "jsonb_path_query_array", &[JSONB, JSONPATH, JSONB, BOOL], JSONB, path_query_array::<false>),
    scalar(4008, "jsonb_path_query_first", &[JSONB, JSONPATH, JSONB, BOOL], JSONB, path_query_first::<false>),
    scalar(4009, "jsonb_path_match", &[JSONB, JSONPATH, JSONB, BOOL], BOOL, path_match::<false>),
    scalar(4010, "jsonb_path_exists_opr", &[JSONB, JSONPATH], BOOL, path_exists::<false>),
    scalar(4011, "jsonb_path_match_opr", &[JSONB, JSONPATH], BOOL, path_match::<false>),
];
