//! Keeps role passwords and backup secrets out of displayed statements and errors.
//!
//! The text may be invalid or truncated, or may build a statement in a string. This module
//! therefore has its own tolerant scanner, and prefers hiding too much to hiding too little.

use std::borrow::Cow;

use sql_values::error::SqlError;

use crate::verifier;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Literal,
    Comment,
    Space,
    Other,
}

/// Returns whether SQL text may contain a role's password or verifier, or a backup's secret.
pub fn may_contain_password(text: &str) -> bool {
    // This pass also reads the words inside literals, which covers dynamic SQL.
    let mut previous = "";
    let mut names_role = false;
    for word in text.split(|c| !is_word(c)).filter(|word| !word.is_empty()) {
        if names_role && is_any(word, &["password", "identified"]) {
            return true;
        }
        names_role |= begins_role_statement(previous, word);
        previous = word;
    }
    // This pass skips comments, and finds statements in which one of the keywords is misspelled.
    let mut previous = "";
    let mut in_options = false;
    for (kind, token) in tokens(text) {
        match kind {
            Kind::Space | Kind::Comment => continue,
            // A subscription's connection string may have one.
            Kind::Literal if is_any(previous, &["password", "connection"]) => return true,
            Kind::Literal if in_options && !is_any(previous, &["until"]) => return true,
            _ if is_any(token, &["set", ";"]) => in_options = false,
            _ => in_options |= begins_role_statement(previous, token),
        }
        previous = token;
    }
    text.contains(verifier::PREFIX) || may_contain_backup_secret(text) || has_private_jwk(text)
}

/// Finds a private or symmetric JSON Web Key, which an operator may give to `jwt.keys` by mistake.
fn has_private_jwk(text: &str) -> bool {
    text.contains("\"kty\"") && (text.contains("\"d\"") || text.contains("\"k\""))
}

/// Finds the names of secrets anywhere, and misspelled secrets in a statement about backups.
fn may_contain_backup_secret(text: &str) -> bool {
    const SECRETS: &[&str] =
        &["encryption_passphrase", "aws_secret_access_key", "aws_session_token"];
    const PUBLIC: &[&str] =
        &["full_after", "protect_for", "older_than", "new_db_name", "into_db", "new_table_name"];
    let mut previous = ";";
    let mut in_backup = false;
    let mut has_location = false;
    for (kind, token) in tokens(text) {
        match kind {
            Kind::Space | Kind::Comment => continue,
            Kind::Literal if in_backup => {
                let is_option = has_location && !is_any(previous, &["in", "time"]);
                if token.contains(['?', '@', '=']) || is_option && !is_any(previous, PUBLIC) {
                    return true;
                }
                has_location = true;
            }
            _ if token == "=" => continue,
            _ if token == ";" => (in_backup, has_location) = (false, false),
            _ => {
                in_backup |= is_any(token, &["backup", "backups", "restore"])
                    && is_any(previous, &[";", "as", "for", "show", "verify", "expire"]);
            }
        }
        previous = token;
    }
    text.split(|c| !is_word(c)).any(|word| is_any(word, SECRETS))
}

/// Masks the literals and drops the comments of a statement that may contain a password. The time
/// of VALID UNTIL stays.
pub fn statement(text: &str) -> Cow<'_, str> {
    if may_contain_password(text) { masked(text).into() } else { text.into() }
}

/// As [`statement`], but also masks a statement that may pass a key or a password to pgcrypto.
pub fn with_keys_masked(text: &str) -> Cow<'_, str> {
    let takes_key = |word: &str| {
        is_any(
            word,
            &["crypt", "hmac", "encrypt", "decrypt", "encrypt_iv", "decrypt_iv", "dearmor"],
        ) || word.get(..4).is_some_and(|start| is_any(start, &["pgp_"]))
    };
    if text.split(|c| !is_word(c)).any(takes_key) { masked(text).into() } else { statement(text) }
}

/// Replaces each run of white space by one character if a statement exceeds `max_bytes`. Literals
/// and comments stay, because the parser, not this scanner, decides where they end.
pub fn compacted(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() <= max_bytes {
        return text.into();
    }
    let mut compacted = String::new();
    let mut previous = Kind::Space;
    for (kind, token) in tokens(text) {
        // The first character is kept as it is, because it may end a comment.
        if kind != Kind::Space || previous != Kind::Space || !token.is_ascii() {
            compacted.push_str(token);
        }
        previous = kind;
    }
    compacted.into()
}

fn masked(text: &str) -> String {
    let mut masked = String::new();
    let mut previous = "";
    for (kind, token) in tokens(text) {
        masked.push_str(match kind {
            Kind::Literal if !is_any(previous, &["until"]) => "'********'",
            Kind::Comment => " ",
            _ => token,
        });
        if kind != Kind::Space {
            previous = token;
        }
    }
    masked
}

/// Removes quoted source text from an error if `statement` or the error's context may contain a
/// password. The position stays.
pub fn error(mut error: SqlError, statement: &str) -> SqlError {
    let context = error.object.as_ref().and_then(|object| object.context.as_deref());
    let quotation = error.message.find(" at or near ");
    let quotes_source = context.is_some() || quotation.is_some();
    if quotes_source && context.into_iter().chain([statement]).any(may_contain_password) {
        error.message.truncate(quotation.unwrap_or(error.message.len()));
        if let Some(object) = &mut error.object {
            object.context = None;
        }
    }
    error
}

