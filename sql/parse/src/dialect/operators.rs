//! PostgreSQL's operator precedence and associativity.
//!
//! sqlparser gets the next token's binding power from [`precedence`] and parses it through
//! [`prefix`] and [`infix`]. All operands go through [`operand`], because sqlparser's loop differs
//! from PostgreSQL in three ways: it binds COLLATE before considering prefix operators, it has no
//! non-associative operators, and it allows any expression as BETWEEN's lower bound.
//!
//! Levels, from lowest to highest: OR; AND; NOT; IS, ISNULL, NOTNULL; comparisons; BETWEEN, IN,
//! LIKE, ILIKE, SIMILAR; all other infix and prefix operators; `+ -`; `* / %`; `^`; AT TIME ZONE;
//! COLLATE; unary `-` and `+`; subscripts; `::`; dots. The levels from IS to LIKE are
//! non-associative: `a < b < c` fails at the second `<`. Forms that end in a parenthesis or keyword
//! (`IN (…)`, `= ANY (…)`, `IS NULL`) may be followed by an operator of the same level.
//!
//! The tests check all pairs against `testdata/precedence.tsv`.

use sql_values::stack::grow_stack;
use sqlparser::ast::{
    self, BinaryOperator, CastKind, Expr, Ident, InTarget, Interval, TrimWhereField, UnaryOperator,
};
use sqlparser::dialect::Precedence;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::subquery::{self, is_word};
use super::{Postgres, json_clauses};
use crate::bounds::MAX_RECURSION;
use crate::phrase::Phrase;

const NONE: u8 = 0;
const OR: u8 = 10;
const AND: u8 = 20;
const NOT: u8 = 30;
const IS: u8 = 40;
const COMPARISON: u8 = 50;
const LIKE: u8 = 60;
const OTHER: u8 = 70;
const ADD: u8 = 80;
const MULTIPLY: u8 = 90;
const POWER: u8 = 100;
const AT: u8 = 110;
const COLLATE: u8 = 120;
const SIGN: u8 = 125;
const CAST: u8 = 140;
const PERIOD: u8 = 200;

/// The expressions allowed at a position in the grammar.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any expression.
    Any,
    /// A restricted expression, as in BETWEEN's lower bound. AND, OR, NOT, pattern matching, IN,
    /// BETWEEN, IS NULL, AT TIME ZONE and COLLATE need parentheses.
    Plain,
}

/// sqlparser's BETWEEN has no SYMMETRIC flag, so it is stored as a prefix operator on the lower
/// bound. No real operator has this name.
pub(crate) const SYMMETRIC: &str = "SYMMETRIC";

/// Maps sqlparser's named precedences to levels.
pub(crate) fn level(level: Precedence) -> u8 {
    match level {
        Precedence::Period => PERIOD,
        Precedence::DoubleColon => CAST,
        Precedence::AtTz => AT,
        Precedence::MulDivModOp => MULTIPLY,
        Precedence::PlusMinus => ADD,
        Precedence::Xor | Precedence::Ampersand | Precedence::Pipe | Precedence::PgOther => OTHER,
        Precedence::Caret => POWER,
        // A colon ends a slice bound and is not an operator.
        Precedence::Colon => NONE,
        Precedence::Between | Precedence::Like => LIKE,
        Precedence::Eq => COMPARISON,
        Precedence::Is => IS,
        Precedence::UnaryNot => NOT,
        Precedence::And => AND,
        Precedence::Or => OR,
    }
}

