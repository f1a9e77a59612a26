//! Deparses expressions.

use std::ops::ControlFlow;
use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::function::ParamType;
use sql_parse::syntax::{self, Connective, JsonKind, Pattern, Test, TypeName};
use sql_parse::walk;

use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::SqlType;

use super::{Enclosing, Fragment, ITEM, Printer, Shape, unknown};
use crate::bind::overloads::Signature;
use crate::bind::resolve::catalog_operator;
use crate::bind::scope::{Entry, Scope};
use crate::bind::system_column::is_system_column;
use crate::bind::udf::Callee;

/// Returns a column's FROM item index and current name.
fn column_text(scope: &Scope, entry: &Entry) -> Option<(usize, String)> {
    let place = entry.table?;
    let item = scope.items.get(place)?;
    let now = item.table.as_ref().and_then(|table| {
        let (of, id) = entry.source?;
        let at = table.position(id).filter(|_| of == table.id)?;
        Some(table.columns[at].name.clone())
    });
    Some((place, now.unwrap_or_else(|| entry.name.clone())))
}

fn names_of(idents: &[syntax::Ident]) -> Vec<String> {
    idents.iter().map(|ident| ident.name.clone()).collect()
}

/// Pairs the fields of two operands, if both are row constructors.
fn field_pairs(sides: &[Fragment]) -> Option<Vec<Vec<Fragment>>> {
    let [left, right] = sides else { return None };
    let pairs = left.fields.iter().zip(&right.fields);
    let pairs: Vec<_> = pairs.map(|(left, right)| vec![left.clone(), right.clone()]).collect();
    (!pairs.is_empty()).then_some(pairs)
}

impl Printer<'_, '_> {
    /// Returns the column name if `expr` is a plain column reference.
    pub(super) fn column_of(&self, expr: &syntax::Expr) -> Option<String> {
        let parts = match expr.bare() {
            syntax::Expr::Identifier(ident) => vec![ident.name.clone()],
            syntax::Expr::Qualified(idents) => names_of(idents),
            _ => return None,
        };
        let (level, entry) = self.find(&parts)?;
        let scope = &self.binder.levels[level].scope;
        Some(column_text(scope, &entry).map_or(entry.name, |(_, column)| column))
    }

    /// A column by its name, from the innermost query outward.
    fn find(&self, parts: &[String]) -> Option<(usize, Entry)> {
        let (column, table) = parts.split_last()?;
        let levels = self.binder.levels.iter().enumerate().rev();
        for (at, level) in levels.filter(|(_, level)| !level.closed) {
            let scope = &level.scope;
            let wanted = match table {
                [] => None,
                [.., table] => {
                    let schema = table_schema(parts);
                    let Some(item) = scope.item(schema, table) else { continue };
                    Some(item)
                }
            };
            let mut entries = scope.named();
            let found = entries.find(|entry| {
                entry.name == *column
                    && match wanted {
                        Some(item) => entry.table == Some(item),
                        None => !entry.qualified,
                    }
            });
            if let Some(entry) = found {
                return Some((at, entry.clone()));
            }
        }
        None
    }

    /// Returns whether the query calls a column of this FROM item by another name than its table.
    pub(super) fn has_renamed_column(&self, item: usize) -> bool {
        let Some(level) = self.binder.levels.last() else { return false };
        level.scope.entries.iter().any(|entry| {
            column_text(&level.scope, entry)
                .is_some_and(|(at, now)| at == item && now != entry.name)
        })
    }

    /// Returns the printed name of a FROM item.
    fn name_of(&self, level: usize, place: usize) -> String {
        let names = self.seen.iter().rev().find(|(at, _)| *at == level);
        let name = names.and_then(|(_, names)| names.get(place));
        name.map_or(String::new(), |name| quoted_identifier(name))
    }

    /// Returns the printed name and table of a whole-row reference.
    pub(super) fn row_name(&self, name: &str) -> Option<(String, Option<Arc<TableDescriptor>>)> {
        let levels = self.binder.levels.iter().enumerate().rev();
        let mut levels = levels.filter_map(|(at, level)| {
            let place = level.scope.item(None, name)?;
            Some((self.name_of(at, place), level.scope.items[place].table.clone()))
        });
        levels.next()
    }

