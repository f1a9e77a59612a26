//! Rewrites SQL/XML syntax as calls of functions with quoted names, which are not rewritten again.
//!
//! | Syntax | Arguments |
//! |---|---|
//! | `XMLELEMENT(NAME n, XMLATTRIBUTES(a AS b), c)` | `'n', 1, 'b', a, c` |
//! | `XMLFOREST(a AS b, c)` | `'b', a, 'c', c` |
//! | `XMLPARSE(DOCUMENT a)` | `a, true` |
//! | `XMLSERIALIZE(CONTENT a AS text)` | `a, false` |

use std::collections::BTreeSet;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::xml::name_of;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use super::name;

type Tokens<'a> = &'a [TokenWithSpan];

const FORMS: [&str; 4] = ["xmlelement", "xmlforest", "xmlparse", "xmlserialize"];
/// The words that an expression may follow. After others, such as TABLE, a form's word is a name.
const BEFORE_EXPRESSION: &str = "all and by case content default distinct document else from \
    having not or return returning select then using when where";

fn is(token: Option<&TokenWithSpan>, word: &str) -> bool {
    matches!(token.map(|token| &token.token),
        Some(Token::Word(it)) if it.quote_style.is_none() && it.value.eq_ignore_ascii_case(word))
}

fn identifier(token: &TokenWithSpan) -> Option<String> {
    let Token::Word(word) = &token.token else { return None };
    Some(name::fold(&word.clone().into_ident(token.span)))
}

/// Returns the form that begins at a position.
pub(crate) fn form_at(tokens: Tokens<'_>, at: usize) -> Option<&'static str> {
    tokens.get(at + 1).filter(|next| next.token == Token::LParen)?;
    let Token::Word(word) = &tokens[at].token else { return None };
    let form = FORMS.into_iter().find(|form| word.value.eq_ignore_ascii_case(form))?;
    let is_expression = match &tokens[..at] {
        // Bound SQL has this qualifier, and quotes the word.
        [.., schema, TokenWithSpan { token: Token::Period, .. }] => is(Some(schema), "pg_ext_core"),
        _ if word.quote_style.is_some() => false,
        [.., before @ TokenWithSpan { token: Token::Word(_), .. }] => {
            BEFORE_EXPRESSION.split(' ').any(|word| is(Some(before), word))
        }
        _ => true,
    };
    is_expression.then_some(form)
}

/// Splits the list that begins at a parenthesis. Also returns the position of the closing one.
fn items(tokens: Tokens<'_>, open: usize) -> Option<(Vec<Tokens<'_>>, usize)> {
    let mut items = Vec::new();
    let mut start = open + 1;
    let mut depth = 0usize;
    for (at, token) in tokens.iter().enumerate().skip(start) {
        match token.token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket if depth > 0 => depth -= 1,
            Token::Comma | Token::RParen if depth == 0 => {
                items.push(Some(&tokens[start..at]).filter(|item| !item.is_empty())?);
                if token.token == Token::RParen {
                    return Some((items, at));
                }
                start = at + 1;
            }
            _ => {}
        }
    }
    None
}

fn syntax_error(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text.into())
}

/// Splits `value AS label`. Without a label, the value must be a column, which gives its name.
fn labelled<'a>(item: Tokens<'a>, what: &str) -> SqlResult<(String, Tokens<'a>)> {
    if let [value @ .., word, label] = item
        && is(Some(word), "as")
        && let Some(label) = identifier(label)
    {
        return Ok((name_of(&label, false), value));
    }
    let is_column = item.iter().enumerate().all(|(at, token)| match token.token {
        Token::Word(_) => at % 2 == 0,
        Token::Period => at % 2 == 1,
        _ => false,
    });
    match item.last().and_then(identifier).filter(|_| is_column) {
        Some(column) => Ok((name_of(&column, true), item)),
        None => Err(syntax_error(format!("unnamed XML {what} value must be a column reference"))),
    }
}

/// An argument of the resulting call.
enum Argument<'a> {
    Constant(Token),
    Written(Tokens<'a>),
}

/// A form's arguments, and the type to which its result is cast, if any.
type Call<'a> = (Vec<Argument<'a>>, Tokens<'a>);

fn pair<'a>((label, value): (String, Tokens<'a>)) -> [Argument<'a>; 2] {
    [Argument::Constant(Token::SingleQuotedString(label)), Argument::Written(value)]
}

