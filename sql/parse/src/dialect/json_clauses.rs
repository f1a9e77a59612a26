//! Parses the SQL/JSON syntax into [phrases](crate::phrase).
//!
//! Its words are not reserved, and a user's function may have the name of an SQL/JSON function. A
//! call is therefore an ordinary one unless [`mark`] finds a clause among its arguments. A marked
//! call has one argument, the phrase.

use sqlparser::ast::{Expr, OrderBySort};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::name::fold_text;
use crate::phrase::Phrase;

/// The placeholder after the opening parenthesis of a marked call. The lexer cannot produce it.
const MARKER: &str = "json clauses";

/// The qualifier that bound SQL gives these functions.
const QUALIFIER: &str = "pg_ext_core";

/// The words before the query in JSON_ARRAY. The tree prints the query in parentheses.
pub(crate) const QUERY: &str = "SELECT * FROM";
/// The words after that query.
pub(crate) const QUERY_ALIAS: &str = "AS q";

/// The names of the SQL/JSON functions.
pub(crate) const FUNCTIONS: [&str; 11] = [
    "json",
    "json_array",
    "json_arrayagg",
    "json_exists",
    "json_object",
    "json_objectagg",
    "json_query",
    "json_scalar",
    "json_serialize",
    "json_table",
    "json_value",
];

/// The words that an operand follows.
const BEFORE_OPERAND: &str = "all and between by case distinct else escape from ilike in like not or \
    symmetric then to variadic when zone";

type Parsed<T = ()> = Result<T, ParserError>;

fn is(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(it) if it.quote_style.is_none() && it.value.eq_ignore_ascii_case(word))
}

fn is_any(token: &Token, words: &str) -> bool {
    words.split(' ').any(|word| is(token, word))
}

fn token_at(tokens: &[TokenWithSpan], at: usize) -> &Token {
    tokens.get(at).map_or(&Token::EOF, |token| &token.token)
}

fn is_string(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::DollarQuotedString(_)
    )
}

/// True if the parenthesis at `open` follows the name of an SQL/JSON function.
fn opens_call(tokens: &[TokenWithSpan], open: usize) -> bool {
    let before = |count: usize| token_at(tokens, open.wrapping_sub(count));
    FUNCTIONS.iter().any(|name| is(before(1), name))
        && (*before(2) != Token::Period || is(before(3), QUALIFIER))
}

/// True if the token at `at`, directly inside the call at `open`, cannot be in an ordinary call.
fn begins_clause(tokens: &[TokenWithSpan], open: usize, at: usize) -> bool {
    let [before, token, next] = [at - 1, at, at + 1].map(|at| token_at(tokens, at));
    let follows_operand = match before {
        Token::Word(_) => !is_any(before, BEFORE_OPERAND),
        Token::Number(..) | Token::Placeholder(_) | Token::RParen | Token::RBracket => true,
        other => is_string(other),
    };
    if at == open + 1 {
        return is_any(token, "select with returning")
            || is(token, "values") && *next == Token::LParen;
    }
    *token == Token::Colon
        || follows_operand
            && !matches!(next, Token::Comma | Token::RParen)
            && !(is_any(token, "with without") && is(next, "time"))
            && is_any(token, "columns format keep omit on passing returning value with without")
}

/// Returns the opening parentheses of the calls that have SQL/JSON clauses, in order.
fn calls_with_clauses(tokens: &[TokenWithSpan]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut open = Vec::<Option<usize>>::new();
    let first = tokens.iter().position(|it| FUNCTIONS.iter().any(|name| is(&it.token, name)));
    for (at, token) in tokens.iter().enumerate().skip(first.unwrap_or(tokens.len())) {
        match token.token {
            Token::LParen => open.push(opens_call(tokens, at).then_some(at)),
            Token::LBracket => open.push(None),
            Token::RParen | Token::RBracket => drop(open.pop()),
            _ => {
                let call = open.last_mut();
                found.extend(call.and_then(|it| it.take_if(|it| begins_clause(tokens, *it, at))));
            }
        }
    }
    found.sort_unstable();
    found
}