fn begins_role_statement(first: &str, second: &str) -> bool {
    is_any(first, &["create", "alter"]) && is_any(second, &["role", "user", "group"])
}

pub(crate) fn is_any(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii() && !c.is_whitespace()
}

/// Splits the whole text into tokens. An unterminated token extends to the end.
pub(crate) fn tokens(mut rest: &str) -> impl Iterator<Item = (Kind, &str)> {
    // The continuation of an `E'...'` literal on the next line has escapes too.
    let mut has_escapes = false;
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let (kind, length) = match rest.as_bytes() {
            [b'e' | b'E', b'\'', ..] => {
                has_escapes = true;
                (Kind::Literal, quoted_end(rest, 1, true))
            }
            [b'u' | b'U', b'&', b'\'', ..] => (Kind::Literal, quoted_end(rest, 2, false)),
            [b'\'', ..] => (Kind::Literal, quoted_end(rest, 0, has_escapes)),
            [b'"', ..] => (Kind::Other, quoted_end(rest, 0, false)),
            [b'-', b'-', ..] => (Kind::Comment, rest.find(['\n', '\r'])),
            [b'/', b'*', ..] => (Kind::Comment, comment_end(rest.as_bytes())),
            [b'$', ..] => match dollar_tag(rest) {
                Some(tag) => {
                    (Kind::Literal, rest[tag.len()..].find(tag).map(|at| at + 2 * tag.len()))
                }
                None => (Kind::Other, Some(1)),
            },
            _ if first.is_whitespace() => (Kind::Space, Some(first.len_utf8())),
            _ if is_word(first) => (Kind::Other, rest.find(|c| !is_word(c) && c != '$')),
            _ => (Kind::Other, Some(first.len_utf8())),
        };
        has_escapes &= kind != Kind::Other;
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        rest = after;
        Some((kind, token))
    })
}

/// Returns the end of the quoted token whose opening quote is at `open`.
fn quoted_end(text: &str, open: usize, has_escapes: bool) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = open + 1;
    let quote = bytes[open];
    loop {
        at += match *bytes.get(at)? {
            b'\\' if has_escapes => 2,
            byte if byte != quote => 1,
            _ if bytes.get(at + 1) == Some(&quote) => 2,
            _ => return Some(at + 1),
        };
    }
}

fn comment_end(text: &[u8]) -> Option<usize> {
    let mut depth = 1;
    let mut at = 2;
    while depth > 0 {
        (depth, at) = match text.get(at..at + 2)? {
            b"/*" => (depth + 1, at + 2),
            b"*/" => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}

/// Returns the `$tag$` at the start of `text`.
fn dollar_tag(text: &str) -> Option<&str> {
    let end = 1 + text[1..].find(|c| !is_word(c))?;
    text[end..].starts_with('$').then(|| &text[..=end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_or_truncation_shows_the_password() {
        for text in [
            "CREATE ROLE a PASSWORD 'zz''zz' LOGIN",
            "alter/* it's /* x */ */user \"a'\" encrypted password/**/E'zz\\'zz'\n'zz\\'zz'",
            "ALTER ROLE a$b$ PASSWORD $é$zz$$zz$é$ -- zz",
            "ALTER ROLE a PASSWORD U&'zz'",
            "ALTER ROLE a PASWORD 'zz'",
            "BACKUP INTO 's3://b/p?AWS_SECRET_KEY=zz'",
            "SHOW BACKUPS IN 's3://id:secret@b/zz'",
            "BAKUP INTO '/b' WITH encryption_passphrase = 'zz'",
            "CREATE SCHEDULE s RECURRING '@daily' AS BACKUP INTO '/b' WITH pasphrase = 'zz'",
            "ALTR ROLE a PASSWORD 'zz'",
            "CREATE SUBSCRIPTION s CONNECTION 'host=a password=zz' PUBLICATION p",
            r#"SET CLUSTER SETTING jwt.keys = '{"keys": [{"kty": "oct", "k": "zz"}]}'"#,
            "DO $$BEGIN EXECUTE format('ALTER ROLE a PASSWORD %L', 'zz'); END$$",
            "SELECT 1 FROM pg_shadow WHERE passwd = 'SCRAM-SHA-256$4096:zz'",
        ] {
            for prefix in (0..=text.len()).filter_map(|end| text.get(..end)) {
                assert!(!statement(prefix).contains('z'), "{}", statement(prefix));
            }
        }
    }

    #[test]
    fn other_options_and_statements_stay_readable() {
        assert_eq!(
            statement("ALTER ROLE a PASSWORD 'zz' SUPERUSER VALID UNTIL '2030-01-01'"),
            "ALTER ROLE a PASSWORD '********' SUPERUSER VALID UNTIL '2030-01-01'"
        );
        for text in [
            "CREATE TABLE \"user\" (role text DEFAULT 'x', password text)",
            "RESTORE FROM 'id' IN '/b' AS OF SYSTEM TIME '-1h' WITH new_db_name = 'x'",
            "INSERT INTO backups VALUES ('a@b', 'x')",
            "ALTER ROLE a SET search_path = 'x'",
            "CREATE ROLE a VALID UNTIL 'infinity'; SELECT 'x'",
        ] {
            assert!(!may_contain_password(text), "{text}");
        }
    }
}
