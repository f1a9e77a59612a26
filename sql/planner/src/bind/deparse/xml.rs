//! Prints the calls that stand for SQL/XML syntax as that syntax.

use sql_catalog::function::{Body, Function};
use sql_plan::Expr;
use sql_values::identifier::quoted_identifier;
use sql_values::types::Datum;
use sql_values::types::xml::{identifier_of, name_of};

use super::{Fragment, Shape};

/// Returns the label, or with `is_column` the column's name, that stands for an XML name. The two
/// are escaped differently, so some names have only one of them.
fn label(name: &Fragment, is_column: bool) -> Option<String> {
    let Expr::Const(Datum::Text(name), _) = &name.stand else { return None };
    let identifier = identifier_of(name);
    (name_of(&identifier, is_column) == **name).then(|| quoted_identifier(&identifier))
}

fn pair([name, value]: &[Fragment; 2]) -> Option<String> {
    if let Some(label) = label(name, false) {
        return Some(format!("{} AS {label}", value.text));
    }
    let qualifier = value.text.strip_suffix(&label(name, true)?)?;
    let is_that_column = qualifier.is_empty() || qualifier.ends_with('.');
    (value.shape == Shape::Column && is_that_column).then(|| value.text.clone())
}

fn labelled(args: &[Fragment]) -> Option<String> {
    let (pairs, []) = args.as_chunks::<2>() else { return None };
    Some(pairs.iter().map(pair).collect::<Option<Vec<_>>>()?.join(", "))
}

fn option(flag: &Fragment) -> Option<&'static str> {
    match flag.text.as_str() {
        "true" => Some("DOCUMENT"),
        "false" => Some("CONTENT"),
        _ => None,
    }
}

/// Returns `None` for other functions, and for direct calls that the syntax cannot express.
pub(super) fn spelled(function: &Function, args: &[Fragment]) -> Option<String> {
    if !matches!(function.body, Body::Scalar(_)) {
        return None;
    }
    let texts = |args: &[Fragment]| args.iter().map(|arg| arg.text.clone()).collect::<Vec<_>>();
    Some(match (&*function.name, args) {
        ("xmlconcat", _) => format!("XMLCONCAT({})", texts(args).join(", ")),
        ("xmlforest", _) => format!("XMLFOREST({})", labelled(args)?),
        ("xmlparse", [value, flag]) => {
            format!("XMLPARSE({} {} STRIP WHITESPACE)", option(flag)?, value.text)
        }
        ("xmlserialize", [value, flag]) => {
            format!("XMLSERIALIZE({} {} AS text)", option(flag)?, value.text)
        }
        ("xmlelement", [name, count, rest @ ..]) => {
            let count = count.text.parse::<u16>().ok()?;
            let (attributes, content) = rest.split_at_checked(2 * usize::from(count))?;
            let mut parts = vec![format!("NAME {}", label(name, false)?)];
            if count > 0 {
                parts.push(format!("XMLATTRIBUTES({})", labelled(attributes)?));
            }
            parts.extend(texts(content));
            format!("XMLELEMENT({})", parts.join(", "))
        }
        _ => return None,
    })
}
