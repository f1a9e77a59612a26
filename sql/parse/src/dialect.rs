//! Wraps sqlparser's PostgreSQL dialect, replacing its operator parsing with PostgreSQL's rules.

pub(crate) mod json_clauses;
pub(crate) mod operators;
pub(crate) mod subquery;

use std::any::TypeId;
use std::cell::Cell;
use std::ops::ControlFlow;

use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sqlparser::ast::{Array, Expr, FunctionArguments, Visit, visit_expressions};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use crate::cancel;
use operators::Kind;

/// The dialect of one parser.
#[derive(Debug, Default)]
pub(crate) struct Postgres {
    own: PostgreSqlDialect,
    /// The current operator nesting depth, limited by [`operators`].
    pub(crate) depth: Cell<usize>,
    /// Makes the next `parse_prefix` call defer to sqlparser.
    is_asked: Cell<bool>,
}

impl Postgres {
    /// Parses an operand with sqlparser, which calls `parse_prefix` of this dialect first.
    fn primary(&self, parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
        // After any other error, sqlparser would try another reading.
        cancel::step(1).map_err(|_| ParserError::RecursionLimitExceeded)?;
        self.is_asked.set(true);
        let result = parser.parse_prefix();
        self.is_asked.set(false);
        result.map(tight)
    }

    /// Parses the operators after an expression's first operand. `parse_infix` only borrows that
    /// operand, and copying it at each level of nesting would take quadratic time.
    fn with_operators(
        &self,
        parser: &mut Parser<'_>,
        first: Expr,
        is_enclosed: bool,
    ) -> Result<Expr, ParserError> {
        let first = parser.parse_compound_expr(first, Vec::new())?;
        // Only sqlparser knows whether a COLLATE outside parentheses belongs to a column.
        if operators::precedence(parser, Kind::Any) == self.prec_unknown()
            || !is_enclosed && subquery::is_word(&parser.peek_token_ref().token, Keyword::COLLATE)
        {
            return Ok(first);
        }
        let whole = operators::rest(self, parser, first)?;
        match parser.peek_token_ref().token {
            // The caller would apply these to the whole expression.
            Token::Period | Token::LBracket => {
                parser.expected_ref("an operator", parser.peek_token_ref())
            }
            _ => Ok(whole),
        }
    }
}

/// Passes each expression in a tree of sqlparser to `visit`, until that fails. The callback has one
/// type, because each visitor compiles the traversal again for several hundred kinds of node.
pub(crate) fn each_expression(
    tree: &impl Visit,
    visit: &mut dyn FnMut(&Expr) -> SqlResult<()>,
) -> SqlResult<()> {
    grow_stack(|| visit_expressions(tree, until_error(visit))).break_value().map_or(Ok(()), Err)
}

fn until_error(
    visit: &mut dyn FnMut(&Expr) -> SqlResult<()>,
) -> impl FnMut(&Expr) -> ControlFlow<SqlError> {
    |expr| visit(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

/// Frees the spare capacity of vectors whose elements are large.
fn tight(mut expr: Expr) -> Expr {
    match &mut expr {
        Expr::Function(function) => {
            if let FunctionArguments::List(list) = &mut function.args {
                list.args.shrink_to_fit();
            }
        }
        Expr::Tuple(parts) | Expr::Array(Array { elem: parts, .. }) => parts.shrink_to_fit(),
        Expr::Case { conditions, .. } => conditions.shrink_to_fit(),
        _ => {}
    }
    expr
}

macro_rules! as_in_sqlparser {
    ($($name:ident),* $(,)?) => {
        $(fn $name(&self) -> bool {
            self.own.$name()
        })*
    };
}

impl Dialect for Postgres {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        if self.is_asked.take() {
            return None;
        }
        let before = &parser.get_current_token().token;
        // After these tokens, the caller may want an operand without the operators that follow it.
        let is_operand = *before == Token::Period
            || [Keyword::INTERVAL, Keyword::ANY, Keyword::SOME, Keyword::ALL]
                .into_iter()
                .any(|word| subquery::is_word(before, word));
        let is_enclosed = matches!(before, Token::LParen | Token::LBracket | Token::Comma);
        let first =
            operators::prefix(self, parser, Kind::Any).unwrap_or_else(|| self.primary(parser));
        Some(if is_operand {
            first
        } else {
            first.and_then(|first| self.with_operators(parser, first, is_enclosed))
        })
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        _precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        // Parse the whole operator chain now. The caller's loop would cost a clone of `left` per
        // operator.
        Some(operators::rest(self, parser, left.clone()))
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        let token = &parser.peek_token_ref().token;
        if subquery::is_word(token, Keyword::COLLATE) {
            // A column's definition has its collation after the default.
            return self.own.get_next_precedence(parser).or(Some(Ok(self.prec_unknown())));
        }
        Some(Ok(operators::precedence(parser, Kind::Any)))
    }

    fn prec_value(&self, level: Precedence) -> u8 {
        operators::level(level)
    }

    fn is_custom_operator_part(&self, _: char) -> bool {
        // `lexical` assembles operators by PostgreSQL's rules.
        false
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        self.own.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        self.own.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        self.own.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        self.own.is_identifier_part(ch)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        self.own.is_reserved_for_identifier(keyword)
    }

    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        if matches!(keyword, Keyword::CLUSTER | Keyword::VIEW) {
            return !subquery::is_word(&parser.peek_token_ref().token, Keyword::BY);
        }
        if matches!(
            keyword,
            Keyword::ANALYZE
                | Keyword::END
                | Keyword::EXCLUDE
                | Keyword::EXPLAIN
                | Keyword::LATERAL
                | Keyword::SELECT
                | Keyword::VALUES
        ) {
            let next = &parser.peek_token_ref().token;
            return matches!(next, Token::Comma | Token::RParen | Token::EOF)
                || subquery::is_word(next, Keyword::FROM);
        }
        // ON CONFLICT, FOR UPDATE and WINDOW may follow a query that has no FROM.
        !matches!(keyword, Keyword::ON | Keyword::FOR | Keyword::WINDOW)
            && self.own.is_column_alias(keyword, parser)
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        // Only other dialects begin a clause with this word.
        *keyword == Keyword::GLOBAL || self.own.is_table_alias(keyword, parser)
    }

    as_in_sqlparser!(
        supports_unicode_string_literal,
        supports_filter_during_aggregation,
        supports_group_by_expr,
        supports_alter_user_as_alter_role,
        allow_extract_custom,
        allow_extract_single_quotes,
        supports_create_index_with_clause,
        supports_explain_with_utility_options,
        supports_listen_notify,
        supports_exclude_constraint,
        supports_factorial_operator,
        supports_bitwise_shift_operators,
        supports_comment_on,
        supports_load_extension,
        supports_named_fn_args_with_colon_operator,
        supports_empty_projections,
        supports_nested_comments,
        supports_string_escape_constant,
        supports_array_typedef_with_brackets,
        supports_geometric_types,
        supports_order_by_using_operator,
        supports_set_names,
        supports_alter_column_type_using,
        supports_left_associative_joins_without_parens,
        supports_notnull_operator,
        supports_interval_options,
        supports_insert_table_alias,
        supports_create_table_like_parenthesized,
        supports_select_wildcard_with_alias,
        supports_comma_separated_trim,
        supports_xml_expressions,
        supports_aliased_function_args,
        supports_comment_optimizer_hint,
        supports_named_fn_args_with_assignment_operator,
        supports_cte_materialization,
        supports_add_column_if_not_exists,
    );
}
