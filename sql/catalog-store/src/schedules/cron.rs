//! Cron expressions, evaluated in UTC.

use chrono::DateTime;
use croner::Cron;
use sql_values::error::{SqlError, SqlResult, SqlState};

/// Seconds from 1970 to 2000.
const EPOCH: i64 = 946_684_800;
const MICROS: i64 = 1_000_000;
const MAX_BYTES: usize = 256;

/// Returns the first matching time after `after`. Both are microseconds since 2000. Fails with
/// 22023 if the expression is invalid or never matches again.
pub fn next_time(expression: &str, after: i64) -> SqlResult<i64> {
    let invalid = |cause: String| {
        SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("invalid cron expression: {cause}"),
        )
        .hint("Give minute, hour, day, month and weekday, as in '30 2 * * *', or use '@daily'.")
    };
    if expression.len() > MAX_BYTES || !expression.is_ascii() {
        return Err(invalid(format!("expected at most {MAX_BYTES} ASCII characters")));
    }
    let cron = expression.parse::<Cron>().map_err(|error| invalid(error.to_string()))?;
    DateTime::from_timestamp(after.div_euclid(MICROS) + EPOCH, 0)
        .and_then(|after| cron.find_next_occurrence(&after, false).ok())
        .map(|next| (next.timestamp() - EPOCH) * MICROS)
        .ok_or_else(|| invalid(format!("\"{expression}\" matches no future time")))
}