fn is_isnull(token: &Token) -> bool {
    matches!(token, Token::Word(word)
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// Returns the next token's binding power. Zero ends the expression.
pub(crate) fn precedence(parser: &Parser<'_>, kind: Kind) -> u8 {
    let token = &parser.peek_token_ref().token;
    let next = |ahead: usize, keyword| is_word(&parser.peek_nth_token_ref(ahead).token, keyword);
    let followed = parser.peek_nth_token_ref(1).token == Token::LParen;
    match token {
        Token::Word(word) if word.quote_style.is_none() => {
            if kind == Kind::Plain {
                let distinct = next(1, Keyword::DISTINCT)
                    || (next(1, Keyword::NOT) && next(2, Keyword::DISTINCT));
                return match word.keyword {
                    Keyword::IS if distinct => IS,
                    Keyword::OPERATOR if followed => named_level(parser),
                    _ => NONE,
                };
            }
            match word.keyword {
                Keyword::OR => OR,
                Keyword::AND => AND,
                Keyword::IS | Keyword::NOTNULL => IS,
                Keyword::BETWEEN | Keyword::IN | Keyword::LIKE | Keyword::ILIKE => LIKE,
                Keyword::SIMILAR if next(1, Keyword::TO) => LIKE,
                Keyword::NOT => {
                    let words = [
                        Keyword::BETWEEN,
                        Keyword::IN,
                        Keyword::LIKE,
                        Keyword::ILIKE,
                        Keyword::SIMILAR,
                    ];
                    if words.into_iter().any(|word| next(1, word)) { LIKE } else { NONE }
                }
                Keyword::OPERATOR if followed => named_level(parser),
                Keyword::OVERLAPS => OTHER,
                Keyword::AT if next(1, Keyword::TIME) && next(2, Keyword::ZONE) => AT,
                Keyword::AT if next(1, Keyword::LOCAL) => AT,
                Keyword::COLLATE => COLLATE,
                _ if is_isnull(token) => IS,
                _ => NONE,
            }
        }
        token => symbol_level(token),
    }
}

/// Returns the level of the `OPERATOR(…)` that comes next. Bound SQL writes the keyword in lower case
/// for a user's operator that was written as a bare symbol, and keeps that symbol's level.
fn named_level(parser: &Parser<'_>) -> u8 {
    let word = |ahead: usize| match &parser.peek_nth_token_ref(ahead).token {
        Token::Word(word) => word.value.as_str(),
        _ => "",
    };
    match word(0) == "operator" && word(2).starts_with("pg_oid_") {
        true => symbol_level(&parser.peek_nth_token_ref(4).token),
        false => OTHER,
    }
}

fn symbol_level(token: &Token) -> u8 {
    match token {
        Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq => COMPARISON,
        Token::CustomBinaryOperator(_) => OTHER,
        Token::Plus | Token::Minus => ADD,
        Token::Mul | Token::Div | Token::Mod => MULTIPLY,
        Token::Caret => POWER,
        Token::DoubleColon => CAST,
        _ => NONE,
    }
}

/// Parses an operand, consuming operators that bind more tightly than `above`.
fn operand(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    above: u8,
    kind: Kind,
) -> Result<Expr, ParserError> {
    let depth = dialect.depth.get();
    if depth >= MAX_RECURSION {
        return Err(ParserError::RecursionLimitExceeded);
    }
    dialect.depth.set(depth + 1);
    let result = grow_stack(|| {
        let mut expr = match prefix(dialect, parser, kind) {
            Some(expr) => expr?,
            None => {
                let expr = dialect.primary(parser)?;
                parser.parse_compound_expr(expr, vec![])?
            }
        };
        while precedence(parser, kind) > above {
            expr = infix(dialect, parser, expr, kind)?;
        }
        Ok(expr)
    });
    dialect.depth.set(depth);
    result
}

/// Reads all operators that follow a left operand.
pub(crate) fn rest(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    left: Expr,
) -> Result<Expr, ParserError> {
    let mut expr = infix(dialect, parser, left, Kind::Any)?;
    while precedence(parser, Kind::Any) > NONE {
        expr = infix(dialect, parser, expr, Kind::Any)?;
    }
    Ok(expr)
}

/// Parses a prefix operator or special form. Returns `None` to defer to sqlparser.
pub(crate) fn prefix(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    kind: Kind,
) -> Option<Result<Expr, ParserError>> {
    let token = parser.peek_token_ref();
    let (op, above) = match &token.token {
        token if json_clauses::is_marker(token) => return Some(json_clauses::arguments(parser)),
        token if is_word(token, Keyword::NOT) => {
            return match kind {
                Kind::Any => Some(not(dialect, parser)),
                Kind::Plain => Some(unexpected(parser)),
            };
        }
        token if is_word(token, Keyword::OPERATOR) => {
            if parser.peek_nth_token_ref(1).token != Token::LParen {
                return None;
            }
            let above = if named_level(parser) == ADD { SIGN } else { OTHER };
            parser.advance_token();
            let prefix = operator_name(parser).map(|parts| parts.join("."));
            return Some(prefix.and_then(|prefix| {
                let value = Box::new(operand(dialect, parser, above, kind)?);
                Ok(Expr::Prefixed { prefix: Ident::new(prefix), value })
            }));
        }
        Token::Word(word) if is_name(word.keyword, parser) => {
            let name = parser.parse_identifier().map(Expr::Identifier);
            return Some(name.and_then(|name| parser.parse_compound_expr(name, vec![])));
        }
        // sqlparser forgets the precision.
        token if is_word(token, Keyword::INTERVAL) => {
            let open = &parser.peek_nth_token_ref(1).token;
            let digits = &parser.peek_nth_token_ref(2).token;
            let close = &parser.peek_nth_token_ref(3).token;
            return match (open, digits, close) {
                (Token::LParen, Token::Number(digits, _), Token::RParen) => {
                    let digits = digits.parse().ok()?;
                    Some(precise_interval(parser, digits))
                }
                _ => None,
            };
        }
        token if is_word(token, Keyword::TRIM) => {
            let side = match &parser.peek_nth_token_ref(2).token {
                token if is_word(token, Keyword::LEADING) => Some(TrimWhereField::Leading),
                token if is_word(token, Keyword::TRAILING) => Some(TrimWhereField::Trailing),
                token if is_word(token, Keyword::BOTH) => Some(TrimWhereField::Both),
                _ => None,
            };
            let next = &parser.peek_nth_token_ref(2 + usize::from(side.is_some())).token;
            return is_word(next, Keyword::FROM).then(|| trim_from(parser, side));
        }
        // A scalar query.
        Token::LParen if is_word(&parser.peek_nth_token_ref(1).token, Keyword::VALUES) => {
            return Some(subquery::scalar(parser));
        }
        Token::LParen if parser.peek_nth_token_ref(1).token == Token::LParen => {
            if !subquery::follows(parser, 1) {
                return None;
            }
            return Some(subquery::scalar(parser));
        }
        token if is_word(token, Keyword::POSITION) => {
            if parser.peek_nth_token_ref(1).token != Token::LParen {
                return None;
            }
            return Some(position(dialect, parser));
        }
        token if is_word(token, Keyword::SUBSTRING) => {
            return (parser.peek_nth_token_ref(1).token == Token::LParen)
                .then(|| substring(parser));
        }
        Token::Minus => (UnaryOperator::Minus, SIGN),
        Token::Plus => (UnaryOperator::Plus, SIGN),
        Token::CustomBinaryOperator(name) => match name.as_str() {
            "~" => (UnaryOperator::BitwiseNot, OTHER),
            "@" => (UnaryOperator::PGAbs, OTHER),
            "|/" => (UnaryOperator::PGSquareRoot, OTHER),
            "||/" => (UnaryOperator::PGCubeRoot, OTHER),
            name => {
                let prefix = Ident::new(name);
                parser.advance_token();
                return Some(
                    operand(dialect, parser, OTHER, kind)
                        .map(|value| Expr::Prefixed { prefix, value: Box::new(value) }),
                );
            }
        },
        _ => return None,
    };
    parser.advance_token();
    let operand = operand(dialect, parser, above, kind);
    Some(operand.map(|expr| Expr::UnaryOp { op, expr: Box::new(expr) }))
}

fn not(dialect: &Postgres, parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.advance_token();
    Ok(match operand(dialect, parser, NOT, Kind::Any)? {
        Expr::Exists { subquery, negated: false } => Expr::Exists { subquery, negated: true },
        expr => Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) },
    })
}

