//! Removes literals and comments from statements, for the statement statistics.
//!
//! This applies to every kind of statement, so the result contains no password and no row value.

use crate::redact::{Kind, is_any, tokens};

/// A minus sign after one of these words belongs to a number.
const BEFORE_OPERAND: &[&str] =
    &["select", "where", "and", "or", "not", "between", "when", "then", "else"];

enum Piece<'t> {
    Space,
    /// A string or a number.
    Literal,
    /// A parameter's number, without the dollar sign.
    Parameter(&'t str),
    Other(&'t str),
}

/// Returns the length of the unsigned number that `text` begins with, or zero.
fn number_len(text: &[u8]) -> usize {
    if !matches!(text, [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..]) {
        return 0;
    }
    let continues = |at: &usize| match text[*at] {
        b'+' | b'-' => text[at - 1].eq_ignore_ascii_case(&b'e'),
        byte => byte.is_ascii_alphanumeric() || byte == b'.',
    };
    (0..text.len()).take_while(continues).count()
}

fn split<'t>(text: &'t str, visit: &mut dyn FnMut(Piece<'t>)) {
    let mut end = 0;
    let mut number_end = 0;
    let mut previous = "";
    let mut in_by_list = false;
    for (kind, token) in tokens(text) {
        let start = end;
        end += token.len();
        if start < number_end {
            continue;
        }
        if matches!(kind, Kind::Space | Kind::Comment) {
            visit(Piece::Space);
            continue;
        }
        let is_sign = token == "-"
            && (previous.ends_with(['(', '[', ',', '=', '<', '>', '+', '-', '*', '/'])
                || is_any(previous, BEFORE_OPERAND));
        let digits = start + usize::from(is_sign);
        let length = number_len(&text.as_bytes()[digits..]);
        // ORDER BY 1 names a column.
        let is_position = in_by_list && length <= 2 && is_any(previous, &["by", ","]);
        if previous == "$" && length > 0 {
            visit(Piece::Parameter(token));
        } else if kind == Kind::Literal || length > 0 && !is_position {
            number_end = digits + length;
            previous = "";
            visit(Piece::Literal);
            continue;
        } else if token != "$" {
            visit(Piece::Other(token));
        }
        in_by_list =
            is_any(token, &["by"]) || in_by_list && !is_any(token, &["(", ")", "[", "select"]);
        previous = token;
    }
}

/// Hashes a statement, ignoring literals, parameters, comments, spacing and the case of unquoted
/// words. Nodes compare the result, so the function (FNV-1a) must not change.
pub fn query_id(statement: &str) -> i64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    split(statement, &mut |piece| {
        let token = match piece {
            Piece::Space => return,
            Piece::Literal | Piece::Parameter(_) => "$",
            Piece::Other(token) => token,
        };
        let is_quoted = token.starts_with('"');
        for byte in token.bytes().chain([0]) {
            let byte = if is_quoted { byte } else { byte.to_ascii_lowercase() };
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    });
    hash.cast_signed()
}

/// Like [`query_id`], but of the inner statement if this one is an EXPLAIN.
pub fn planned_query_id(statement: &str) -> i64 {
    const OPTIONS: &[&str] = &["explain", "analyze", "analyse", "verbose"];
    let mut start = 0;
    let mut previous = "";
    let mut in_options = false;
    for (kind, token) in tokens(statement) {
        if !matches!(kind, Kind::Space | Kind::Comment) {
            in_options |= token == "(" && is_any(previous, &["explain"]);
            if !in_options && !is_any(token, OPTIONS) {
                break;
            }
            (previous, in_options) = (token, in_options && token != ")");
        }
        start += token.len();
    }
    query_id(&statement[start..])
}

/// Returns up to `max_bytes` of a statement, with new parameters in place of its literals.
pub fn text(statement: &str, max_bytes: usize) -> String {
    let mut last = 0;
    split(statement, &mut |piece| {
        if let Piece::Parameter(number) = piece {
            last = u64::max(last, number.parse::<u32>().map_or(0, u64::from));
        }
    });
    let mut out = String::new();
    split(statement, &mut |piece| match piece {
        _ if out.len() >= max_bytes => {}
        Piece::Space if out.ends_with(' ') => {}
        Piece::Space => out.push(' '),
        Piece::Literal => {
            last += 1;
            out.extend(["$", &last.to_string()]);
        }
        Piece::Parameter(number) => out.extend(["$", number]),
        Piece::Other(token) => out.push_str(token),
    });
    out[..out.floor_char_boundary(max_bytes)].to_owned()
}
