//! Settles the columns' types by their values, their collations and the options.

use anyhow::{Context, bail, ensure};

use super::schema::{Column, Schema};
use super::types::Type;
use crate::options::Import;
use crate::record::shown;
use crate::unix_time::TimeUnit;

/// Returns whether an option's value, `column` or `table.column`, names the column at `path`.
fn names(given: &str, path: &str, column: &Column) -> bool {
    given.eq_ignore_ascii_case(path) || given.eq_ignore_ascii_case(&column.name)
}

impl Column {
    /// Returns the unit in which the column's numbers are times, or `None` if they stay numbers.
    /// Prints a note on a unit that it has detected.
    pub(crate) fn choose_time_unit(
        &self,
        path: &str,
        options: &Import,
    ) -> anyhow::Result<Option<TimeUnit>> {
        if !self.values.has_numbers() {
            return Ok(None);
        } else if let Some(unit) = options.time_unit {
            return Ok(Some(unit).filter(|unit| *unit != TimeUnit::None));
        }
        let unit = self.values.times.evident_unit().context(
            "its numbers do not show in which unit they count time. Pass --time-unit seconds, \
            milliseconds, microseconds or julian-days, or --time-unit none to keep numbers",
        )?;
        eprintln!(
            "note: column {} reads its numbers as {}, in UTC; --time-unit sets the unit",
            shown(path),
            unit.name()
        );
        Ok(Some(unit))
    }

    /// Chooses the type that no option names, and prints a note if the values forced it.
    fn settle(&mut self, path: &str, options: &Import) -> anyhow::Result<()> {
        let declared = Type::declared(&self.declaration);
        let label = shown(path);
        if self.values.needs_unit(declared) {
            self.time_unit = self.choose_time_unit(path, options)?;
            self.kind = self.values.choose(declared, self.time_unit);
        }
        if self.time_unit.is_none()
            && let Some(values) = self.values.surprise(declared, self.kind)
        {
            let kind = self.kind.name();
            let declaration = shown(&self.declaration);
            eprintln!(
                "note: column {label} is {kind}: it is declared as {declaration} and has {values}"
            );
        }
        if self.kind == Type::Text && self.has_collation("NOCASE") {
            // No type folds only ASCII. `citext` compares like NOCASE where there is nothing else.
            if let Some(letter) = self.values.foldable {
                bail!(
                    "COLLATE NOCASE ignores the case of ASCII letters only, which no type does, \
                    and a value has {letter:?}. Pass --citext {label} to ignore the case of all \
                    letters, or --text {label} to compare exactly while unique keys still ignore \
                    the case of ASCII"
                );
            }
            self.kind = Type::NoCase;
            self.is_ascii_cased = true;
            eprintln!(
                "note: column {label} is citext, and refuses letters outside ASCII that have a \
                case, which NOCASE would tell apart; --citext or --text allows them"
            );
        }
        Ok(())
    }
}

impl Schema {
    pub(crate) fn needs_citext(&self) -> bool {
        let mut columns = self.tables.iter().flat_map(|table| &table.columns);
        columns.any(|column| column.kind == Type::NoCase)
    }

    /// Settles the types of new tables.
    pub(crate) fn choose_types(&mut self, options: &Import) -> anyhow::Result<()> {
        let mut unused: Vec<_> = options.text.iter().chain(&options.citext).collect();
        let mut open = Vec::new();
        for (at, table) in self.tables.iter_mut().enumerate() {
            for column in &mut table.columns {
                let path = format!("{}.{}", table.name, column.name);
                unused.retain(|given| !names(given, &path, column));
                if options.text.iter().any(|given| names(given, &path, column)) {
                    column.kind = Type::Text;
                } else if options.citext.iter().any(|given| names(given, &path, column)) {
                    column.kind = Type::NoCase;
                } else {
                    let place = || format!("column {}", shown(&path));
                    column.settle(&path, options).with_context(place)?;
                    if column.values.is_empty() && column.kind != Type::NoCase {
                        open.push((at, column.source.clone()));
                    }
                }
            }
        }
        ensure!(unused.is_empty(), "no table has the columns {unused:?} of --text or --citext");
        for (at, name) in open {
            self.adopt_key_type(at, &name);
        }
        Ok(())
    }

    /// Gives a column without values the type of its foreign key's target, so that the two match.
    fn adopt_key_type(&mut self, at: usize, name: &str) {
        let adopted = self.tables[at].foreign_keys.iter().find_map(|key| {
            let position = key.columns.iter().position(|it| it.eq_ignore_ascii_case(name))?;
            Some(key.target(&self.tables)?.1.get(position)?.kind)
        });
        let column = self.tables[at].columns.iter_mut().find(|column| column.source == name);
        if let Some((column, kind)) = column.zip(adopted) {
            column.kind = kind;
        }
    }
}