    fn column(&mut self, parts: &[String], expr: &syntax::Expr) -> SqlResult<Fragment> {
        let Some((level, entry)) = self.find(parts) else {
            // A whole-row reference or a keyword.
            let ty = self.binder.expr(expr)?.ty();
            let unprintable = || unknown(parts.join("."));
            let [name] = parts else {
                let [.., table, name] = parts else { return Err(unprintable()) };
                let (table, _) = self.row_name(table).ok_or_else(unprintable)?;
                return Ok(match is_system_column(name) || name == "tableoid" {
                    true if self.is_bare => Fragment::new(name.clone(), ty, Shape::Column),
                    true => Fragment::new(format!("{table}.{name}"), ty, Shape::Column),
                    // `table.function` calls the function with the row.
                    false => {
                        let name = self.computed_name(expr, name)?;
                        Fragment::new(format!("{name}({table}.*)"), ty, Shape::Call)
                    }
                });
            };
            return match self.row_name(name) {
                Some(_) if self.is_bare => Err(unprintable()),
                Some((name, _)) => Ok(Fragment::new(format!("{name}.*"), ty, Shape::Column)),
                None if is_system_column(name) => Ok(Fragment::new(name.clone(), ty, Shape::Plain)),
                None => Ok(Fragment::new(name.to_uppercase(), ty, Shape::Plain)),
            };
        };
        // An inner table's system column takes precedence over an outer query's output.
        if let [name] = parts
            && is_system_column(name)
            && entry.source.is_none()
            && level + 1 < self.binder.levels.len()
        {
            return Ok(Fragment::new(name.clone(), entry.expr.ty(), Shape::Plain));
        }
        let scope = &self.binder.levels[level].scope;
        // Print a merged USING column as the input column it equals, if any.
        let own = match entry.table {
            Some(_) => Some(&entry),
            None => {
                let mut entries = scope.entries.iter();
                entries.find(|other| other.table.is_some() && other.expr == entry.expr)
            }
        };
        let text = match own.and_then(|entry| column_text(scope, entry)) {
            // VALUE in a domain check.
            _ if self.is_bare && entry.source.is_none() => entry.name.to_uppercase(),
            _ if self.is_bare => quoted_identifier(&entry.name),
            Some((_, column)) if self.is_policy && self.seen.len() == 1 => {
                quoted_identifier(&column)
            }
            Some((table, column)) => {
                format!("{}.{}", self.name_of(level, table), quoted_identifier(&column))
            }
            _ => quoted_identifier(&entry.name),
        };
        Ok(Fragment::new(text, entry.expr.ty(), Shape::Column))
    }

    /// Returns the name of the function that `table.name` calls.
    fn computed_name(&mut self, expr: &syntax::Expr, name: &str) -> SqlResult<String> {
        match self.binder.expr(expr)? {
            Expr::Call { function, args, .. } => {
                let types: Vec<SqlType> = args.iter().map(Expr::ty).collect();
                self.resolving_name(&Callee::bare(name), &function, Signature::positional(&types))
            }
            _ => Ok(quoted_identifier(name)),
        }
    }

    /// Resolves an untyped constant to text.
    pub(super) fn settled(&mut self, piece: Fragment) -> SqlResult<Fragment> {
        if !piece.is_open() {
            return Ok(piece);
        }
        let settled = self.binder.settle(piece.stand.clone(), None)?;
        self.fitted(piece, &settled)
    }

    /// Coerces expressions to their common type.
    pub(super) fn alike(&mut self, pieces: Vec<Fragment>, what: &str) -> SqlResult<Vec<Fragment>> {
        let stands = pieces.iter().map(|piece| piece.stand.clone()).collect();
        let places = vec![None; pieces.len()];
        let (fitted, _) = self.binder.unify(stands, &places, what)?;
        pieces.into_iter().zip(&fitted).map(|(piece, fitted)| self.fitted(piece, fitted)).collect()
    }

    /// Prints an operator and its operands.
    pub(super) fn operation(&mut self, name: &str, sides: Vec<Fragment>) -> SqlResult<Fragment> {
        if let Some(pairs) = field_pairs(&sides) {
            return self.row_comparison(name, pairs);
        }
        let own = self.binder.resolver.bound_operator(name)?;
        let (sides, ty) = match &own {
            Some(own) => {
                let stands = sides.iter().map(|side| (side.stand.clone(), None)).collect();
                let (fitted, ty) =
                    self.binder.fit(&own.params(), own.routine.result, stands, false, None)?;
                let sides = sides.into_iter().zip(&fitted).map(|(side, it)| self.fitted(side, it));
                (sides.collect::<SqlResult<_>>()?, ty)
            }
            None => self.coerced_operands(name, sides)?,
        };
        let types: Vec<SqlType> = sides.iter().map(|side| side.ty).collect();
        let shown = match own {
            Some(own) => self.binder.resolver.operator_spelling(&own, &types),
            None => match self.binder.resolver.find_operator(name, &types, None) {
                Ok(operator) => self.operator_called(&operator)?,
                Err(_) => name.to_owned(),
            },
        };
        let text = match sides.as_slice() {
            [only] => format!("{shown} {}", self.within(only, Enclosing::Operator(name, false))),
            [left, right] => {
                let left = self.within(left, Enclosing::Operator(name, true));
                format!("{left} {shown} {}", self.within(right, Enclosing::Operator(name, false)))
            }
            _ => return Err(unknown(name)),
        };
        Ok(Fragment::new(self.enclosed(text), ty, Shape::Operator(name.to_owned())))
    }

