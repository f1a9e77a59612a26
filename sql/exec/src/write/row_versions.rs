//! The OLD and NEW rows of RETURNING. See [`WriteRules::returns_versions`].

use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{Leaves, MORE_SLOTS, WriteRules};
use sql_rows::Row;
use sql_values::types::Datum;

/// Keeps the old version of a row while it is written.
pub(super) struct RowVersions {
    /// The number of the target's slots.
    width: usize,
    old: Option<Row>,
}

impl RowVersions {
    /// Returns `None` unless RETURNING reads OLD or NEW.
    pub(super) fn of(
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        rules: &WriteRules,
    ) -> Option<Self> {
        let width = table.columns.len() + leaves.map_or(0, |_| MORE_SLOTS);
        rules.returns_versions.then_some(RowVersions { width, old: None })
    }

    /// Keeps the target's slots at the start of `row`.
    pub(super) fn with_old(self, row: Option<&[Datum]>) -> Self {
        RowVersions { old: row.map(|row| self.target_part(row)), ..self }
    }

    fn target_part(&self, row: &[Datum]) -> Row {
        row.iter().take(self.width).cloned().collect()
    }

    /// Appends both versions to a row that starts with the new one, if `has_new`.
    pub(super) fn append_to(self, row: &mut Row, has_new: bool) {
        let new = has_new.then(|| self.target_part(row));
        for version in [self.old, new] {
            let end = row.len() + self.width + 1;
            if let Some(version) = version {
                row.extend(version);
                row.push(Datum::Bool(true));
            }
            row.resize(end, Datum::Null);
        }
    }
}
