//! Converts expressions.

use std::borrow::Cow;

use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sqlparser::ast::{self, BinaryOperator, Expr as E, Spanned, UnaryOperator};
use sqlparser::tokenizer::Location;

use super::{Converter, near, syntax_error};
use crate::dialect::operators::SYMMETRIC;
use crate::syntax::{
    Case, Connective, Expr, Form, FormKind, Literal, Operator, Pattern, PatternKind, Step,
    Subscript, Test, Value,
};
use crate::{phrase, types};

impl Converter<'_> {
    /// Converts an expression.
    pub(crate) fn expr(&mut self, expr: E) -> SqlResult<Expr> {
        match expr {
            E::Identifier(ident) => Ok(Expr::Identifier(self.ident(ident))),
            E::Value(value) => self.literal(value).map(Expr::Literal),
            // An error drops the rest of the tree, which needs the stack too (STACK-3).
            other => grow_stack(|| self.compound(other)),
        }
    }

    pub(super) fn exprs(&mut self, list: Vec<E>) -> SqlResult<Vec<Expr>> {
        self.each(list, Self::expr)
    }

    pub(super) fn optional(&mut self, expr: Option<E>) -> SqlResult<Option<Expr>> {
        expr.map(|expr| self.expr(expr)).transpose()
    }

    fn boxed(&mut self, expr: E) -> SqlResult<Box<Expr>> {
        self.expr(expr).map(Box::new)
    }

    /// Converts the expressions that begin with an operand. They form long chains, so this function
    /// keeps its frame small.
    fn compound(&mut self, expr: E) -> SqlResult<Expr> {
        match expr {
            E::BinaryOp { left, op, right } => self.chain(left, op, right),
            E::IsNull(operand) => self.test(operand, false, Test::Null),
            E::IsNotNull(operand) => self.test(operand, true, Test::Null),
            E::IsTrue(operand) => self.test(operand, false, Test::Truth(true)),
            E::IsNotTrue(operand) => self.test(operand, true, Test::Truth(true)),
            E::IsFalse(operand) => self.test(operand, false, Test::Truth(false)),
            E::IsNotFalse(operand) => self.test(operand, true, Test::Truth(false)),
            E::IsUnknown(operand) => self.test(operand, false, Test::Unknown),
            E::IsNotUnknown(operand) => self.test(operand, true, Test::Unknown),
            E::Cast { kind, expr, data_type, format } => {
                self.refuse(&[
                    (kind == ast::CastKind::TryCast, "try_cast"),
                    (kind == ast::CastKind::SafeCast, "safe_cast"),
                    (format.is_some(), "format"),
                ])?;
                self.cast(expr, data_type, kind == ast::CastKind::DoubleColon)
            }
            other => self.comparison(other),
        }
    }

    /// Converts the comparisons that are written with keywords.
    fn comparison(&mut self, expr: E) -> SqlResult<Expr> {
        match expr {
            E::IsDistinctFrom(left, right) => self.distinct_from(*left, false, *right),
            E::IsNotDistinctFrom(left, right) => self.distinct_from(*left, true, *right),
            E::IsNormalized { expr, form, negated } => {
                let form = form.map(|form| match form {
                    ast::NormalizationForm::NFC => "NFC",
                    ast::NormalizationForm::NFD => "NFD",
                    ast::NormalizationForm::NFKC => "NFKC",
                    ast::NormalizationForm::NFKD => "NFKD",
                });
                self.test(expr, negated, Test::Normalized(form))
            }
            E::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                let value = self.boxed(*expr)?;
                let list = self.exprs(list)?;
                let position = list.first().and_then(|first| self.operator_before(first));
                Ok(Expr::InList { value, negated, list, position })
            }
            E::In { expr, target: ast::InTarget::Subquery(query), negated, global: false } => {
                let value = self.boxed(*expr)?;
                Ok(Expr::InQuery { value, negated, query: self.subquery(query)? })
            }
            E::Between { expr, negated, low, high } => {
                let (is_symmetric, low) = match *low {
                    E::Prefixed { prefix, value } if prefix.value == SYMMETRIC => (true, *value),
                    low => (false, low),
                };
                let value = self.boxed(*expr)?;
                let low = self.boxed(low)?;
                let high = self.boxed(*high)?;
                let position = self.operator_before(&low);
                Ok(Expr::Between { value, negated, is_symmetric, low, high, position })
            }
            E::Like { negated, any: false, expr, pattern, escape_char } => {
                self.pattern(*expr, negated, PatternKind::Like, *pattern, escape_char)
            }
            E::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.pattern(*expr, negated, PatternKind::ILike, *pattern, escape_char)
            }
            E::SimilarTo { negated, expr, pattern, escape_char } => {
                self.pattern(*expr, negated, PatternKind::Similar, *pattern, escape_char)
            }
            E::AnyOp { left, compare_op, right, is_some: _ } => {
                self.quantified(*left, compare_op, false, *right)
            }
            E::AllOp { left, compare_op, right } => {
                self.quantified(*left, compare_op, true, *right)
            }
            other => self.operand(other),
        }
    }

    /// Converts names, constructors, subqueries and prefix operators.
    fn operand(&mut self, expr: E) -> SqlResult<Expr> {
        Ok(match expr {
            E::CompoundIdentifier(idents) => {
                Expr::Qualified(self.each(idents, |this, ident| Ok(this.ident(ident)))?)
            }
            E::QualifiedWildcard(table, star) => {
                self.place(star.0.span);
                Expr::WholeRow(Box::new(self.name(table)?))
            }
            E::Wildcard(_) => return Err(syntax_error("* is only allowed in a select list")),
            E::Nested(inner) => Expr::Nested(self.boxed(*inner)?),
            E::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax }) => {
                self.refuse(&[(uses_odbc_syntax, "{")])?;
                let ty = Box::new(self.type_name(data_type));
                Expr::TypedLiteral { ty, literal: self.literal(value)? }
            }
            E::Interval(interval) => self.interval(interval)?,
            E::UnaryOp { op: UnaryOperator::Not, expr } => Expr::Not(self.boxed(*expr)?),
            E::UnaryOp { op, expr } => {
                let name = match op {
                    UnaryOperator::Minus => "-",
                    UnaryOperator::Plus => "+",
                    UnaryOperator::BitwiseNot => "~",
                    UnaryOperator::PGAbs => "@",
                    UnaryOperator::PGSquareRoot => "|/",
                    UnaryOperator::PGCubeRoot => "||/",
                    other => {
                        let operand = self.expr(*expr)?;
                        let position = self.operator_before(&operand);
                        return Err(SqlError::unsupported(other).at_if(position));
                    }
                };
                self.prefix(name.into(), *expr)?
            }
            E::Prefixed { prefix, value } if phrase::is_start(&prefix) => self.postfix(*value)?,
            E::Prefixed { prefix, value } => self.prefix(prefix.value.into(), *value)?,
            E::Collate { expr, collation } => {
                let operand = self.boxed(*expr)?;
                Expr::Collate { operand, collation: Box::new(self.name(collation)?) }
            }
            E::Case { case_token, end_token, operand, conditions, else_result } => {
                let position = self.place(case_token.0.span);
                let operand = self.optional(operand.map(|it| *it))?;
                let branches =
                    self.each(conditions, |this, ast::CaseWhen { condition, result }| {
                        Ok((this.expr(condition)?, this.expr(result)?))
                    })?;
                let otherwise = self.optional(else_result.map(|it| *it))?;
                self.place(end_token.0.span);
                Expr::Case(Box::new(Case { operand, branches, otherwise, position }))
            }
            E::Exists { subquery, negated } => {
                Expr::Exists { negated, query: self.subquery(subquery)? }
            }
            E::Subquery(query) => Expr::Subquery(self.subquery(query)?),
            E::Array(ast::Array { elem, named: _ }) => Expr::Array(self.exprs(elem)?),
            E::Tuple(fields) => Expr::Row(self.exprs(fields)?),
            E::Function(function) => self.function(function)?,
            E::CompoundFieldAccess { root, access_chain } => self.access(*root, access_chain)?,
            other => self.form(other)?,
        })
    }

    /// Converts the functions with keywords among their arguments, and refuses all else.
    fn form(&mut self, expr: E) -> SqlResult<Expr> {
        let mut args = Vec::new();
        let (kind, first) = match expr {
            E::AtTimeZone { timestamp, time_zone } => {
                args.extend([*time_zone, *timestamp]);
                (FormKind::AtTimeZone, 1)
            }
            E::Extract { field, syntax: _, expr } => {
                args.push(*expr);
                let field = field.to_string().trim_matches(['\'', '"']).to_ascii_lowercase();
                (FormKind::Extract(field), 0)
            }
            E::Position { expr, r#in } => {
                args.extend([*r#in, *expr]);
                (FormKind::Position, 1)
            }
            E::Substring { expr, substring_from, substring_for, special, shorthand: false } => {
                let one = || E::value(ast::Value::Number("1".to_owned(), false));
                args.extend([*expr, substring_from.map_or_else(one, |from| *from)]);
                args.extend(substring_for.map(|count| *count));
                (if special { FormKind::SubstringSimilar } else { FormKind::Substring }, 0)
            }
            E::Trim { trim_where, trim_what, expr, trim_characters } => {
                let first = usize::from(trim_what.is_some());
                args.push(*expr);
                args.extend(trim_what.map(|characters| *characters));
                args.extend(trim_characters.into_iter().flatten());
                let kind = match trim_where {
                    None | Some(ast::TrimWhereField::Both) => FormKind::TrimBoth,
                    Some(ast::TrimWhereField::Leading) => FormKind::TrimLeading,
                    Some(ast::TrimWhereField::Trailing) => FormKind::TrimTrailing,
                };
                (kind, first)
            }
            E::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                args.extend([*expr, *overlay_what, *overlay_from]);
                args.extend(overlay_for.map(|count| *count));
                (FormKind::Overlay, 0)
            }
            other => {
                let error = SqlError::unsupported(format!("the expression {other}"));
                return Err(error.at_if(self.places.of_span(other.span())));
            }
        };
        Ok(Expr::Form(Box::new(Form { kind, args: self.exprs(args)?, first })))
    }

    pub(super) fn literal(&mut self, literal: ast::ValueWithSpan) -> SqlResult<Literal> {
        use ast::Value as V;
        let ast::ValueWithSpan { value, span } = literal;
        let position = self.place(span);
        let value = match value {
            V::Number(digits, _) => Value::Number(digits),
            V::SingleQuotedString(text)
            | V::EscapedStringLiteral(text)
            | V::UnicodeStringLiteral(text)
            | V::NationalStringLiteral(text)
            | V::DollarQuotedString(ast::DollarQuotedString { value: text, tag: _ }) => {
                Value::String(text)
            }
            V::SingleQuotedByteStringLiteral(digits) => Value::Bits(format!("b{digits}")),
            V::HexStringLiteral(digits) => Value::Bits(format!("x{digits}")),
            // This stands for a CURRENT OF that is not the whole WHERE of an UPDATE or DELETE.
            V::Boolean(_) if self.removed.current_of_at(span).is_some() => {
                return Err(near("current").at_if(position));
            }
            V::Boolean(value) => Value::Boolean(value),
            V::Null => Value::Null,
            V::Placeholder(text) => {
                let number = text.strip_prefix('$').and_then(|it| it.parse::<usize>().ok());
                let index = number.and_then(|number| number.checked_sub(1));
                Value::Parameter(index.ok_or_else(|| near(&text).at_if(position))?)
            }
            other => return Err(near(&other.to_string()).at_if(position)),
        };
        Ok(Literal { value, position, end: self.places.end_of(span) })
    }

    fn interval(&mut self, interval: ast::Interval) -> SqlResult<Expr> {
        let ty = types::of_interval(&interval);
        let ast::ValueWithSpan { value, span } = match *interval.value {
            E::Value(value) => value,
            other => {
                let error = syntax_error("an interval's value must be a string");
                return Err(error.at_if(self.expr(other)?.position()));
            }
        };
        let position = self.place(span);
        let text = match value {
            ast::Value::SingleQuotedString(text) | ast::Value::EscapedStringLiteral(text) => text,
            other => return Err(near(&other.to_string()).at_if(position)),
        };
        let invalid = || syntax_error("an interval cannot have these fields").at_if(position);
        Ok(Expr::Interval { ty: ty.ok_or_else(invalid)?, text, position })
    }

    /// Returns the position of the operator before an operand. sqlparser does not record it.
    fn operator_before(&self, operand: &Expr) -> Option<u32> {
        self.places.operator_before(operand.position()?)
    }

    /// Converts a chain of infix operators, which is as deep as it is long, without recursion.
    fn chain(&mut self, mut left: Box<E>, op: BinaryOperator, right: Box<E>) -> SqlResult<Expr> {
        let mut earlier = Vec::new();
        let mut expr = loop {
            match *left {
                E::BinaryOp { left: inner, op, right } => {
                    earlier.push((op, right));
                    left = inner;
                }
                first => break self.expr(first)?,
            }
        };
        for (op, right) in earlier.into_iter().rev().chain([(op, right)]) {
            let left = Box::new(expr);
            let right = self.boxed(*right)?;
            expr = match op {
                BinaryOperator::And => Expr::Logic { left, connective: Connective::And, right },
                BinaryOperator::Or => Expr::Logic { left, connective: Connective::Or, right },
                op => Expr::Infix { left, operator: self.infix(op, &right), right },
            };
        }
        Ok(expr)
    }

    fn infix(&self, op: BinaryOperator, right: &Expr) -> Operator {
        let name = match op {
            BinaryOperator::Eq => "=".into(),
            BinaryOperator::NotEq => "<>".into(),
            BinaryOperator::Lt => "<".into(),
            BinaryOperator::LtEq => "<=".into(),
            BinaryOperator::Gt => ">".into(),
            BinaryOperator::GtEq => ">=".into(),
            BinaryOperator::Plus => "+".into(),
            BinaryOperator::Minus => "-".into(),
            BinaryOperator::Multiply => "*".into(),
            BinaryOperator::Divide => "/".into(),
            BinaryOperator::Custom(symbol) => symbol.into(),
            BinaryOperator::PGCustomBinaryOperator(parts) => parts.join(".").into(),
            other => other.to_string().into(),
        };
        Operator { name, position: self.operator_before(right) }
    }

    fn prefix(&mut self, name: Cow<'static, str>, operand: E) -> SqlResult<Expr> {
        let operand = self.boxed(operand)?;
        let operator = Operator { name, position: self.operator_before(&operand) };
        Ok(Expr::Prefix { operator, operand })
    }

    fn test(&mut self, operand: Box<E>, negated: bool, test: Test) -> SqlResult<Expr> {
        Ok(Expr::Is { operand: self.boxed(*operand)?, negated, test })
    }

    fn cast(&mut self, operand: Box<E>, ty: ast::DataType, is_postfix: bool) -> SqlResult<Expr> {
        let outer = std::mem::replace(&mut self.end, Location::empty());
        let operand = self.boxed(*operand)?;
        let position = match is_postfix {
            true => self.places.operator_after(self.end),
            false => operand.position(),
        };
        self.end = self.end.max(outer);
        Ok(Expr::Cast { operand, ty: Box::new(self.type_name(ty)), position })
    }

    fn distinct_from(&mut self, left: E, negated: bool, right: E) -> SqlResult<Expr> {
        let left = self.boxed(left)?;
        let right = self.boxed(right)?;
        let position = self.operator_before(&right);
        Ok(Expr::DistinctFrom { left, negated, right, position })
    }

    fn pattern(
        &mut self,
        value: E,
        negated: bool,
        kind: PatternKind,
        pattern: E,
        escape: Option<Box<E>>,
    ) -> SqlResult<Expr> {
        let value = self.expr(value)?;
        let pattern = self.expr(pattern)?;
        let escape = self.optional(escape.map(|it| *it))?;
        let position = self.operator_before(&pattern);
        Ok(Expr::Pattern(Box::new(Pattern { value, negated, kind, pattern, escape, position })))
    }

    fn quantified(&mut self, left: E, op: BinaryOperator, all: bool, right: E) -> SqlResult<Expr> {
        let left = self.boxed(left)?;
        let right = self.boxed(right)?;
        Ok(Expr::Quantified { left, operator: self.infix(op, &right), all, right })
    }

    fn access(&mut self, root: E, chain: Vec<ast::AccessExpr>) -> SqlResult<Expr> {
        let root = self.expr(root)?;
        let mut steps = self.steps(chain).map_err(|error| error.at_if(root.position()))?;
        // In `schema.table.column[index]`, the parts before the subscript form one name.
        let count = steps.iter().take_while(|step| matches!(step, Step::Field(_))).count();
        let root = match root {
            Expr::Identifier(first) if count > 0 => {
                let rest = steps.drain(..count).filter_map(|step| match step {
                    Step::Field(part) => Some(part),
                    Step::Subscript(_) => None,
                });
                Expr::Qualified([first].into_iter().chain(rest).collect())
            }
            root => root,
        };
        Ok(Expr::Access { root: Box::new(root), steps })
    }

    pub(super) fn steps(&mut self, chain: Vec<ast::AccessExpr>) -> SqlResult<Vec<Step>> {
        use ast::AccessExpr::{Dot, Subscript as Brackets};
        self.each(chain, |this, step| match step {
            Dot(E::Identifier(field)) => Ok(Step::Field(this.ident(field))),
            Dot(_) => Err(SqlError::unsupported("this field of a value")),
            Brackets(ast::Subscript::Index { index }) => {
                Ok(Step::Subscript(Subscript::Index(this.expr(index)?)))
            }
            Brackets(ast::Subscript::Slice { lower_bound, upper_bound, stride }) => {
                this.refuse(&[(stride.is_some(), ":")])?;
                let lower = this.optional(lower_bound)?;
                let upper = this.optional(upper_bound)?;
                Ok(Step::Subscript(Subscript::Slice { lower, upper }))
            }
        })
    }
}