/// Parenthesizes `t.*` at the start of an array constructor, which makes it an expression.
fn enclose_rows(tokens: &mut Vec<TokenWithSpan>) {
    let is_row = |five: &[TokenWithSpan]| {
        let five = [0, 1, 2, 3, 4].map(|at| &five[at].token);
        matches!(five, [_, Token::LParen, Token::Word(_), Token::Period, Token::Mul])
            && is_any(five[0], "json_array json_arrayagg")
    };
    if !tokens.windows(5).any(is_row) {
        return;
    }
    for token in std::mem::take(tokens) {
        let span = token.span;
        tokens.push(token);
        if tokens.last_chunk::<5>().is_some_and(|five| is_row(five)) {
            let open = tokens[tokens.len() - 4].clone();
            tokens.insert(tokens.len() - 3, open);
            tokens.push(TokenWithSpan::new(Token::RParen, span));
        }
    }
}

/// Inserts the marker into the calls that have SQL/JSON clauses.
pub(crate) fn mark(tokens: &mut Vec<TokenWithSpan>) {
    enclose_rows(tokens);
    // A table or function may have one of the names, and a definition or a query in parentheses.
    let is_defined = |open: &usize| {
        let before = token_at(tokens, open.wrapping_sub(2));
        is_any(before, "table exists into function procedure aggregate")
    };
    let mut calls = calls_with_clauses(tokens);
    calls.retain(|open| !is_defined(open));
    let Some(first) = calls.first().copied() else { return };
    let mut rest = tokens.split_off(first - 1).into_iter().zip(first - 1..).peekable();
    while let Some((mut token, at)) = rest.next() {
        // A plain word before a string would be taken for the type of a constant.
        let is_label = is_any(&token.token, "path nested passing")
            && rest.peek().is_some_and(|(next, _)| is_string(&next.token));
        if let Token::Word(word) = &mut token.token {
            if calls.binary_search(&(at + 1)).is_ok() {
                word.keyword = Keyword::NoKeyword;
            } else if is_label {
                word.keyword = Keyword::PATH;
            }
        }
        let span = token.span;
        tokens.push(token);
        if calls.binary_search(&at).is_ok() {
            tokens.push(TokenWithSpan::new(Token::Placeholder(MARKER.to_owned()), span));
        }
    }
}

/// True for the token that [`mark`] inserts.
pub(super) fn is_marker(token: &Token) -> bool {
    matches!(token, Token::Placeholder(text) if text == MARKER)
}

/// Parses a marked call's arguments, up to its closing parenthesis.
pub(super) fn arguments(parser: &mut Parser<'_>) -> Parsed<Expr> {
    let name = parser.token_at(parser.index().wrapping_sub(2)).token.to_string();
    parser.advance_token();
    let mut reader = Reader { parser, phrase: Phrase::default() };
    reader.call(&name.to_ascii_lowercase())?;
    if reader.parser.peek_token_ref().token != Token::RParen {
        return reader.unexpected();
    }
    Ok(reader.phrase.finish())
}

/// True if `[NOT] JSON` is next.
pub(super) fn is_json_test(parser: &Parser<'_>) -> bool {
    let negated = is(&parser.peek_token_ref().token, "not");
    is(&parser.peek_nth_token_ref(usize::from(negated)).token, "json")
}

/// Parses IS JSON, after the word IS.
pub(super) fn json_test(parser: &mut Parser<'_>, value: Expr) -> Expr {
    let mut reader = Reader { parser, phrase: Phrase::default() };
    reader.phrase.expr("", value);
    reader.one_of(&[("not json", "IS NOT JSON"), ("json", "IS JSON")]);
    reader.keywords(&["VALUE", "OBJECT", "ARRAY", "SCALAR"]);
    reader.uniqueness();
    reader.phrase.finish()
}

struct Reader<'p, 'a> {
    parser: &'p mut Parser<'a>,
    phrase: Phrase,
}

impl Reader<'_, '_> {
    fn unexpected<T>(&self) -> Parsed<T> {
        self.parser.expected_ref("an SQL/JSON clause", self.parser.peek_token_ref())
    }

    fn is_next(&self, words: &str) -> bool {
        let mut words = words.split(' ').enumerate();
        words.all(|(ahead, word)| is(&self.parser.peek_nth_token_ref(ahead).token, word))
    }

    fn eat(&mut self, words: &str) -> bool {
        let is_next = self.is_next(words);
        if is_next {
            words.split(' ').for_each(|_| self.parser.advance_token());
        }
        is_next
    }