    /// Returns an operator's name, qualified if the search path lacks its extension. The qualified
    /// form has another precedence, so it is used only where all operations are parenthesized.
    fn operator_called(&self, operator: &sql_catalog::function::Operator) -> SqlResult<String> {
        let extension = Extension::of_oid(operator.oid).filter(|_| !self.pretty);
        let name = self.binder.resolver.catalog.member_called(extension, operator.name)?;
        Ok(if name == operator.name { name } else { format!("OPERATOR({name})") })
    }

    /// Converts operands to the types that an operator takes. Also returns its result type.
    fn coerced_operands(
        &mut self,
        name: &str,
        sides: Vec<Fragment>,
    ) -> SqlResult<(Vec<Fragment>, SqlType)> {
        let stands = sides.iter().map(|side| (side.stand.clone(), None)).collect();
        let (_, fitted, ty) = self.binder.resolve_operator(name, stands, None)?;
        let sides = sides.into_iter().zip(&fitted).map(|(side, fitted)| self.fitted(side, fitted));
        Ok((sides.collect::<SqlResult<_>>()?, ty))
    }

    /// Prints a row constructor with a cast to `ty`, if that is composite. Fields that were added to
    /// the type later are NULL.
    pub(super) fn typed_row(&mut self, row: &Fragment, ty: SqlType) -> SqlResult<Option<Fragment>> {
        let SqlType::Composite(composite) = ty else { return Ok(None) };
        let composite = composite.get();
        if !(1..=composite.fields.len()).contains(&row.fields.len()) {
            return Ok(None);
        }
        let mut fields = Vec::with_capacity(composite.fields.len());
        for (at, field) in composite.fields.iter().enumerate() {
            fields.push(match row.fields.get(at) {
                Some(value) => self.converted(value.clone(), field.ty)?,
                None => Fragment::new("NULL".to_owned(), field.ty, Shape::Plain),
            });
        }
        let row = self.row(fields)?;
        let text = format!("{}::{}", row.text, self.type_name(ty)?);
        Ok(Some(Fragment { typed_fields: row.fields, ..Fragment::new(text, ty, Shape::Plain) }))
    }

    /// Converts a value as an explicit cast does.
    pub(super) fn converted(&mut self, piece: Fragment, ty: SqlType) -> SqlResult<Fragment> {
        if let Some(row) = self.typed_row(&piece, ty)? {
            return Ok(row);
        }
        let stand = self.binder.explicit_cast(piece.stand.clone(), ty, None, None)?;
        self.fitted(piece, &stand)
    }

    /// Prints a comparison of two row constructors, given their corresponding fields.
    fn row_comparison(&mut self, name: &str, pairs: Vec<Vec<Fragment>>) -> SqlResult<Fragment> {
        if matches!(name, "=" | "<>") {
            let tests = pairs.into_iter().map(|pair| self.operation(name, pair));
            let tests = tests.collect::<SqlResult<Vec<_>>>()?;
            return Ok(self.logic(if name == "=" { "AND" } else { "OR" }, &tests));
        }
        let mut rows: [Vec<Fragment>; 2] = Default::default();
        for pair in pairs {
            for (row, field) in rows.iter_mut().zip(self.coerced_operands(name, pair)?.0) {
                row.push(field);
            }
        }
        let [left, right] = rows;
        let text = format!("({} {name} {})", self.row(left)?.text, self.row(right)?.text);
        Ok(Fragment::new(text, SqlType::Bool, Shape::Quantified))
    }

    fn distinct_from(&mut self, sides: Vec<Fragment>) -> SqlResult<Fragment> {
        if let Some(pairs) = field_pairs(&sides) {
            let tests = pairs.into_iter().map(|pair| self.distinct_from(pair));
            let tests = tests.collect::<SqlResult<Vec<_>>>()?;
            let test = tests.into_iter().reduce(|left, right| self.logic("OR", &[left, right]));
            return test.ok_or_else(|| unknown("an empty row"));
        }
        let (sides, _) = self.coerced_operands("=", sides)?;
        let sides: Vec<_> = sides.iter().map(|side| self.within(side, Enclosing::Other)).collect();
        Ok(self.test(sides.join(" IS DISTINCT FROM ")))
    }

