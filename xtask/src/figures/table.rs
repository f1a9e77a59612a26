//! Renders measurements as a Markdown table.

use super::origin::Peer;
use crate::bench::Measurements;
use crate::external::process::Result;

/// A column's header, and the ends of the paths of its measurements.
pub(super) enum Column {
    Value(&'static str, &'static str),
    /// One measurement divided by another.
    Ratio(&'static str, &'static str, &'static str),
}

/// The table of one run of `cargo xtask bench`.
pub(super) struct Table {
    /// The anchor of its heading.
    pub(super) section: &'static str,
    /// The name in its marker comment.
    pub(super) name: &'static str,
    /// The arguments of the run.
    pub(super) bench: &'static str,
    pub(super) peer: Peer,
    /// The header of the labels.
    pub(super) title: &'static str,
    pub(super) columns: &'static [Column],
    /// Each row's label, and the start of its paths.
    pub(super) rows: &'static [(&'static str, &'static str)],
    /// A sentence below the table, in which `{}` stands for the measurement at a path.
    pub(super) note: Option<(&'static str, &'static str)>,
}

impl Table {
    pub(super) fn is_named(&self, name: &str) -> bool {
        name == self.section || name == self.name
    }

    /// Fails unless every cell has a finite number.
    pub(super) fn render(&self, measured: &Measurements) -> Result<String> {
        let mut text = format!("| {} |", self.title);
        for Column::Value(header, _) | Column::Ratio(header, ..) in self.columns {
            text += &format!(" {header} |");
        }
        text += &format!("\n|---|{}\n", "--:|".repeat(self.columns.len()));
        for (label, row) in self.rows {
            text += &format!("| {label} |");
            let get = |end: &str| measured.get(&format!("{row}/{end}"));
            for column in self.columns {
                let value = match column {
                    Column::Value(_, end) => get(end)?,
                    Column::Ratio(_, dividend, divisor) => get(dividend)? / get(divisor)?,
                };
                text +=
                    &format!(" {} |", rounded(value).map_err(|error| format!("{row}: {error}"))?);
            }
            text += "\n";
        }
        if let Some((sentence, path)) = self.note {
            text += &format!("\n{}\n", sentence.replace("{}", &rounded(measured.get(path)?)?));
        }
        Ok(text)
    }

    /// Returns measurements with one value at all of the table's paths.
    #[cfg(test)]
    pub(super) fn filled(&self, value: f64) -> Measurements {
        let mut measured = Measurements::default();
        let ends = self.columns.iter().flat_map(|column| match column {
            Column::Value(_, end) => vec![end],
            Column::Ratio(_, dividend, divisor) => vec![dividend, divisor],
        });
        for end in ends {
            self.rows.iter().for_each(|(_, row)| measured.set(format!("{row}/{end}"), value));
        }
        self.note.iter().for_each(|(_, path)| measured.set(*path, value));
        measured
    }
}

/// Formats a number with fewer decimals as it grows, and with commas between thousands.
fn rounded(value: f64) -> Result<String> {
    match value {
        _ if !value.is_finite() => Err(format!("the result is {value}").into()),
        ..10.0 => Ok(format!("{value:.2}")),
        ..100.0 => Ok(format!("{value:.1}")),
        _ => {
            let mut digits = format!("{value:.0}");
            (1..digits.len() - 2).rev().step_by(3).for_each(|at| digits.insert(at, ','));
            Ok(digits)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_infinite_figure_is_an_error() {
        let table = Table {
            section: "",
            name: "",
            bench: "",
            peer: Peer::None,
            title: "Case",
            columns: &[Column::Value("Own", "target"), Column::Ratio("Ratio", "target", "peer")],
            rows: &[("Read", "read")],
            note: Some(("The peer has {}.", "read/peer")),
        };
        let mut measured = Measurements::default();
        measured.set("read/target", 1500.0);
        assert!(table.render(&measured).unwrap_err().to_string().contains("read/peer"));
        measured.set("read/peer", 0.0);
        assert!(table.render(&measured).is_err());
        measured.set("read/peer", 2000.0);
        assert_eq!(
            table.render(&measured).unwrap(),
            "| Case | Own | Ratio |\n|---|--:|--:|\n| Read | 1,500 | 0.75 |\n\nThe peer has 2,000.\n"
        );
    }

    #[test]
    fn large_numbers_have_fewer_decimals() {
        let texts = [0.126, 12.34, 123.4, 999.6, 1234567.0].map(|value| rounded(value).unwrap());
        assert_eq!(texts, ["0.13", "12.3", "123", "1,000", "1,234,567"]);
    }
}