fn element<'a>(list: &[Tokens<'a>]) -> SqlResult<Option<Call<'a>>> {
    let [[word, tag], content @ ..] = list else { return Ok(None) };
    let Some(tag) = identifier(tag).filter(|_| is(Some(word), "name")) else { return Ok(None) };
    let (mut attributes, mut content) = (Vec::new(), content);
    if let [first @ [word, TokenWithSpan { token: Token::LParen, .. }, ..], rest @ ..] = content
        && is(Some(word), "xmlattributes")
    {
        let found = items(first, 1).filter(|(_, close)| close + 1 == first.len());
        let Some((found, _)) = found else { return Ok(None) };
        attributes = found;
        content = rest;
    }
    let mut arguments = vec![
        Argument::Constant(Token::SingleQuotedString(name_of(&tag, false))),
        Argument::Constant(Token::Number(attributes.len().to_string(), false)),
    ];
    let mut seen = BTreeSet::new();
    for item in attributes {
        let (label, value) = labelled(item, "attribute")?;
        if !seen.insert(label.clone()) {
            let text = format!("XML attribute name \"{label}\" appears more than once");
            return Err(syntax_error(text));
        }
        arguments.extend(pair((label, value)));
    }
    arguments.extend(content.iter().copied().map(Argument::Written));
    Ok(Some((arguments, &[])))
}

/// Parses XMLPARSE or XMLSERIALIZE.
fn conversion<'a>(form: &str, list: &[Tokens<'a>]) -> SqlResult<Option<Call<'a>>> {
    let [[option, value @ ..]] = list else { return Ok(None) };
    let is_document = is(Some(option), "document");
    if !is_document && !is(Some(option), "content") {
        return Ok(None);
    }
    let (mut value, mut ty): (Tokens<'a>, Tokens<'a>) = (value, &[]);
    if form == "xmlserialize" {
        let Some(at) = value.iter().rposition(|token| is(Some(token), "as")) else {
            return Ok(None);
        };
        (value, ty) = (&value[..at], &value[at + 1..]);
        let words: Vec<String> = ty.iter().map(|it| identifier(it).unwrap_or_default()).collect();
        match words.join(" ").as_str() {
            "text" => ty = &[],
            "varchar" | "character varying" => {}
            // A cast would cut the value, where PostgreSQL refuses it.
            _ => return Err(SqlError::unsupported("XMLSERIALIZE to a type but text or varchar")),
        }
    } else if let [rest @ .., mode, last] = value
        && is(Some(last), "whitespace")
        && (is(Some(mode), "preserve") || is(Some(mode), "strip"))
    {
        // As in PostgreSQL, the value keeps its text either way.
        value = rest;
    }
    let flag = Token::make_keyword(if is_document { "TRUE" } else { "FALSE" });
    Ok(Some((vec![Argument::Written(value), Argument::Constant(flag)], ty)))
}

/// Returns `None` if the list does not fit the form.
fn call<'a>(form: &str, list: &[Tokens<'a>]) -> SqlResult<Option<Call<'a>>> {
    match form {
        "xmlelement" => element(list),
        "xmlforest" => {
            let pairs = list.iter().map(|item| labelled(item, "element").map(pair));
            let pairs = pairs.collect::<SqlResult<Vec<_>>>()?;
            Ok(Some((pairs.into_iter().flatten().collect(), &[])))
        }
        _ => conversion(form, list),
    }
}

fn rewrite(tokens: Tokens<'_>, out: &mut Vec<TokenWithSpan>) -> SqlResult<()> {
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        at += 1;
        let Some(form) = form_at(tokens, at - 1) else {
            out.push(token.clone());
            continue;
        };
        let found = match items(tokens, at) {
            Some((list, close)) => call(form, &list).map(|call| call.map(|call| (call, close))),
            None => Ok(None),
        };
        // A quoted word may also begin a call that is rewritten already.
        if !is(Some(token), form) && !matches!(found, Ok(Some(_))) {
            out.push(token.clone());
            continue;
        }
        let Some(((arguments, ty), close)) = found? else {
            return Err(syntax_error(format!("syntax error in {}", form.to_ascii_uppercase())));
        };
        let made = |made: Token, span: Span| TokenWithSpan::new(made, span);
        let open = tokens[at].span;
        let end = tokens[close].span;
        out.push(made(Token::make_word(form, Some('"')), token.span));
        for (number, argument) in arguments.into_iter().enumerate() {
            out.push(made(if number == 0 { Token::LParen } else { Token::Comma }, open));
            match argument {
                Argument::Constant(constant) => out.push(made(constant, open)),
                Argument::Written(value) => grow_stack(|| rewrite(value, out))?,
            }
        }
        out.push(made(Token::RParen, end));
        if !ty.is_empty() {
            out.extend(
                [Token::DoubleColon, Token::make_keyword("VARCHAR")].map(|it| made(it, end)),
            );
        }
        at = close + 1;
    }
    Ok(())
}

/// Rewrites all forms in a statement.
pub(super) fn patch(tokens: &mut Vec<TokenWithSpan>) -> SqlResult<()> {
    if (0..tokens.len()).all(|at| form_at(tokens, at).is_none()) {
        return Ok(());
    }
    rewrite(&std::mem::take(tokens), tokens)
}
