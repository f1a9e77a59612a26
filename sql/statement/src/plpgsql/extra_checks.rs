//! The optional checks that `plpgsql.extra_warnings` and `plpgsql.extra_errors` list.

use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::context::StatementContext;

/// A check that is switched on.
#[derive(Clone, Copy)]
pub(super) struct ExtraCheck {
    name: &'static str,
    /// False if the check only warns.
    is_error: bool,
}

/// Passes a setting's present value to `read`, unless it has its built-in default.
pub(super) fn with_setting<T>(
    cx: &StatementContext<'_>,
    name: &str,
    read: impl FnOnce(&str) -> T,
) -> Option<T> {
    let changed = cx.open.assignments.current().ok().flatten();
    changed.as_deref().unwrap_or(cx.session.settings).configured(name).map(read)
}

impl ExtraCheck {
    /// Returns the check of this name, if a setting lists it.
    pub(super) fn find(cx: &StatementContext<'_>, name: &'static str) -> Option<ExtraCheck> {
        let is_it = |word: &str| {
            let word = word.trim().trim_matches('"');
            word.eq_ignore_ascii_case(name) || word.eq_ignore_ascii_case("all")
        };
        let is_in = |list| with_setting(cx, list, |list| list.split(',').any(is_it)) == Some(true);
        let is_error = is_in("plpgsql.extra_errors");
        (is_error || is_in("plpgsql.extra_warnings")).then_some(ExtraCheck { name, is_error })
    }

    /// Fails with `problem`, or sends it as a warning.
    pub(super) fn report(self, cx: &StatementContext<'_>, mut problem: SqlError) -> SqlResult<()> {
        if self.is_error {
            return Err(problem);
        }
        if with_setting(cx, "client_min_messages", |level| level == "error") == Some(true) {
            return Ok(());
        }
        problem.object.get_or_insert_default().severity = Some("WARNING");
        cx.session.resources.advisory.raise(problem)
    }
}

/// Reports each target that gets no value, or that values are left over.
pub(super) fn check_assignment(
    cx: &StatementContext<'_>,
    targets: usize,
    values: usize,
) -> SqlResult<()> {
    if targets == values {
        return Ok(());
    }
    let Some(check) = ExtraCheck::find(cx, "strict_multi_assignment") else { return Ok(()) };
    let list = if check.is_error { "extra_errors" } else { "extra_warnings" };
    let text = "number of source and target fields in assignment does not match";
    let problem = SqlError::new(SqlState::DATATYPE_MISMATCH, text)
        .detail(format!("{} check of {list} is active.", check.name))
        .hint("Make sure the query returns the exact list of columns.");
    (0..targets.saturating_sub(values).max(1)).try_for_each(|_| check.report(cx, problem.clone()))
}