    fn logic(&self, word: &'static str, parts: &[Fragment]) -> Fragment {
        let parts = parts.iter().map(|part| self.within(part, Enclosing::Logic(word)));
        let text = match word {
            "NOT" => format!("NOT {}", parts.collect::<String>()),
            word => parts.collect::<Vec<_>>().join(&format!(" {word} ")),
        };
        Fragment::new(self.enclosed(text), SqlType::Bool, Shape::Logic(word))
    }

    fn negated(&self, piece: Fragment, is: bool) -> Fragment {
        if is { self.logic("NOT", &[piece]) } else { piece }
    }

    fn test(&self, text: String) -> Fragment {
        Fragment::new(self.enclosed(text), SqlType::Bool, Shape::Test)
    }

    /// Prints a flattened chain of AND or OR.
    fn joined_by(
        &mut self,
        connective: Connective,
        left: &syntax::Expr,
        right: &syntax::Expr,
    ) -> SqlResult<Fragment> {
        let word = connective.keyword();
        let mut all = vec![right];
        let mut first = left;
        while let syntax::Expr::Logic { left, connective: own, right } = first.bare()
            && *own == connective
        {
            all.push(right);
            first = left;
        }
        all.push(first);
        let parts = all.into_iter().rev().map(|part| self.expr(part));
        let mut parts = parts.collect::<SqlResult<Vec<_>>>()?;
        // An operand that merged into the chain would no longer match its group key. Parentheses
        // do not keep the first one apart, but a cast to its own type does.
        for (at, part) in parts.iter_mut().enumerate() {
            if self.has_logic_key && part.shape == Shape::Logic(word) {
                let text = self.within(part, Enclosing::Other);
                let cast = if at == 0 { "::boolean" } else { "" };
                *part = Fragment::new(text + cast, SqlType::Bool, Shape::Plain);
            }
        }
        Ok(self.logic(word, &parts))
    }

    /// Prints an expression.
    pub(super) fn expr(&mut self, expr: &syntax::Expr) -> SqlResult<Fragment> {
        use syntax::Expr as E;
        sql_values::stack::grow_stack(|| match expr {
            E::Nested(inner) => self.expr(inner),
            E::Identifier(ident) => self.column(std::slice::from_ref(&ident.name), expr),
            E::Qualified(idents) => self.column(&names_of(idents), expr),
            E::WholeRow(table) => {
                let row = self.row_name(&table.name).filter(|_| !self.is_bare);
                let (name, _) = row.ok_or_else(|| unknown(format!("{}.*", table.name)))?;
                Ok(Fragment::new(format!("{name}.*"), self.binder.expr(expr)?.ty(), Shape::Column))
            }
            E::Literal(_) | E::TypedLiteral { .. } | E::Interval { .. } => self.literal(expr),
            E::Logic { left, connective, right } => self.joined_by(*connective, left, right),
            E::Not(operand) => {
                let piece = self.expr(operand)?;
                Ok(self.logic("NOT", &[piece]))
            }
            E::Infix { left, operator, right } => {
                self.binary(left, catalog_operator(&operator.name), right)
            }
            E::Prefix { operator, operand } => {
                if is_literal(expr) && matches!(self.binder.expr(expr)?, Expr::Const(..)) {
                    return self.literal(expr);
                }
                let piece = self.expr(operand)?;
                self.operation(catalog_operator(&operator.name), vec![piece])
            }
            E::Is { operand, negated, test } => self.written_test(operand, *test, *negated),
            E::DistinctFrom { left, negated, right, position: _ } => {
                let sides = vec![self.expr(left)?, self.expr(right)?];
                let test = self.distinct_from(sides)?;
                Ok(self.negated(test, *negated))
            }
            E::InList { value, negated, list, position: _ } => self.in_list(value, list, *negated),
            E::InQuery { value, negated, query } => {
                let value = self.expr(value)?;
                let test = self.against(&value, "IN", query)?;
                Ok(self.negated(test, *negated))
            }
            E::Between { value, negated, is_symmetric, low, high, position: _ } => {
                let one = self.between(value, [low, high], *negated)?;
                if !is_symmetric {
                    return Ok(one);
                }
                let other = self.between(value, [high, low], *negated)?;
                Ok(self.logic(if *negated { "AND" } else { "OR" }, &[one, other]))
            }
            E::Pattern(pattern) => self.pattern(pattern),
            E::Quantified { left, operator, all, right } => {
                let word = if *all { "ALL" } else { "ANY" };
                self.quantified(left, catalog_operator(&operator.name), right, word)
            }
            E::Cast { operand, ty, position: _ } => self.written_cast(expr, operand, ty),
            E::Collate { operand, collation: _ } => {
                let value = self.expr(operand)?;
                let value = self.settled(value)?;
                self.collated(expr, value)
            }
            E::Case(case) => self.case(case),
            E::Exists { negated, query } => {
                let text = format!("(EXISTS ({}))", self.inner(query)?);
                let test = Fragment::new(text, SqlType::Bool, Shape::Test);
                Ok(self.negated(test, *negated))
            }
            E::Subquery(query) => {
                let ty = self.binder.expr(expr)?.ty();
                Ok(Fragment::new(format!("({})", self.inner(query)?), ty, Shape::Test))
            }
            E::ArrayQuery { query, position: _ } => {
                let ty = self.binder.expr(expr)?.ty();
                Ok(Fragment::new(format!("ARRAY({})", self.inner(query)?), ty, Shape::Plain))
            }
            E::Array(elements) => {
                let elements = elements.iter().map(|element| self.expr(element));
                let elements = elements.collect::<SqlResult<Vec<_>>>()?;
                let elements = self.alike(elements, "ARRAY")?;
                self.array(elements)
            }
            E::Row(fields) => {
                let fields = fields.iter().map(|field| self.expr(field));
                let fields = fields.collect::<SqlResult<Vec<_>>>()?;
                self.row(fields)
            }
            E::Call(call) => self.call(call),
            E::ValueFunction(word) => {
                let ty = self.binder.expr(expr)?.ty();
                Ok(Fragment::new(word.name.to_uppercase(), ty, Shape::Plain))
            }
            E::Form(form) => self.form(expr, form),
            E::Access { root, steps } => self.part(expr, root, steps),
        })
    }

