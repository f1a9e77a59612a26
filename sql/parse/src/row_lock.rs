//! Rewrites PostgreSQL's row locking clauses into forms that sqlparser accepts.
//!
//! sqlparser supports only FOR UPDATE and FOR SHARE, with one name after OF.
//! `FOR UPDATE OF a, b NOWAIT` therefore becomes one clause per name. `FOR NO KEY UPDATE` and
//! `FOR KEY SHARE` become their stronger counterparts, and `SourceMap` records the weaker mode
//! under the name after OF. Without OF, a placeholder name for all tables is inserted.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::source_map::SourceMap;

/// A locking clause before rewriting.
struct Clause {
    /// The total number of tokens.
    length: usize,
    /// The number of tokens before OF.
    words: usize,
    update: bool,
    weaker: bool,
    /// The tokens of each name.
    names: Vec<Vec<TokenWithSpan>>,
    /// NOWAIT, or SKIP LOCKED.
    policy: Vec<TokenWithSpan>,
}

/// Rewrites the clauses of a statement.
pub(super) fn patch(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    let mut index = 0;
    while index < tokens.len() {
        // FOR READ ONLY locks nothing.
        if ["for", "read", "only"].iter().zip(index..).all(|(word, at)| is_word(tokens, at, word)) {
            tokens.drain(index..index + 3);
            continue;
        }
        let Some(clause) = read(&tokens[index..]) else {
            index += 1;
            continue;
        };
        if !clause.weaker && clause.names.len() < 2 {
            index += clause.length;
            continue;
        }
        let span = tokens[index].span;
        let word = |word: &str| TokenWithSpan::new(Token::make_keyword(word), span);
        let all = clause.names.is_empty();
        let names = match all {
            // Use the last word's span, because a statement's text ends at its last token.
            true => {
                let span = tokens[index + clause.words - 1].span;
                vec![vec![TokenWithSpan::new(Token::make_word("all", Some('"')), span)]]
            }
            false => clause.names,
        };
        let mut written = Vec::new();
        for name in names {
            if clause.weaker
                && let Some(first) = name.first()
            {
                source_map.record_weaker_lock(first.span.start, all);
            }
            written.extend([word("FOR"), word(if clause.update { "UPDATE" } else { "SHARE" })]);
            written.push(word("OF"));
            written.extend(name);
            written.extend(clause.policy.iter().cloned());
        }
        let length = written.len();
        tokens.splice(index..index + clause.length, written);
        index += length;
    }
}

fn is_word(tokens: &[TokenWithSpan], at: usize, word: &str) -> bool {
    matches!(tokens.get(at).map(|token| &token.token), Some(Token::Word(found))
        if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}

/// Matches a locking clause at the start of `tokens`. Leaves malformed ones for the parser to
/// report.
fn read(tokens: &[TokenWithSpan]) -> Option<Clause> {
    let is = |at: usize, word: &str| is_word(tokens, at, word);
    let (update, weaker, mut at) = match () {
        () if !is(0, "for") => return None,
        () if is(1, "update") => (true, false, 2),
        () if is(1, "share") => (false, false, 2),
        () if is(1, "key") && is(2, "share") => (false, true, 3),
        () if is(1, "no") && is(2, "key") && is(3, "update") => (true, true, 4),
        () => return None,
    };
    let words = at;
    let mut names = Vec::new();
    if is(at, "of") {
        loop {
            at += 1;
            let begin = at;
            loop {
                tokens.get(at).filter(|token| matches!(token.token, Token::Word(_)))?;
                at += 1;
                if tokens.get(at).is_none_or(|token| token.token != Token::Period) {
                    break;
                }
                at += 1;
            }
            names.push(tokens[begin..at].to_vec());
            if tokens.get(at).is_none_or(|token| token.token != Token::Comma) {
                break;
            }
        }
    }
    let begin = at;
    if is(at, "nowait") {
        at += 1;
    } else if is(at, "skip") && is(at + 1, "locked") {
        at += 2;
    }
    Some(Clause { length: at, words, update, weaker, names, policy: tokens[begin..at].to_vec() })
}
