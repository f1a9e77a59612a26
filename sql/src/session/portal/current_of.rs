//! WHERE CURRENT OF: which row a cursor is on.

use sql_parse::{Query, Statement};
use sql_plan::Plan;
use sql_planner::bind;
use sql_rows::Row;
use sql_statement::cursors::{position_parameters, positioned_target};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::{Portal, Portals};
use crate::session::reply::unknown_cursor;

fn invalid(text: String) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_STATE, text)
}

impl Portal {
    /// Returns the primary key that follows a row's visible columns.
    fn key_in(&self, row: &Row) -> Option<Row> {
        let width = self.prepared.shown().len();
        row.get(width..width + self.source.as_ref()?.width).map(<[Datum]>::to_vec)
    }

    /// Saves the current row's key, since the buffer may discard the row.
    pub(super) fn save_key(&mut self) {
        let key = self.kept.get(self.at).and_then(|row| self.key_in(row));
        self.key = key.map(|key| (self.at, key));
    }
}

/// For WHERE CURRENT OF, appends the cursor row's key to the parameters.
pub(crate) fn with_position(
    portals: &Portals,
    query: &Query,
    plan: &Plan,
    params: &[Datum],
) -> SqlResult<Option<Vec<Datum>>> {
    let Some(positioned) = query.source_map.current_of() else { return Ok(None) };
    let target = positioned_target(plan)?;
    let table = target.0;
    let name = &positioned.cursor;
    let portal = portals.get(name).ok_or_else(|| unknown_cursor(name))?;
    if portal.held {
        return Err(invalid(format!("cursor \"{name}\" is held from a previous transaction")));
    }
    if portal.at > 0 && portal.source.as_ref().is_none_or(|of| !of.tables.contains(&table.id)) {
        let locks = match portal.prepared.statement() {
            Some(Statement::Query(query)) => bind::first_lock(query).is_some(),
            _ => false,
        };
        let what = match locks {
            true => "does not have a FOR UPDATE/SHARE reference to",
            false => "is not a simply updatable scan of",
        };
        return Err(invalid(format!("cursor \"{name}\" {what} table \"{}\"", table.name)));
    }
    let kept = portal.kept.get(portal.at).and_then(|row| portal.key_in(row));
    let saved = portal.key.as_ref().filter(|(at, _)| *at == portal.at);
    let key = kept.or_else(|| saved.map(|(_, key)| key.clone()));
    let key = key.filter(|_| portal.at > 0);
    let key =
        key.ok_or_else(|| invalid(format!("cursor \"{name}\" is not positioned on a row")))?;
    let mut all = params.to_vec();
    all.truncate(positioned.parameters);
    all.resize(positioned.parameters, Datum::Null);
    all.extend(position_parameters(key, target));
    Ok(Some(all))
}