    fn binary(
        &mut self,
        left: &syntax::Expr,
        name: &str,
        right: &syntax::Expr,
    ) -> SqlResult<Fragment> {
        let mut first = self.expr(left)?;
        if let (syntax::Expr::Subquery(query), false) = (right.bare(), first.fields.is_empty()) {
            return self.against(&first, name, query);
        }
        let mut second = self.expr(right)?;
        if name.eq_ignore_ascii_case("overlaps") {
            let fields = first.fields.into_iter().chain(second.fields).collect();
            let (_, ty, fields) = self.fitting(&Callee::built_in("overlaps"), fields, false)?;
            let [a, b, c, d] = fields.as_slice() else { return Err(unknown(name)) };
            let text = format!("(({}, {}) OVERLAPS ({}, {}))", a.text, b.text, c.text, d.text);
            return Ok(Fragment::new(text, ty, Shape::Call));
        }
        second = self.as_collated_array(right, second, first.ty)?;
        first = self.as_collated_array(left, first, second.ty)?;
        self.operation(name, vec![first, second])
    }

    /// Prints `'…' COLLATE c` again as an array if the other operand makes it one.
    fn as_collated_array(
        &mut self,
        written: &syntax::Expr,
        piece: Fragment,
        wanted: SqlType,
    ) -> SqlResult<Fragment> {
        match written.bare() {
            whole @ syntax::Expr::Collate { operand: expr, .. }
                if matches!(**expr, syntax::Expr::Literal(_)) && wanted.element().is_some() =>
            {
                let value = self.expr(expr)?;
                let value = self.converted(value, wanted.base())?;
                Ok(Fragment {
                    stand: value.stand.clone(),
                    ty: value.ty,
                    ..self.collated(whole, value)?
                })
            }
            _ => Ok(piece),
        }
    }

    fn literal(&mut self, expr: &syntax::Expr) -> SqlResult<Fragment> {
        let bound = self.binder.expr(expr)?;
        match &bound {
            Expr::Const(value, ty) => self.constant(value, *ty),
            Expr::Cast { .. } => {
                let open = Fragment::new(String::new(), SqlType::Unknown, Shape::Constant);
                self.fitted(open, &bound)
            }
            _ => Err(unknown("this constant")),
        }
    }