/// Parses one infix or postfix operator, including IS tests, casts and COLLATE.
fn infix(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    left: Expr,
    kind: Kind,
) -> Result<Expr, ParserError> {
    let level = precedence(parser, kind);
    let token = parser.next_token();
    let op = match &token.token {
        Token::Word(word) => match word.keyword {
            Keyword::OR => BinaryOperator::Or,
            Keyword::AND => BinaryOperator::And,
            Keyword::OVERLAPS => BinaryOperator::Overlaps,
            Keyword::OPERATOR => BinaryOperator::PGCustomBinaryOperator(operator_name(parser)?),
            _ => return form(dialect, parser, left, &token.token, kind),
        },
        Token::Eq => BinaryOperator::Eq,
        Token::Neq => BinaryOperator::NotEq,
        Token::Lt => BinaryOperator::Lt,
        Token::Gt => BinaryOperator::Gt,
        Token::LtEq => BinaryOperator::LtEq,
        Token::GtEq => BinaryOperator::GtEq,
        Token::Plus => BinaryOperator::Plus,
        Token::Minus => BinaryOperator::Minus,
        Token::Mul => BinaryOperator::Multiply,
        Token::Div => BinaryOperator::Divide,
        Token::Mod => BinaryOperator::Modulo,
        Token::Caret => BinaryOperator::PGExp,
        Token::CustomBinaryOperator(name) => BinaryOperator::Custom(name.clone()),
        Token::DoubleColon => {
            let data_type = parser.parse_data_type()?;
            let kind = CastKind::DoubleColon;
            let expr = Box::new(left);
            return Ok(Expr::Cast { kind, expr, data_type, format: None });
        }
        _ => return parser.expected("an operator", token),
    };
    if level > AND && quantifier(parser).is_some() {
        return match kind {
            Kind::Any => quantified(parser, left, op),
            Kind::Plain => unexpected(parser),
        };
    }
    let right = operand(dialect, parser, level, kind)?;
    not_associative(parser, level, kind)?;
    Ok(Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) })
}