    /// Consumes the first spelling that is next, and adds its standard form.
    fn one_of(&mut self, spellings: &[(&str, &'static str)]) -> bool {
        let found = spellings.iter().find(|(words, _)| self.eat(words));
        found.map(|(_, standard)| self.phrase.words(standard)).is_some()
    }

    /// Like `one_of`, for keywords with one spelling.
    fn keywords(&mut self, choices: &[&'static str]) -> bool {
        choices.iter().any(|words| self.one_of(&[(*words, *words)]))
    }

    fn expr(&mut self, words: &'static str) -> Parsed {
        self.phrase.expr(words, self.parser.parse_expr()?);
        Ok(())
    }

    fn name(&mut self, words: &'static str) -> Parsed {
        let Token::Word(word) = &self.parser.peek_token_ref().token else {
            return self.unexpected();
        };
        self.phrase.name(words, &fold_text(&word.value, word.quote_style.is_some()));
        self.parser.advance_token();
        Ok(())
    }

    fn format(&mut self) {
        self.one_of(&[
            ("format json encoding utf8", "FORMAT JSON"),
            ("format json", "FORMAT JSON"),
        ]);
    }

    fn value(&mut self, words: &'static str) -> Parsed {
        self.expr(words)?;
        self.format();
        Ok(())
    }

    fn member(&mut self, words: &'static str) -> Parsed {
        self.expr(words)?;
        if !self.parser.consume_token(&Token::Colon) && !self.eat("value") {
            return self.unexpected();
        }
        self.value(":")
    }

    fn list(&mut self, first: &'static str, item: fn(&mut Self, &'static str) -> Parsed) -> Parsed {
        item(self, first)?;
        while self.parser.consume_token(&Token::Comma) {
            item(self, ",")?;
        }
        Ok(())
    }

    fn uniqueness(&mut self) {
        self.one_of(&[
            ("with unique keys", "WITH UNIQUE KEYS"),
            ("with unique", "WITH UNIQUE KEYS"),
            ("without unique keys", "WITHOUT UNIQUE KEYS"),
            ("without unique", "WITHOUT UNIQUE KEYS"),
        ]);
    }

    fn nulls(&mut self) {
        self.keywords(&["NULL ON NULL", "ABSENT ON NULL"]);
    }

    fn returning(&mut self) -> Parsed {
        if self.eat("returning") {
            self.phrase.data_type("RETURNING", self.parser.parse_data_type()?);
            self.format();
        }
        Ok(())
    }

    fn call(&mut self, name: &str) -> Parsed {
        let is_empty = self.is_next("returning");
        match name {
            "json" => {
                self.value("")?;
                self.uniqueness();
                return Ok(());
            }
            "json_scalar" => return self.expr(""),
            "json_serialize" => self.value("")?,
            "json_object" | "json_array" if is_empty => {}
            "json_object" | "json_objectagg" => {
                match name {
                    "json_object" => self.list("", Self::member)?,
                    _ => self.member("")?,
                }
                self.nulls();
                self.uniqueness();
            }
            "json_array" if is_any(&self.parser.peek_token_ref().token, "select with values") => {
                self.phrase.expr(QUERY, Expr::Subquery(self.parser.parse_query()?));
                self.phrase.words(QUERY_ALIAS);
            }
            "json_array" => {
                self.list("", Self::value)?;
                self.nulls();
            }
            "json_arrayagg" => {
                self.value("")?;
                if self.eat("order by") {
                    self.list("ORDER BY", Self::sort_key)?;
                }
                self.nulls();
            }
            _ => return self.query(name),
        }
        self.returning()
    }

    fn sort_key(&mut self, words: &'static str) -> Parsed {
        let key = self.parser.parse_order_by_expr()?;
        self.phrase.expr(words, key.expr);
        match key.options.sort {
            Some(OrderBySort::Desc) => self.phrase.words("DESC"),
            Some(OrderBySort::Using(_)) => return self.unexpected(),
            _ => {}
        }
        if let Some(is_first) = key.options.nulls_first {
            self.phrase.words(if is_first { "NULLS FIRST" } else { "NULLS LAST" });
        }
        Ok(())
    }

    /// Parses the arguments of a function that takes a path.
    fn query(&mut self, name: &str) -> Parsed {
        self.value("")?;
        self.parser.expect_token(&Token::Comma)?;
        self.expr(",")?;
        if name == "json_table" && self.eat("as") {
            self.name("AS")?;
        }
        if self.eat("passing") {
            self.list("PASSING", |reader, words| {
                reader.value(words)?;
                if reader.eat("as") { reader.name("AS") } else { reader.unexpected() }
            })?;
        }
        match name {
            "json_table" => self.columns()?,
            "json_exists" => {}
            _ => self.returning()?,
        }
        if name == "json_query" {
            self.wrapper_and_quotes();
        }
        self.behaviors(!matches!(name, "json_table" | "json_exists"))
    }

    fn wrapper_and_quotes(&mut self) {
        self.one_of(&[
            ("without wrapper", "WITHOUT WRAPPER"),
            ("without array wrapper", "WITHOUT WRAPPER"),
            ("with wrapper", "WITH UNCONDITIONAL WRAPPER"),
            ("with array wrapper", "WITH UNCONDITIONAL WRAPPER"),
            ("with unconditional wrapper", "WITH UNCONDITIONAL WRAPPER"),
            ("with unconditional array wrapper", "WITH UNCONDITIONAL WRAPPER"),
            ("with conditional wrapper", "WITH CONDITIONAL WRAPPER"),
            ("with conditional array wrapper", "WITH CONDITIONAL WRAPPER"),
        ]);
        if self.keywords(&["KEEP QUOTES", "OMIT QUOTES"]) {
            self.eat("on scalar string");
        }
    }

    fn behavior(&mut self) -> Parsed<bool> {
        if self.eat("default") {
            return self.expr("DEFAULT").map(|()| true);
        }
        let plain = ["ERROR", "NULL", "TRUE", "FALSE", "UNKNOWN", "EMPTY ARRAY", "EMPTY OBJECT"];
        Ok(self.keywords(&plain) || self.one_of(&[("empty", "EMPTY ARRAY")]))
    }

    /// Parses ON EMPTY, if `may_be_empty`, and ON ERROR. Both are optional.
    fn behaviors(&mut self, may_be_empty: bool) -> Parsed {
        if !self.behavior()? || may_be_empty && self.keywords(&["ON EMPTY"]) && !self.behavior()? {
            return Ok(());
        }
        if self.keywords(&["ON ERROR"]) { Ok(()) } else { self.unexpected() }
    }

    fn open_columns(&mut self) -> Parsed {
        if !self.eat("columns") {
            return self.unexpected();
        }
        self.phrase.words("COLUMNS (");
        self.parser.expect_token(&Token::LParen).map(drop)
    }

    /// Parses COLUMNS, with its nested lists.
    fn columns(&mut self) -> Parsed {
        self.open_columns()?;
        let mut depth = 1;
        loop {
            let path = 1 + usize::from(self.is_next("nested path"));
            if self.is_next("nested") && is_string(&self.parser.peek_nth_token_ref(path).token) {
                (0..path).for_each(|_| self.parser.advance_token());
                self.path("NESTED PATH")?;
                if self.eat("as") {
                    self.name("AS")?;
                }
                self.open_columns()?;
                depth += 1;
                continue;
            }
            self.column()?;
            while !self.parser.consume_token(&Token::Comma) {
                self.parser.expect_token(&Token::RParen)?;
                self.phrase.words(")");
                depth -= 1;
                if depth == 0 {
                    return Ok(());
                }
            }
            self.phrase.words(",");
        }
    }

    fn path(&mut self, words: &'static str) -> Parsed {
        if !is_string(&self.parser.peek_token_ref().token) {
            return self.unexpected();
        }
        self.phrase.expr(words, Expr::Value(self.parser.parse_value()?));
        Ok(())
    }

    fn column(&mut self) -> Parsed {
        self.name("")?;
        if self.keywords(&["FOR ORDINALITY"]) {
            return Ok(());
        }
        self.phrase.data_type("", self.parser.parse_data_type()?);
        let is_test = self.keywords(&["EXISTS"]);
        if !is_test {
            self.format();
        }
        if self.eat("path") {
            self.path("PATH")?;
        }
        if !is_test {
            self.wrapper_and_quotes();
        }
        self.behaviors(!is_test)
    }
}