    /// Prints IS or IS NOT, with the keywords after it.
    fn written_test(
        &mut self,
        operand: &syntax::Expr,
        test: Test,
        negated: bool,
    ) -> SqlResult<Fragment> {
        let mut piece = self.expr(operand)?;
        if matches!(test, Test::Null | Test::Normalized(_)) {
            piece = self.settled(piece)?;
        }
        let not = if negated { " NOT" } else { "" };
        let start = format!("{} IS{not}", self.within(&piece, Enclosing::Other));
        Ok(self.test(match test {
            Test::Null => format!("{start} NULL"),
            Test::Truth(true) => format!("{start} TRUE"),
            Test::Truth(false) => format!("{start} FALSE"),
            Test::Unknown => format!("{start} UNKNOWN"),
            Test::Normalized(form) => {
                let form = form.map_or(String::new(), |form| format!("{form} "));
                let text = format!("({start} {form}NORMALIZED)");
                return Ok(Fragment::new(text, SqlType::Bool, Shape::Call));
            }
            Test::Json { kind, unique_keys } => {
                let kind = kind.map_or("", |kind| match kind {
                    JsonKind::Value => " VALUE",
                    JsonKind::Object => " OBJECT",
                    JsonKind::Array => " ARRAY",
                    JsonKind::Scalar => " SCALAR",
                });
                let keys = match unique_keys {
                    None => "",
                    Some(true) => " WITH UNIQUE KEYS",
                    Some(false) => " WITHOUT UNIQUE KEYS",
                };
                format!("{start} JSON{kind}{keys}")
            }
        }))
    }

    fn pattern(&mut self, written: &Pattern) -> SqlResult<Fragment> {
        let value = self.expr(&written.value)?;
        let mut pattern = self.expr(&written.pattern)?;
        if let Some(function) = written.translation() {
            let mut args = vec![pattern];
            args.extend(written.escape.as_ref().map(|escape| self.expr(escape)).transpose()?);
            pattern = self.invoked(function, args)?;
        }
        self.operation(written.operator(), vec![value, pattern])
    }

    /// Prints a row constructor. Untyped constants stay untyped, because the row's use types them.
    pub(super) fn row(&self, parts: Vec<Fragment>) -> SqlResult<Fragment> {
        let mut texts = Vec::with_capacity(parts.len());
        for part in &parts {
            // Without a cast, the constructor would expand a whole row into its columns.
            texts.push(match part.is_whole_row() {
                true => format!("{}::{}", part.text, self.type_name(part.ty)?),
                false => part.clone().into_item().text,
            });
        }
        let text = format!("ROW({})", texts.join(", "));
        Ok(Fragment { fields: parts, ..Fragment::new(text, SqlType::Record, Shape::Plain) })
    }

    fn array(&mut self, elements: Vec<Fragment>) -> SqlResult<Fragment> {
        let Some(first) = elements.first() else { return Err(unknown("an empty array")) };
        let ty = match first.ty {
            array if array.adds_dimension() => array,
            element => element.array().ok_or_else(|| unknown("this array"))?,
        };
        let texts: Vec<&str> = elements.iter().map(|element| element.text.as_str()).collect();
        Ok(Fragment::new(format!("ARRAY[{}]", texts.join(", ")), ty, Shape::Plain))
    }

    /// BETWEEN, as two comparisons.
    fn between(
        &mut self,
        value: &syntax::Expr,
        [low, high]: [&syntax::Expr; 2],
        negated: bool,
    ) -> SqlResult<Fragment> {
        let (first, second) = if negated { ("<", ">") } else { (">=", "<=") };
        let sides = vec![self.expr(value)?, self.expr(low)?];
        let above = self.operation(first, sides)?;
        let sides = vec![self.expr(value)?, self.expr(high)?];
        let below = self.operation(second, sides)?;
        Ok(self.logic(if negated { "OR" } else { "AND" }, &[above, below]))
    }

    /// Prints IN. Items that read columns become separate comparisons.
    fn in_list(
        &mut self,
        value: &syntax::Expr,
        list: &[syntax::Expr],
        negated: bool,
    ) -> SqlResult<Fragment> {
        let (name, word, joined) = match negated {
            true => ("<>", "ALL", "AND"),
            false => ("=", "ANY", "OR"),
        };
        let value = self.expr(value)?;
        let mut items = Vec::with_capacity(list.len());
        for item in list {
            // For rows the two forms differ in meaning, so the test must be the binder's own.
            let is_reading = if value.is_written_row() {
                let bound = self.binder.expr(item)?;
                self.binder.levels.last().is_some_and(|level| level.is_read_by(&bound))
            } else {
                reads(item)
            };
            items.push((self.expr(item)?, is_reading));
        }
        let plain = || items.iter().filter(|(_, is_reading)| !is_reading).map(|(item, _)| item);
        let types: Vec<_> = [&value].into_iter().chain(plain()).map(|it| (it.ty, None)).collect();
        let is_array = types.len() > 2 && value.fields.is_empty() && value.ty.element().is_none();
        // Without a common type, the items are compared one by one.
        let common = is_array.then(|| self.binder.resolver.common_type(&types, "IN").ok());
        let mut tests = Vec::new();
        if let Some(common) = common.flatten() {
            let mut fitted = Vec::with_capacity(types.len());
            for element in plain() {
                let stand = self.binder.common(element.stand.clone(), common, "IN", None)?;
                fitted.push(self.fitted(element.clone(), &stand)?);
            }
            let array = self.array(fitted)?;
            tests.push(self.among(value.clone(), name, array, word)?);
            items.retain(|(_, is_reading)| *is_reading);
        }
        for (item, _) in items {
            let mut sides = vec![value.clone(), item];
            // IN compares two constructors field by field, whereas `=` would heed their casts.
            if sides.iter().all(Fragment::is_written_row) {
                sides.iter_mut().for_each(|side| side.fields.append(&mut side.typed_fields));
            }
            tests.push(self.operation(name, sides)?);
        }
        let test = tests.into_iter().reduce(|left, right| self.logic(joined, &[left, right]));
        test.ok_or_else(|| unknown("an empty list"))
    }