/// `INTERVAL(digits) '…'`.
fn precise_interval(parser: &mut Parser<'_>, digits: u64) -> Result<Expr, ParserError> {
    for _ in 0..4 {
        parser.advance_token();
    }
    let value = Box::new(Expr::Value(parser.parse_value()?));
    Ok(Expr::Interval(Interval {
        value,
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: Some(digits),
    }))
}

/// `TRIM([side] FROM text [, characters])`.
fn trim_from(parser: &mut Parser<'_>, side: Option<TrimWhereField>) -> Result<Expr, ParserError> {
    for _ in 0..3 + usize::from(side.is_some()) {
        parser.advance_token();
    }
    let expr = Box::new(parser.parse_expr()?);
    let trim_what = match parser.consume_token(&Token::Comma) {
        true => Some(Box::new(parser.parse_expr()?)),
        false => None,
    };
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim { expr, trim_where: side, trim_what, trim_characters: None })
}

/// True if a keyword that can begin a special form is a name, judging by the next token.
fn is_name(keyword: Keyword, parser: &Parser<'_>) -> bool {
    let next = || &parser.peek_nth_token_ref(1).token;
    match keyword {
        Keyword::EXISTS | Keyword::TRIM => *next() != Token::LParen,
        Keyword::INTERVAL => matches!(next(), Token::Word(_) | Token::Plus | Token::Minus),
        _ => false,
    }
}

