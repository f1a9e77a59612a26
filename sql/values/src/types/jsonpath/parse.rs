//! Tokenizer and precedence-climbing parser for `jsonpath`.

use super::{Accessor, Conversion, Expr, Method, Operator, Path};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::stack::grow_stack;
use crate::types::Numeric;

/// Maximum number of operators and parentheses, which bounds the tree depth.
const MAX_DEPTH: u32 = 1_000;

#[derive(Clone, Debug, PartialEq)]
enum Token {
    /// A symbol of one or two characters.
    Sign(&'static str),
    /// A word without quotes.
    Word(String),
    String(String),
    Variable(String),
    Number(String),
    End,
}

/// Symbols, each listed before its own prefix.
const SIGNS: [&str; 32] = [
    "&&", "||", "==", "!=", "<>", "<=", ">=", "**", "$", "@", "?", "%", ".", "[", "]", "{", "}",
    "(", ")", "|", "&", "!", "=", "<", ">", "#", ",", "*", ":", "-", "+", "/",
];

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '\x0c')
}

fn is_special(c: char) -> bool {
    is_blank(c) || "?%$.[]{}()|&!=<>@#,*:-+/\"".contains(c)
}

struct Parser<'t> {
    text: &'t str,
    at: usize,
    /// Where the present token begins.
    start: usize,
    token: Token,
    depth: u32,
    /// Nesting depth of filters and of subscripts.
    filters: u32,
    subscripts: u32,
}

fn syntax(text: String) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text)
}

impl Path {
    /// Reads a path.
    pub fn parse(text: &str) -> SqlResult<Path> {
        let mut parser = Parser {
            text,
            at: 0,
            start: 0,
            token: Token::End,
            depth: 0,
            filters: 0,
            subscripts: 0,
        };
        parser.advance()?;
        if parser.token == Token::End {
            let text = format!("invalid input syntax for type jsonpath: \"{text}\"");
            return Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text));
        }
        let strict = parser.eat_word("strict")?;
        if !strict {
            parser.eat_word("lax")?;
        }
        let expr = parser.expr(0)?;
        match parser.token {
            Token::End => Ok(Path { strict, expr }),
            _ => Err(parser.unexpected()),
        }
    }
}

