//! `tsvector_update_trigger` and `tsvector_update_trigger_column`, which keep a `tsvector` column
//! up to date with text columns.

use sql_catalog::descriptor::trigger::Timing;
use sql_exec::changes::TriggerCall;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::types::{Datum, SqlType};

/// The OIDs of the two functions.
pub(super) const FUNCTIONS: [u32; 2] = sql_planner::bind::DOCUMENT_TRIGGERS;
const BY_NAME: u32 = FUNCTIONS[0];

/// Returns the position of a column, which must have a type of the described kind.
fn column(
    firing: &TriggerCall<'_>,
    name: &str,
    kind: &str,
    has_kind: fn(SqlType) -> bool,
) -> SqlResult<usize> {
    let columns = &firing.table.columns;
    let (state, problem) = match columns.iter().position(|own| !own.hidden && own.name == name) {
        Some(at) if has_kind(columns[at].ty.base()) => return Ok(at),
        Some(_) => (SqlState::DATATYPE_MISMATCH, format!("is not of {kind} type")),
        None => (SqlState::UNDEFINED_COLUMN, "does not exist".to_owned()),
    };
    Err(SqlError::new(state, format!("column \"{name}\" {problem}")))
}

/// Returns the new row with its document. The binder omits the trigger from an UPDATE that assigns
/// none of its text columns.
pub(in crate::context) fn run(
    firing: &TriggerCall<'_>,
    catalog: &dyn sql_catalog::CatalogView,
    interrupt: &Interrupt,
) -> SqlResult<Datum> {
    let misused =
        |what| SqlError::new(SqlState::new("39P01"), format!("tsvector_update_trigger: {what}"));
    let new = firing.new.filter(|_| firing.trigger.timing == Timing::Before);
    let new = new.ok_or_else(|| misused("must be fired before INSERT or UPDATE, for each row"))?;
    let arguments = firing.trigger.arguments.as_slice();
    let [target, configuration, _, ..] = arguments else {
        return Err(misused("needs a tsvector column, a configuration and text columns"));
    };
    let target = column(firing, target, "tsvector", |ty| ty == SqlType::TsVector)?;
    let sources =
        arguments[2..].iter().map(|name| column(firing, name, "a character", SqlType::is_text));
    let sources = sources.collect::<SqlResult<Vec<usize>>>()?;
    let chosen = match firing.trigger.function.oid {
        BY_NAME => {
            sql_functions::resolve_search_object(catalog, SqlType::RegConfig, configuration)?
        }
        _ => {
            new[column(firing, configuration, "regconfig", |ty| ty == SqlType::RegConfig)?].clone()
        }
    };
    if chosen.is_null() {
        let text = format!("configuration column \"{configuration}\" must not be null");
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    }
    let mut row = new.to_vec();
    let texts = sources.iter().filter_map(|at| match &new[*at] {
        Datum::Text(text) => Some(&**text),
        _ => None,
    });
    row[target] =
        sql_functions::document_of(catalog, &chosen, &texts.collect::<Vec<_>>(), interrupt)?;
    let visible = firing.table.columns.iter().zip(row).filter(|(column, _)| !column.hidden);
    Ok(Datum::record(visible.map(|(_, value)| value).collect()))
}