/// `POSITION(needle IN hay)`.
fn position(dialect: &Postgres, parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let expr = Box::new(operand(dialect, parser, NONE, Kind::Plain)?);
    parser.expect_keyword_is(Keyword::IN)?;
    let r#in = Box::new(operand(dialect, parser, NONE, Kind::Plain)?);
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Position { expr, r#in })
}

/// Builds a call with positional arguments and no clauses.
pub(crate) fn plain_call(name: Ident, args: Vec<Expr>) -> Expr {
    let arg = |arg| ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(arg));
    Expr::Function(ast::Function {
        name: ast::ObjectName::from(name),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(ast::FunctionArgumentList {
            duplicate_treatment: None,
            args: args.into_iter().map(arg).collect(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// `SUBSTRING(text …)` with FROM and FOR in any order, with SIMILAR and ESCAPE, or with commas.
fn substring(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let name = Ident::with_span(parser.next_token().span, "substring");
    parser.advance_token();
    let expr = Box::new(parser.parse_expr()?);
    // Without keywords it is an ordinary call, which a user's function may take.
    if matches!(parser.peek_token_ref().token, Token::Comma | Token::RParen) {
        let mut args = vec![*expr];
        while parser.consume_token(&Token::Comma) {
            args.push(parser.parse_expr()?);
        }
        parser.expect_token(&Token::RParen)?;
        return Ok(plain_call(name, args));
    }
    let mut substring_from = None;
    let mut substring_for = None;
    let special = parser.parse_keyword(Keyword::SIMILAR);
    if special {
        substring_from = Some(Box::new(parser.parse_expr()?));
        parser.expect_keyword_is(Keyword::ESCAPE)?;
        substring_for = Some(Box::new(parser.parse_expr()?));
    }
    for _ in 0..if special { 0 } else { 2 } {
        if substring_from.is_none() && parser.parse_keyword(Keyword::FROM) {
            substring_from = Some(Box::new(parser.parse_expr()?));
        } else if substring_for.is_none() && parser.parse_keyword(Keyword::FOR) {
            substring_for = Some(Box::new(parser.parse_expr()?));
        }
    }
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Substring { expr, substring_from, substring_for, special, shorthand: false })
}

/// Parses a keyword operator with special syntax, such as IS, IN or BETWEEN.
fn form(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    left: Expr,
    word: &Token,
    kind: Kind,
) -> Result<Expr, ParserError> {
    let left = Box::new(left);
    let Token::Word(first) = word else { return unexpected(parser) };
    let negated = first.keyword == Keyword::NOT;
    let keyword = if negated {
        match parser.next_token().token {
            Token::Word(second) => second.keyword,
            _ => return unexpected(parser),
        }
    } else {
        first.keyword
    };
    match keyword {
        Keyword::IS if json_clauses::is_json_test(parser) => {
            Ok(json_clauses::json_test(parser, *left))
        }
        Keyword::IS => is(dialect, parser, left, kind),
        Keyword::NOTNULL => Ok(Expr::IsNotNull(left)),
        Keyword::AT if parser.parse_keyword(Keyword::LOCAL) => {
            let mut phrase = Phrase::default();
            phrase.expr("", *left);
            phrase.words("AT LOCAL");
            Ok(phrase.finish())
        }
        Keyword::AT => {
            parser.expect_keywords(&[Keyword::TIME, Keyword::ZONE])?;
            let time_zone = Box::new(operand(dialect, parser, AT, kind)?);
            Ok(Expr::AtTimeZone { timestamp: left, time_zone })
        }
        Keyword::COLLATE => {
            Ok(Expr::Collate { expr: left, collation: parser.parse_object_name(false)? })
        }
        Keyword::IN => {
            if parser.peek_token_ref().token != Token::LParen {
                return unexpected(parser);
            }
            parser.advance_token();
            if subquery::follows(parser, 0) {
                let target = InTarget::Subquery(subquery::read(parser)?);
                return Ok(Expr::In { expr: left, target, negated, global: false });
            }
            let list = parser.parse_comma_separated(Parser::parse_expr)?;
            parser.expect_token(&Token::RParen)?;
            Ok(Expr::In { expr: left, target: InTarget::List(list), negated, global: false })
        }
        Keyword::BETWEEN => {
            let word = parser.parse_one_of_keywords(&[Keyword::SYMMETRIC, Keyword::ASYMMETRIC]);
            let mut low = Box::new(operand(dialect, parser, NONE, Kind::Plain)?);
            if word == Some(Keyword::SYMMETRIC) {
                low = Box::new(Expr::Prefixed { prefix: Ident::new(SYMMETRIC), value: low });
            }
            parser.expect_keyword_is(Keyword::AND)?;
            let high = Box::new(operand(dialect, parser, LIKE, kind)?);
            not_associative(parser, LIKE, kind)?;
            Ok(Expr::Between { expr: left, negated, low, high })
        }
        Keyword::LIKE | Keyword::ILIKE | Keyword::SIMILAR => {
            like(dialect, parser, left, keyword, negated, kind)
        }
        _ if is_isnull(word) => Ok(Expr::IsNull(left)),
        _ => unexpected(parser),
    }
}

fn is(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    left: Box<Expr>,
    kind: Kind,
) -> Result<Expr, ParserError> {
    let negated = is_word(&parser.peek_token_ref().token, Keyword::NOT);
    let second = usize::from(negated);
    let Token::Word(word) = &parser.peek_nth_token_ref(second).token else {
        let _ = parser.parse_keyword(Keyword::NOT);
        return unexpected(parser);
    };
    let test: fn(Box<Expr>) -> Expr = match (word.keyword, negated) {
        (Keyword::NULL, false) => Expr::IsNull,
        (Keyword::NULL, true) => Expr::IsNotNull,
        (Keyword::TRUE, false) => Expr::IsTrue,
        (Keyword::TRUE, true) => Expr::IsNotTrue,
        (Keyword::FALSE, false) => Expr::IsFalse,
        (Keyword::FALSE, true) => Expr::IsNotFalse,
        (Keyword::UNKNOWN, false) => Expr::IsUnknown,
        (Keyword::UNKNOWN, true) => Expr::IsNotUnknown,
        (Keyword::DISTINCT, _) => {
            let _ = parser.parse_keyword(Keyword::NOT);
            parser.expect_keywords(&[Keyword::DISTINCT, Keyword::FROM])?;
            let right = Box::new(operand(dialect, parser, IS, kind)?);
            not_associative(parser, IS, kind)?;
            return Ok(if negated {
                Expr::IsNotDistinctFrom(left, right)
            } else {
                Expr::IsDistinctFrom(left, right)
            });
        }
        _ => return parser.parse_unicode_is_normalized(*left),
    };
    for _ in 0..=second {
        parser.advance_token();
    }
    Ok(test(left))
}

fn like(
    dialect: &Postgres,
    parser: &mut Parser<'_>,
    left: Box<Expr>,
    keyword: Keyword,
    negated: bool,
    kind: Kind,
) -> Result<Expr, ParserError> {
    if keyword == Keyword::SIMILAR {
        parser.expect_keyword_is(Keyword::TO)?;
    } else if quantifier(parser).is_some() {
        let op = match (keyword, negated) {
            (Keyword::LIKE, false) => "~~",
            (Keyword::LIKE, true) => "!~~",
            (_, false) => "~~*",
            (_, true) => "!~~*",
        };
        return quantified(parser, *left, BinaryOperator::Custom(op.to_owned()));
    }
    let pattern = Box::new(operand(dialect, parser, LIKE, kind)?);
    let escape_char = if parser.parse_keyword(Keyword::ESCAPE) {
        Some(Box::new(operand(dialect, parser, LIKE, kind)?))
    } else {
        None
    };
    not_associative(parser, LIKE, kind)?;
    let any = false;
    let expr = left;
    Ok(match keyword {
        Keyword::LIKE => Expr::Like { negated, any, expr, pattern, escape_char },
        Keyword::ILIKE => Expr::ILike { negated, any, expr, pattern, escape_char },
        _ => Expr::SimilarTo { negated, expr, pattern, escape_char },
    })
}

/// Returns ANY, SOME or ALL if it is next and followed by a parenthesis.
fn quantifier(parser: &Parser<'_>) -> Option<Keyword> {
    let token = &parser.peek_token_ref().token;
    [Keyword::ANY, Keyword::SOME, Keyword::ALL]
        .into_iter()
        .find(|keyword| is_word(token, *keyword))
        .filter(|_| parser.peek_nth_token_ref(1).token == Token::LParen)
}

/// Parses `op ANY (…)` or `op ALL (…)`, up to the closing parenthesis.
fn quantified(
    parser: &mut Parser<'_>,
    left: Expr,
    compare_op: BinaryOperator,
) -> Result<Expr, ParserError> {
    let all = is_word(&parser.peek_token_ref().token, Keyword::ALL);
    let is_some = is_word(&parser.peek_token_ref().token, Keyword::SOME);
    parser.advance_token();
    let right = match parser.parse_prefix()? {
        Expr::Nested(inner) => inner,
        Expr::Tuple(_) => {
            parser.prev_token();
            return unexpected(parser);
        }
        subquery => Box::new(subquery),
    };
    let left = Box::new(left);
    Ok(if all {
        Expr::AllOp { left, compare_op, right }
    } else {
        Expr::AnyOp { left, compare_op, right, is_some }
    })
}

/// Parses the name in `OPERATOR(schema.name)`, after the keyword.
fn operator_name(parser: &mut Parser<'_>) -> Result<Vec<String>, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let mut parts = Vec::new();
    loop {
        let token = parser.next_token();
        match &token.token {
            Token::Word(word) if parser.peek_token_ref().token == Token::Period => {
                parts.push(crate::name::fold_text(&word.value, word.quote_style.is_some()));
                parser.expect_token(&Token::Period)?;
            }
            op if is_operator(op) => {
                parts.push(op.to_string());
                parser.expect_token(&Token::RParen)?;
                return Ok(parts);
            }
            _ => return parser.expected("an operator", token),
        }
    }
}

/// True for symbolic operator tokens.
pub(crate) fn is_operator(token: &Token) -> bool {
    matches!(
        token,
        Token::Eq
            | Token::Neq
            | Token::Lt
            | Token::Gt
            | Token::LtEq
            | Token::GtEq
            | Token::Plus
            | Token::Minus
            | Token::Mul
            | Token::Div
            | Token::Mod
            | Token::Caret
            | Token::CustomBinaryOperator(_)
    )
}

/// Fails if a non-associative operator is followed by another of the same level.
fn not_associative(parser: &mut Parser<'_>, level: u8, kind: Kind) -> Result<(), ParserError> {
    if (IS..=LIKE).contains(&level) && precedence(parser, kind) == level {
        return unexpected(parser);
    }
    Ok(())
}

fn unexpected<T>(parser: &Parser<'_>) -> Result<T, ParserError> {
    parser.expected_ref("an expression", parser.peek_token_ref())
}
