//! Converts calls, windows and phrases.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::{Converter, is_bare, near};
use crate::dialect::json_clauses::{QUERY, QUERY_ALIAS};
use crate::name::{self, is_marker};
use crate::parts::VARIADIC;
use crate::syntax::{
    Argument, Call, Clause, Expr, Form, FormKind, Frame, FrameBound, FrameExclude, FrameUnit,
    JsonKind, Operand, Over, Test, Window,
};
use crate::{other_dialects, phrase};

impl Converter<'_> {
    pub(super) fn function(&mut self, function: ast::Function) -> SqlResult<Expr> {
        if !self.is_stored {
            other_dialects::function(&function)?;
        }
        let ast::Function {
            name,
            uses_odbc_syntax,
            parameters,
            args,
            within_group,
            filter,
            null_treatment,
            over,
        } = function;
        self.refuse(&[(uses_odbc_syntax, "{"), (parameters != FunctionArguments::None, "(")])?;
        self.refuse_any(null_treatment)?;
        // Only a list of arguments can have further clauses.
        let list = match (args, name.0.as_slice()) {
            (FunctionArguments::List(list), _) => list,
            (FunctionArguments::None, [ast::ObjectNamePart::Identifier(word)]) => {
                return Ok(Expr::ValueFunction(self.ident(word.clone())));
            }
            (FunctionArguments::Subquery(query), [ast::ObjectNamePart::Identifier(word)])
                if word.value.eq_ignore_ascii_case("array") =>
            {
                let position = self.place(word.span);
                return Ok(Expr::ArrayQuery { query: self.subquery(query)?, position });
            }
            _ => return Err(near(&name.to_string())),
        };
        let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        let mut call = self.plain_call(name, args)?;
        call.is_distinct = duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
        for clause in clauses {
            match clause {
                ast::FunctionArgumentClause::OrderBy(keys) => call.order = self.order(keys)?,
                other => return Err(SqlError::unsupported(other).at_if(call.name.position)),
            }
        }
        call.within_group = self.order(within_group)?;
        call.filter = self.optional(filter.map(|it| *it))?;
        call.over = match over {
            None => None,
            Some(ast::WindowType::NamedWindow(name)) => Some(Over::Named(self.ident(name))),
            Some(ast::WindowType::WindowSpec(spec)) => {
                Some(Over::Window(Box::new(self.window(spec)?)))
            }
        };
        Ok(Expr::Call(call))
    }

    /// Converts a call that has only a name and arguments.
    pub(super) fn plain_call(
        &mut self,
        mut name: ast::ObjectName,
        args: Vec<FunctionArg>,
    ) -> SqlResult<Box<Call>> {
        // Earlier releases read only the schema and the function of an overlong name.
        if self.is_stored && name.0.len() > 3 {
            name.0.drain(..name.0.len() - 2);
        }
        let is_bare = is_bare(&name);
        let name = self.name(name)?;
        let args = self.each(args, |this, arg| this.argument(arg, name.position))?;
        Ok(Box::new(Call {
            name,
            is_bare,
            args,
            is_distinct: false,
            order: Vec::new(),
            within_group: Vec::new(),
            filter: None,
            over: None,
        }))
    }

    /// Converts an argument of the call at `position`.
    fn argument(&mut self, argument: FunctionArg, position: Option<u32>) -> SqlResult<Argument> {
        let (name, value) = match argument {
            FunctionArg::Unnamed(value) => {
                return match value {
                    FunctionArgExpr::Expr(ast::Expr::Prefixed { prefix, value })
                        if phrase::is_start(&prefix) =>
                    {
                        let clauses = self.clauses(*value)?;
                        Ok(postfix(clauses).map_or_else(Argument::Clauses, Argument::Value))
                    }
                    FunctionArgExpr::Expr(value) => self.expr(value).map(Argument::Value),
                    FunctionArgExpr::Wildcard => Ok(Argument::Star),
                    FunctionArgExpr::QualifiedWildcard(table) => {
                        self.name(table).map(Argument::WholeRow)
                    }
                    FunctionArgExpr::WildcardWithOptions(_) => Err(near("*").at_if(position)),
                };
            }
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), operator: _ }
            | FunctionArg::ExprNamed {
                name: ast::Expr::Identifier(name),
                arg: FunctionArgExpr::Expr(value),
                operator: _,
            } => (name, self.expr(value)?),
            _ => return Err(SqlError::unsupported("this named argument").at_if(position)),
        };
        if is_marker(&name, VARIADIC) {
            return Ok(Argument::Variadic(value));
        }
        // In `VARIADIC name => array`, the quoted name follows the marker.
        let marked = name.value.strip_prefix(VARIADIC).filter(|_| name.quote_style.is_none());
        Ok(match marked.and_then(name::unquoted) {
            Some(name) => Argument::Named { name, is_variadic: true, value },
            None => Argument::Named { name: name::into_folded(name), is_variadic: false, value },
        })
    }

    /// Converts a phrase outside an argument list.
    pub(super) fn postfix(&mut self, phrase: ast::Expr) -> SqlResult<Expr> {
        postfix(self.clauses(phrase)?).map_err(|_| SqlError::unsupported("this SQL/JSON syntax"))
    }

    fn clauses(&mut self, phrase: ast::Expr) -> SqlResult<Vec<Clause>> {
        let mut clauses = Vec::new();
        for (words, operand) in phrase::into_parts(phrase) {
            let operand = match operand {
                // These parts only make a printed phrase valid.
                phrase::Operand::None if words.is_empty() || words == QUERY_ALIAS => continue,
                phrase::Operand::None => Operand::None,
                phrase::Operand::Name(name) => Operand::Name(name),
                phrase::Operand::Type(ty) => Operand::Type(Box::new(self.type_name(ty))),
                phrase::Operand::Expr(expr) => match *expr {
                    ast::Expr::Subquery(query) if words == QUERY => {
                        Operand::Query(self.subquery(query)?)
                    }
                    expr => Operand::Expr(self.expr(expr)?),
                },
            };
            clauses.push(Clause { words, operand });
        }
        Ok(clauses)
    }

    pub(super) fn window(&mut self, spec: ast::WindowSpec) -> SqlResult<Window> {
        let ast::WindowSpec { window_name, partition_by, order_by, window_frame } = spec;
        let excluded = window_name.as_ref().and_then(|name| self.removed.excluded(name));
        self.refuse(&[(excluded.is_some() && window_frame.is_none(), "exclude")])?;
        let (exclude, is_placeholder) = excluded.unwrap_or((FrameExclude::Nothing, false));
        let base = window_name.filter(|_| !is_placeholder).map(|name| self.ident(name));
        let partition_by = self.exprs(partition_by)?;
        let order_by = self.order(order_by)?;
        let frame = window_frame.map(|frame| self.frame(frame, exclude)).transpose()?;
        Ok(Window { base, partition_by, order_by, frame })
    }

    fn frame(&mut self, frame: ast::WindowFrame, exclude: FrameExclude) -> SqlResult<Frame> {
        let ast::WindowFrame { units, start_bound, end_bound } = frame;
        let unit = match units {
            ast::WindowFrameUnits::Rows => FrameUnit::Rows,
            ast::WindowFrameUnits::Range => FrameUnit::Range,
            ast::WindowFrameUnits::Groups => FrameUnit::Groups,
        };
        let start = self.frame_bound(start_bound)?;
        let end = end_bound.map(|bound| self.frame_bound(bound)).transpose()?;
        Ok(Frame { unit, start, end, exclude })
    }

    fn frame_bound(&mut self, bound: ast::WindowFrameBound) -> SqlResult<FrameBound> {
        let (offset, make): (_, fn(_) -> _) = match bound {
            ast::WindowFrameBound::CurrentRow => return Ok(FrameBound::CurrentRow),
            ast::WindowFrameBound::Preceding(offset) => (offset, FrameBound::Preceding),
            ast::WindowFrameBound::Following(offset) => (offset, FrameBound::Following),
        };
        // sqlparser takes every string here for an interval, but it must stay untyped.
        let offset = offset.map(|offset| match *offset {
            ast::Expr::Interval(interval) if interval.leading_field.is_none() => *interval.value,
            offset => offset,
        });
        self.optional(offset).map(make)
    }
}

