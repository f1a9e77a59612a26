//! How two answers compare.

use super::session::Response;

/// Prefix of a difference that leaves Meridian's session unusable.
pub(super) const SILENT: &str = "no response from the server under test";

/// The result of comparing two responses.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Same,
    /// Both failed with this SQLSTATE.
    BothRefuse(String),
    /// Skipped as an allowed difference (COMPARE-2).
    Aside(String),
    Different(String),
}

/// Returns true for resource limit and timeout errors, which leave the result unknown.
fn is_cut_short(state: &str) -> bool {
    ["53", "54", "57"].contains(&&state[..2])
}

/// Returns true for data, resource limit and timeout errors.
fn is_loose(state: &str, what: &str) -> bool {
    // NaN is no integer.
    is_cut_short(state) || state.starts_with("22") || what.starts_with("cannot convert")
}

/// Returns true for cardinality, data, constraint and view check errors.
fn is_of_data(state: &str) -> bool {
    ["21", "22", "23", "44"].contains(&&state[..2])
}

/// Compares responses, as multisets unless `is_ordered`. Results from index `tables` on are the
/// final table contents.
pub(super) fn compare(
    ours: &Response,
    theirs: &Response,
    is_ordered: bool,
    tables: usize,
) -> Verdict {
    match (ours, theirs) {
        (Response::Rows(ours), Response::Rows(theirs)) => {
            if ours.len() != theirs.len() {
                return Verdict::Different(format!("{} answers, not {}", ours.len(), theirs.len()));
            }
            for (at, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
                if let Some(what) = difference(ours, theirs, is_ordered) {
                    let place = if at >= tables { "in the table afterwards: " } else { "" };
                    return Verdict::Different(format!("{place}{what}"));
                }
            }
            Verdict::Same
        }
        (Response::Nothing(why), _) => Verdict::Different(format!("{SILENT}: {why}")),
        (_, Response::Nothing(why)) => {
            Verdict::Aside(format!("no response from the oracle: {why}"))
        }
        // Always report internal errors, since the reference may be Meridian too.
        (Response::Refused(state, what), _) if state == "XX000" => {
            Verdict::Different(format!("refused here: {state} {what}"))
        }
        // PostgreSQL 15 finds no order for some lateral joins beside a full one.
        (_, Response::Refused(_, what)) if what.starts_with("failed to build any") => {
            Verdict::Aside("no plan there".into())
        }
        (Response::Refused(ours, _), Response::Refused(theirs, _)) if ours == theirs => {
            Verdict::BothRefuse(ours.clone())
        }
        (Response::Refused(state, what), _) if state == "0A000" => {
            Verdict::Aside(format!("0A000 {what}"))
        }
        // Beside ANY or ALL a subquery may use an expression that is grouped by (docs/reference/sql.md).
        (_, Response::Refused(_, what)) if what.starts_with("subquery uses ungrouped column") => {
            Verdict::Aside("a group's key in a subquery".into())
        }
        (Response::Refused(ours, what), Response::Refused(theirs, why)) => {
            let is_order = is_of_data(ours) && is_of_data(theirs) || ours[..2] == theirs[..2];
            let is_open = is_cut_short(ours) || is_cut_short(theirs);
            match is_loose(ours, what) && is_loose(theirs, why) || is_order || is_open {
                true => Verdict::Aside("refused for other reasons".into()),
                false => Verdict::Different(format!("{ours} {what}, and not {theirs}")),
            }
        }
        (Response::Refused(state, what), Response::Rows(_)) => match is_loose(state, what) {
            true => Verdict::Aside(format!("{state} here: {}", kind(what))),
            false => Verdict::Different(format!("refused here: {state} {what}")),
        },
        (Response::Rows(_), Response::Refused(state, what)) => match is_loose(state, what) {
            true => Verdict::Aside(format!("{state} there: {}", kind(what))),
            false => Verdict::Different(format!("refused there: {state} {what}")),
        },
    }
}

/// Returns an error message up to its first value, to group similar errors.
fn kind(what: &str) -> &str {
    let end = what.find(|c: char| c == '"' || c == ':' || c.is_ascii_digit());
    what[..end.unwrap_or(what.len())].trim_end()
}

fn difference(ours: &[String], theirs: &[String], is_ordered: bool) -> Option<String> {
    if ours == theirs {
        return None;
    }
    let sorted = |rows: &[String]| {
        let mut rows = rows.to_vec();
        rows.sort();
        rows
    };
    if !is_ordered && sorted(ours) == sorted(theirs) {
        return None;
    }
    let only = |some: &[String], others: &[String]| {
        let only = some.iter().filter(|row| !others.contains(row)).take(3);
        only.cloned().collect::<Vec<_>>().join("; ")
    };
    let (here, there) = (only(ours, theirs), only(theirs, ours));
    let rows = (ours.len() - 1, theirs.len() - 1);
    Some(format!("{} and {} rows; only here: {here}; only there: {there}", rows.0, rows.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_error_is_always_a_difference() {
        let refused = |state: &str| Response::Refused(state.into(), String::new());
        for theirs in ["XX000", "57014"] {
            let verdict = compare(&refused("XX000"), &refused(theirs), false, 0);
            assert!(matches!(verdict, Verdict::Different(_)), "{verdict:?}");
        }
    }
}