    /// `value op ANY (array)`.
    fn among(
        &mut self,
        value: Fragment,
        name: &str,
        array: Fragment,
        word: &str,
    ) -> SqlResult<Fragment> {
        let element = array.ty.element().ok_or_else(|| unknown("a non-array operand"))?;
        let operator = self.binder.resolver.find_operator(name, &[value.ty, element], None)?;
        let side = |param: Option<ParamType>, own: SqlType| match param {
            Some(ParamType::Exact(ty)) => ty,
            _ => own,
        };
        let own = if value.is_open() { element } else { value.ty };
        let stand =
            self.binder.common(value.stand.clone(), side(operator.left, own), "ANY", None)?;
        let value = self.fitted(value, &stand)?;
        let wanted = side(Some(operator.right), element);
        let array = match wanted.base() == element.base() || wanted == SqlType::Record {
            true => array,
            false => self.cast(array, wanted.array().ok_or_else(|| unknown("this array"))?)?,
        };
        let value = self.within(&value, Enclosing::Other);
        let array = self.within(&array, Enclosing::Other);
        let name = self.operator_called(&operator)?;
        let text = self.enclosed(format!("{value} {name} {word} ({array})"));
        Ok(Fragment::new(text, SqlType::Bool, Shape::Quantified))
    }

    fn quantified(
        &mut self,
        value: &syntax::Expr,
        name: &str,
        right: &syntax::Expr,
        word: &str,
    ) -> SqlResult<Fragment> {
        let right = right.bare();
        let value = self.expr(value)?;
        if let syntax::Expr::Subquery(query) = right {
            let word = match (name, word) {
                ("=", "ANY") => "IN".to_owned(),
                (name, word) => format!("{name} {word}"),
            };
            return self.against(&value, &word, query);
        }
        let array = self.expr(right)?;
        let wanted = if value.is_open() { SqlType::Text } else { value.ty.base() };
        let mut array = self.as_collated_array(right, array, wanted.array().unwrap_or(wanted))?;
        if array.is_open() {
            let ty = self.binder.untyped_array_type(name, value.ty, &array.stand);
            let stand = self.binder.common(array.stand.clone(), ty, "ANY", None)?;
            array = self.fitted(array, &stand)?;
        }
        self.among(value, name, array, word)
    }

    /// `(value IN ( SELECT …))`.
    fn against(
        &mut self,
        value: &Fragment,
        word: &str,
        query: &syntax::Query,
    ) -> SqlResult<Fragment> {
        let mut value = value.clone();
        if value.fields.iter().any(Fragment::is_open) {
            // A constant in the row takes its type from the subquery's column.
            let operator = word.split(' ').next().filter(|name| *name != "IN").unwrap_or("=");
            let (_, columns) = self.binder.bind_inner_query(query)?;
            // A subquery may also return the whole row in one column.
            let is_by_field = columns.len() == value.fields.len();
            for (field, column) in value.fields.iter_mut().zip(columns) {
                if is_by_field && field.is_open() {
                    let other = Fragment::new(String::new(), column.ty, Shape::Column);
                    let (mut sides, _) =
                        self.coerced_operands(operator, vec![field.clone(), other])?;
                    *field = sides.swap_remove(0);
                }
            }
            value = self.row(value.fields)?;
        }
        let value = match &value.text {
            text if value.ty == SqlType::Record => text.trim_start_matches("ROW").to_owned(),
            text => text.clone(),
        };
        let text = format!("({value} {word} ({}))", self.inner(query)?);
        Ok(Fragment::new(text, SqlType::Bool, Shape::Test))
    }