/// Builds IS JSON or AT LOCAL. Gives back any other phrase.
fn postfix(mut clauses: Vec<Clause>) -> Result<Expr, Vec<Clause>> {
    let [Clause { operand: Operand::Expr(operand), .. }, first, rest @ ..] = &mut clauses[..]
    else {
        return Err(clauses);
    };
    let mut take = || std::mem::replace(operand, Expr::Row(Vec::new()));
    let negated = match first.words.as_str() {
        "AT LOCAL" => {
            let form = Form { kind: FormKind::AtLocal, args: vec![take()], first: 0 };
            return Ok(Expr::Form(Box::new(form)));
        }
        "IS JSON" => false,
        "IS NOT JSON" => true,
        _ => return Err(clauses),
    };
    let mut kind = None;
    let mut unique_keys = None;
    for clause in rest {
        match clause.words.as_str() {
            "VALUE" => kind = Some(JsonKind::Value),
            "OBJECT" => kind = Some(JsonKind::Object),
            "ARRAY" => kind = Some(JsonKind::Array),
            "SCALAR" => kind = Some(JsonKind::Scalar),
            "WITH UNIQUE KEYS" => unique_keys = Some(true),
            "WITHOUT UNIQUE KEYS" => unique_keys = Some(false),
            _ => return Err(clauses),
        }
    }
    Ok(Expr::Is { operand: Box::new(take()), negated, test: Test::Json { kind, unique_keys } })
}
