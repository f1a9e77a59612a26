//! Values that pandas keeps in a file's metadata instead of in Parquet's own types.

use anyhow::{Context, bail};
use arrow_schema::{Field, Schema};
use serde_json::Value;

use super::temporal;

/// A named index of evenly spaced integers, for which the file has no column.
#[derive(Clone, Copy)]
pub(super) struct RangeIndex {
    start: i64,
    step: i64,
}

impl RangeIndex {
    /// Returns the index of a file, with its name.
    pub(super) fn of(schema: &Schema) -> Option<(String, RangeIndex)> {
        let metadata: Value = serde_json::from_str(schema.metadata().get("pandas")?).ok()?;
        let index = metadata.get("index_columns")?.get(0)?;
        let start = index.get("start")?.as_i64()?;
        let step = index.get("step")?.as_i64()?;
        Some((index.get("name")?.as_str()?.to_owned(), RangeIndex { start, step }))
    }

    pub(super) fn value(self, row: u64) -> i128 {
        i128::from(self.start) + i128::from(self.step) * i128::from(row)
    }
}

/// Returns the frequency of a column of periods, which are stored as numbers since 1970.
pub(super) fn period_frequency(field: &Field) -> Option<String> {
    let metadata = field.metadata();
    metadata.get("ARROW:extension:name").filter(|name| *name == "pandas.period")?;
    let details: Value = serde_json::from_str(metadata.get("ARROW:extension:metadata")?).ok()?;
    Some(details.get("freq")?.as_str()?.to_owned())
}

/// Formats a period as pandas does.
pub(super) fn period(number: i64, frequency: &str) -> anyhow::Result<String> {
    let part_of_year =
        |parts| (number.div_euclid(parts).saturating_add(1970), number.rem_euclid(parts) + 1);
    let moment =
        |seconds: i64| temporal::timestamp(number.checked_mul(seconds * 1_000_000)?, false);
    let text = match frequency.split('-').next().unwrap_or_default() {
        "Y" | "A" => Some(part_of_year(1).0.to_string()),
        "Q" => Some(part_of_year(4)).map(|(year, quarter)| format!("{year}Q{quarter}")),
        "M" => Some(part_of_year(12)).map(|(year, month)| format!("{year:04}-{month:02}")),
        "D" => number.try_into().ok().and_then(|days| temporal::date(days, "")),
        "h" | "H" => moment(3_600),
        "min" | "T" => moment(60),
        "s" | "S" => moment(1),
        _ => bail!(
            "pandas periods of the frequency {frequency:?} are not supported. \
            Convert them with to_timestamp(), or skip the column with --columns"
        ),
    };
    text.context("the period is out of range")
}