    fn case(&mut self, case: &syntax::Case) -> SqlResult<Fragment> {
        let mut text = self.line("CASE", 0, ITEM, 0);
        let operand = case.operand.as_ref().map(|operand| self.expr(operand)).transpose()?;
        if let Some(operand) = &operand {
            text.push_str(&format!(" {}", operand.text));
        }
        let mut whens = Vec::new();
        let mut results = Vec::new();
        for (condition, result) in &case.branches {
            let condition = self.expr(condition)?;
            whens.push(match &operand {
                None => condition.text,
                Some(operand) => {
                    let stands =
                        vec![(operand.stand.clone(), None), (condition.stand.clone(), None)];
                    let (_, fitted, _) = self.binder.resolve_operator("=", stands, None)?;
                    match condition.is_open() {
                        true => self.fitted(condition, &fitted[1])?.text,
                        false => condition.text,
                    }
                }
            });
            results.push(self.expr(result)?);
        }
        let has_else = case.otherwise.is_some();
        if let Some(otherwise) = &case.otherwise {
            let otherwise = self.expr(otherwise)?;
            results.insert(0, otherwise);
        }
        let mut results = self.alike(results, "CASE")?;
        let ty = results.first().map_or(SqlType::Text, |result| result.ty);
        let last = match has_else {
            true => results.remove(0).text,
            false => format!("NULL::{}", self.type_name(ty)?),
        };
        for (when, result) in whens.iter().zip(&results) {
            text.push_str(&self.line("WHEN ", 0, 0, 0));
            text.push_str(&format!("{when} THEN {}", result.text));
        }
        text.push_str(&self.line("ELSE ", 0, 0, 0));
        text.push_str(&last);
        text.push_str(&self.line("END", -ITEM, 0, 0));
        Ok(Fragment::new(text, ty, Shape::Plain))
    }

    /// Prints an ARRAY constructor under a cast to `ty`.
    fn typed_array(
        &mut self,
        array: &[syntax::Expr],
        element: SqlType,
        ty: SqlType,
    ) -> SqlResult<Fragment> {
        if array.is_empty() {
            let text = format!("ARRAY[]::{}", self.type_name(ty)?);
            return Ok(Fragment::new(text, ty, Shape::Plain));
        }
        let mut items = Vec::with_capacity(array.len());
        for item in array {
            items.push(match item {
                syntax::Expr::Array(inner) => {
                    sql_values::stack::grow_stack(|| self.typed_array(inner, element, ty))?
                }
                _ => self.expr(item)?,
            });
        }
        // Array elements add a dimension.
        let is_nested = items.iter().any(|item| item.ty.is_part_of_array_of(element));
        let part = if is_nested { ty } else { element };
        let items = items.into_iter().map(|item| self.converted(item, part));
        let items = items.collect::<SqlResult<_>>()?;
        self.array(items)
    }

    fn written_cast(
        &mut self,
        whole: &syntax::Expr,
        input: &syntax::Expr,
        ty: &TypeName,
    ) -> SqlResult<Fragment> {
        let ty = match self.binder.type_of(ty) {
            Ok(ty) => ty,
            // A cast to `anyarray` keeps its operand's type.
            Err(_) => self.binder.expr(whole)?.ty(),
        };
        let inner = input.bare();
        if let (syntax::Expr::Array(array), Some(element)) = (inner, ty.element()) {
            let array = self.typed_array(array, element, ty.underlying())?;
            return if matches!(ty, SqlType::Domain(_)) { self.cast(array, ty) } else { Ok(array) };
        }
        let piece = self.expr(input)?;
        if let Some(row) = self.typed_row(&piece, ty)? {
            return Ok(row);
        }
        if matches!(inner, syntax::Expr::WholeRow(_)) || piece.is_open() && ty == SqlType::Record {
            // Without the cast, a select list would expand the row into its columns, and NULL
            // would become text.
            let text = format!("{}::{}", piece.text, self.type_name(ty)?);
            return Ok(Fragment::new(text, ty, Shape::Plain));
        }
        if piece.ty == ty {
            return Ok(piece);
        }
        if piece.is_open() {
            let bound = self.binder.expr(whole)?;
            return self.fitted(piece, &bound);
        }
        self.cast(piece, ty)
    }
}

/// Returns whether this is a literal, apart from parentheses and minus signs.
fn is_literal(mut expr: &syntax::Expr) -> bool {
    while let syntax::Expr::Prefix { operator, operand } = expr.bare()
        && operator.name == "-"
    {
        expr = operand;
    }
    matches!(expr.bare(), syntax::Expr::Literal(_))
}

/// The schema in `schema.table.column`.
fn table_schema(parts: &[String]) -> Option<&str> {
    match parts {
        [.., schema, _, _] => Some(schema),
        _ => None,
    }
}

/// Returns whether the expression reads a column.
fn reads(expr: &syntax::Expr) -> bool {
    let found = walk::expressions(expr, |part| match part {
        syntax::Expr::Identifier(_) | syntax::Expr::Qualified(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