impl Parser<'_> {
    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    fn near(&self, what: &str) -> SqlError {
        if self.at == self.text.len() && self.token_ends_open() {
            return syntax(format!("{what} at end of jsonpath input"));
        }
        let found = &self.text[self.start..self.at];
        syntax(format!("{what} at or near \"{found}\" of jsonpath input"))
    }

    /// PostgreSQL reports an error at a final word as being at the end of input.
    fn token_ends_open(&self) -> bool {
        matches!(self.token, Token::End | Token::Word(_))
    }

    fn unexpected(&self) -> SqlError {
        self.near("syntax error")
    }

    fn advance(&mut self) -> SqlResult<()> {
        loop {
            let blanks = self.rest().len() - self.rest().trim_start_matches(is_blank).len();
            self.at += blanks;
            if !self.rest().starts_with("/*") {
                break;
            }
            self.start = self.at;
            let Some(end) = self.rest().find("*/") else {
                self.at = self.text.len();
                self.token = Token::End;
                return Err(self.near("unexpected end of comment"));
            };
            self.at += end + 2;
        }
        self.start = self.at;
        let rest = self.rest();
        let Some(first) = rest.chars().next() else {
            self.token = Token::End;
            return Ok(());
        };
        let follows = rest[first.len_utf8()..].chars().next();
        self.token = match first {
            '"' => Token::String(self.quoted()?),
            '$' if follows == Some('"') => {
                self.at += 1;
                Token::Variable(self.quoted()?)
            }
            '$' if follows.is_some_and(|c| !is_special(c)) => {
                self.at += 1;
                Token::Variable(self.word()?)
            }
            '0'..='9' => Token::Number(self.number()?),
            '.' if follows.is_some_and(|c| c.is_ascii_digit()) => Token::Number(self.number()?),
            c if is_special(c) => {
                let sign = SIGNS.iter().find(|sign| rest.starts_with(**sign));
                let sign = sign.copied().unwrap_or("");
                self.at += sign.len().max(1);
                Token::Sign(sign)
            }
            _ => Token::Word(self.word()?),
        };
        Ok(())
    }

    fn number(&mut self) -> SqlResult<String> {
        let bytes = self.text.as_bytes();
        let digits = |mut at: usize| {
            while bytes.get(at).is_some_and(u8::is_ascii_digit) {
                at += 1;
            }
            at
        };
        let whole = digits(self.at);
        let mut end = whole;
        if bytes.get(end) == Some(&b'.') {
            end = digits(end + 1);
        }
        if matches!(bytes.get(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
            if bytes.get(end + 1 + sign).is_some_and(u8::is_ascii_digit) {
                end = digits(end + 1 + sign);
            }
        }
        let leading_zero = whole - self.at > 1 && bytes[self.at] == b'0';
        let next = self.text[end..].chars().next();
        let is_junk = next.is_some_and(|c| !is_special(c));
        if leading_zero || is_junk {
            self.at = if leading_zero { whole } else { end + next.map_or(0, char::len_utf8) };
            self.token = Token::Number(String::new());
            return Err(self.near("trailing junk after numeric literal"));
        }
        let number = self.text[self.at..end].to_owned();
        self.at = end;
        Ok(number)
    }

    /// Scans an unquoted word, which may contain backslash escapes.
    fn word(&mut self) -> SqlResult<String> {
        let mut word = String::new();
        while let Some(c) = self.rest().chars().next().filter(|c| !is_special(*c)) {
            self.at += c.len_utf8();
            match c {
                '\\' => self.escape(&mut word)?,
                c => word.push(c),
            }
        }
        Ok(word)
    }

    fn quoted(&mut self) -> SqlResult<String> {
        self.at += 1;
        let mut text = String::new();
        loop {
            let Some(c) = self.rest().chars().next() else {
                self.token = Token::End;
                return Err(self.near("unexpected end of quoted string"));
            };
            self.at += c.len_utf8();
            match c {
                '"' => return Ok(text),
                '\\' => self.escape(&mut text)?,
                c => text.push(c),
            }
        }
    }

    /// Parses the escape after a backslash.
    fn escape(&mut self, out: &mut String) -> SqlResult<()> {
        let Some(c) = self.rest().chars().next() else {
            self.token = Token::End;
            return Err(self.near("unexpected end after backslash"));
        };
        self.at += c.len_utf8();
        out.push(match c {
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            'x' => return self.code(2, "invalid hexadecimal character sequence", out),
            'u' => return self.code(4, "invalid Unicode escape sequence", out),
            other => other,
        });
        Ok(())
    }

    /// Parses a code point given as `digits` hex digits, in braces, or as a surrogate pair.
    fn code(&mut self, digits: usize, error: &str, out: &mut String) -> SqlResult<()> {
        let mut units = vec![self.unit(digits, error)?];
        if (0xd800..0xdc00).contains(&units[0]) && self.rest().starts_with("\\u") {
            self.at += 2;
            units.push(self.unit(digits, error)?);
        }
        let is_zero = units[0] == 0;
        let halves = units.iter().map(|unit| u16::try_from(*unit).unwrap_or(0xd800));
        let c = match units.as_slice() {
            [unit] => char::from_u32(*unit),
            _ => char::decode_utf16(halves).next().and_then(Result::ok),
        };
        match c {
            Some(_) if is_zero => {
                let text = "unsupported Unicode escape sequence";
                Err(SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, text)
                    .detail("\\u0000 cannot be converted to text."))
            }
            Some(c) => {
                out.push(c);
                Ok(())
            }
            None => {
                let text = "invalid input syntax for type jsonpath";
                Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text)
                    .detail("Unicode low surrogate must follow a high surrogate."))
            }
        }
    }

    fn unit(&mut self, digits: usize, error: &str) -> SqlResult<u32> {
        let braces = self.rest().starts_with('{') && digits == 4;
        self.at += usize::from(braces);
        let most = if braces { 6 } else { digits };
        let is_digit = |byte: &u8| byte.is_ascii_hexdigit();
        let found = self.rest().bytes().take(most).take_while(is_digit).count();
        let number = u32::from_str_radix(&self.rest()[..found], 16);
        self.at += found;
        let closes = !braces || self.rest().starts_with('}');
        self.at += usize::from(braces && closes);
        match number {
            Ok(number) if closes && (braces || found == digits) => Ok(number),
            _ => Err(self.near(error)),
        }
    }

    fn is_sign(&self, sign: &str) -> bool {
        matches!(self.token, Token::Sign(found) if found == sign)
    }

    fn eat(&mut self, sign: &str) -> SqlResult<bool> {
        let found = self.is_sign(sign);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn expect(&mut self, sign: &str) -> SqlResult<()> {
        match self.eat(sign)? {
            true => Ok(()),
            false => Err(self.unexpected()),
        }
    }

    /// True if the current token is this keyword, ignoring case.
    fn is_word(&self, word: &str) -> bool {
        // JSON literals are case-sensitive.
        let exactly = matches!(word, "null" | "true" | "false");
        matches!(&self.token, Token::Word(found)
            if found == word || (!exactly && found.eq_ignore_ascii_case(word)))
    }

    fn eat_word(&mut self, word: &str) -> SqlResult<bool> {
        let found = self.is_word(word);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn string(&mut self) -> SqlResult<String> {
        match std::mem::replace(&mut self.token, Token::End) {
            Token::String(text) => {
                self.advance()?;
                Ok(text)
            }
            other => {
                self.token = other;
                Err(self.unexpected())
            }
        }
    }

    /// Counts one level towards the limit, which also protects recursive drops and traversals.
    fn deeper(&mut self) -> SqlResult<()> {
        self.depth += 1;
        if self.depth <= MAX_DEPTH {
            return Ok(());
        }
        let text = "stack depth limit exceeded";
        let detail = format!("A jsonpath may have {MAX_DEPTH} operators and parentheses.");
        Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text).detail(detail))
    }

    fn operator(&self) -> Option<Operator> {
        use Operator::*;
        let Token::Sign(sign) = self.token else {
            return self.is_word("starts").then_some(StartsWith);
        };
        Some(match sign {
            "||" => Or,
            "&&" => And,
            "==" => Equal,
            "!=" | "<>" => NotEqual,
            "<" => Less,
            "<=" => LessEqual,
            ">" => Greater,
            ">=" => GreaterEqual,
            "+" => Add,
            "-" => Subtract,
            "*" => Multiply,
            "/" => Divide,
            "%" => Modulo,
            _ => return None,
        })
    }

    /// Parses an expression whose operators have precedence `least` or higher.
    fn expr(&mut self, least: u8) -> SqlResult<Expr> {
        let mut left = grow_stack(|| self.operand())?;
        loop {
            if self.is_word("like_regex") && least <= 2 && !left.is_predicate() {
                self.deeper()?;
                self.advance()?;
                left = self.like_regex(left)?;
                continue;
            }
            let Some(operator) = self.operator() else { return Ok(left) };
            let priority = operator.priority();
            let takes_predicates = priority < 2;
            if priority < least || left.is_predicate() != takes_predicates {
                return Ok(left);
            }
            self.deeper()?;
            self.advance()?;
            let right = match operator {
                Operator::StartsWith => {
                    if !self.eat_word("with")? {
                        return Err(self.unexpected());
                    }
                    match self.operand()? {
                        right @ (Expr::String(_) | Expr::Variable(_)) => right,
                        _ => return Err(self.unexpected()),
                    }
                }
                _ => self.expr(priority + 1)?,
            };
            if right.is_predicate() != takes_predicates {
                return Err(self.unexpected());
            }
            left = Expr::Binary(operator, Box::new(left), Box::new(right));
        }
    }

    fn like_regex(&mut self, left: Expr) -> SqlResult<Expr> {
        let pattern = self.string()?;
        let mut flags = String::new();
        if self.eat_word("flag")? {
            let given = self.string()?;
            if let Some(unknown) = given.chars().find(|c| !"ismxq".contains(*c)) {
                return Err(syntax("invalid input syntax for type jsonpath".into()).detail(
                    format!("Unrecognized flag character \"{unknown}\" in LIKE_REGEX predicate."),
                ));
            }
            flags.extend("ismxq".chars().filter(|flag| given.contains(*flag)));
        }
        if flags.contains('x') && !flags.contains('q') {
            let text = "XQuery \"x\" flag (expanded regular expressions) is not implemented";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        Ok(Expr::LikeRegex(Box::new(left), pattern, flags))
    }

    fn operand(&mut self) -> SqlResult<Expr> {
        for (sign, is_minus) in [("-", true), ("+", false)] {
            if self.eat(sign)? {
                self.deeper()?;
                // Unary signs bind more tightly than all binary operators.
                let inner = self.expr(5)?;
                return match (is_minus, inner) {
                    (true, Expr::Number(number)) => Ok(Expr::Number(number.neg())),
                    (false, number @ Expr::Number(_)) => Ok(number),
                    (_, inner) if inner.is_predicate() => Err(self.unexpected()),
                    (_, inner) => Ok(Expr::Sign(is_minus, Box::new(inner))),
                };
            }
        }
        if self.eat("!")? {
            self.deeper()?;
            if !self.is_sign("(") && !self.is_word("exists") {
                return Err(self.unexpected());
            }
            let inner = self.operand()?;
            return match inner.is_predicate() {
                true => Ok(Expr::Not(Box::new(inner))),
                false => Err(self.unexpected()),
            };
        }
        let base = self.primary()?;
        self.accessors(base)
    }

    fn primary(&mut self) -> SqlResult<Expr> {
        if self.eat("(")? {
            self.deeper()?;
            let inner = self.expr(0)?;
            self.expect(")")?;
            if inner.is_predicate() && self.eat_word("is")? {
                return match self.eat_word("unknown")? {
                    true => Ok(Expr::IsUnknown(Box::new(inner))),
                    false => Err(self.unexpected()),
                };
            }
            return Ok(inner);
        }
        if self.is_word("exists") {
            self.advance()?;
            self.deeper()?;
            self.expect("(")?;
            let inner = self.expr(0)?;
            if inner.is_predicate() {
                return Err(self.unexpected());
            }
            self.expect(")")?;
            return Ok(Expr::Exists(Box::new(inner)));
        }
        let simple = match &self.token {
            Token::Sign("$") => Expr::Root,
            Token::Sign("@") if self.filters > 0 => Expr::Current,
            Token::Sign("@") => return Err(syntax("@ is not allowed in root expressions".into())),
            Token::Variable(name) => Expr::Variable(name.clone()),
            Token::String(text) => Expr::String(text.clone()),
            Token::Number(digits) => Expr::Number(Numeric::parse(digits)?),
            _ if self.is_word("null") => Expr::Null,
            _ if self.is_word("true") => Expr::Bool(true),
            _ if self.is_word("false") => Expr::Bool(false),
            _ if self.is_word("last") && self.subscripts > 0 => Expr::Last,
            _ if self.is_word("last") => {
                return Err(syntax("LAST is allowed only in array subscripts".into()));
            }
            _ => return Err(self.unexpected()),
        };
        self.advance()?;
        Ok(simple)
    }

    fn accessors(&mut self, base: Expr) -> SqlResult<Expr> {
        let mut accessors = Vec::new();
        loop {
            if self.eat("?")? {
                self.deeper()?;
                self.expect("(")?;
                self.filters += 1;
                let predicate = self.expr(0)?;
                if !predicate.is_predicate() {
                    return Err(self.unexpected());
                }
                self.filters -= 1;
                self.expect(")")?;
                accessors.push(Accessor::Filter(predicate));
            } else if self.eat("[")? {
                self.deeper()?;
                accessors.push(self.subscript()?);
            } else if self.eat(".")? {
                accessors.push(self.member()?);
            } else {
                break;
            }
        }
        Ok(match (base, accessors.is_empty()) {
            (base, true) => base,
            (Expr::Chain(base, mut before), false) => {
                before.extend(accessors);
                Expr::Chain(base, before)
            }
            (base, false) => Expr::Chain(Box::new(base), accessors),
        })
    }

    fn subscript(&mut self) -> SqlResult<Accessor> {
        if self.eat("*")? {
            self.expect("]")?;
            return Ok(Accessor::AnyElement);
        }
        self.subscripts += 1;
        let mut places = Vec::new();
        loop {
            let from = self.item()?;
            let to = if self.eat_word("to")? { Some(self.item()?) } else { None };
            places.push((from, to));
            if !self.eat(",")? {
                break;
            }
        }
        self.subscripts -= 1;
        self.expect("]")?;
        Ok(Accessor::Elements(places))
    }

    /// Parses an expression that is not a predicate.
    fn item(&mut self) -> SqlResult<Expr> {
        let expr = self.expr(3)?;
        if expr.is_predicate() { Err(self.unexpected()) } else { Ok(expr) }
    }

    /// Parses the accessor after a dot.
    fn member(&mut self) -> SqlResult<Accessor> {
        if self.eat("*")? {
            return Ok(Accessor::AnyKey);
        }
        if self.eat("**")? {
            if !self.eat("{")? {
                return Ok(Accessor::Within(0, u32::MAX));
            }
            let first = self.level()?;
            let last = if self.eat_word("to")? { self.level()? } else { first };
            self.expect("}")?;
            return Ok(Accessor::Within(first, last));
        }
        let name = match std::mem::replace(&mut self.token, Token::End) {
            Token::String(name) => {
                self.advance()?;
                return Ok(Accessor::Key(name));
            }
            Token::Word(name) => name,
            other => {
                self.token = other;
                return Err(self.unexpected());
            }
        };
        self.advance()?;
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        if let Some((_, conversion, most)) = Conversion::ALL.into_iter().find(|known| is(known.0))
            && self.eat("(")?
        {
            return Ok(Accessor::Convert(conversion, self.modifiers(most)?));
        }
        let method = Method::ALL.iter().find(|(known, _)| is(known));
        if !self.is_sign("(") || (method.is_none() && !is("datetime")) {
            return Ok(Accessor::Key(name));
        }
        self.advance()?;
        let accessor = match method {
            Some((_, method)) => Accessor::Method(*method),
            None if self.is_sign(")") => Accessor::Datetime(None),
            None => Accessor::Datetime(Some(self.string()?)),
        };
        self.expect(")")?;
        Ok(accessor)
    }

    /// Parses up to `most` integers and the closing parenthesis. Only a scale may be negative.
    fn modifiers(&mut self, most: usize) -> SqlResult<Vec<i32>> {
        let mut numbers = Vec::new();
        while numbers.len() < most && !self.is_sign(")") {
            if !numbers.is_empty() {
                self.expect(",")?;
            }
            let is_negative = most > 1 && !self.eat("+")? && self.eat("-")?;
            let number = match &self.token {
                Token::Number(digits) => digits.parse::<i32>().ok(),
                _ => None,
            };
            let number = number.ok_or_else(|| self.unexpected())?;
            numbers.push(if is_negative { -number } else { number });
            self.advance()?;
        }
        self.expect(")")?;
        Ok(numbers)
    }

    fn level(&mut self) -> SqlResult<u32> {
        if self.eat_word("last")? {
            return Ok(u32::MAX);
        }
        let level = match &self.token {
            Token::Number(digits) => digits.parse().ok(),
            _ => None,
        };
        let level = level.ok_or_else(|| self.unexpected())?;
        self.advance()?;
        Ok(level)
    }
}
