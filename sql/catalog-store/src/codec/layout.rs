//! The stored form of a table's row layout.

use prost::Message;
use sql_catalog::descriptor::IndexId;
use sql_catalog::descriptor::layout::{Layout, ShadowColumn, Transition};
use sql_values::error::SqlResult;

use super::{column_id, column_ids, corrupted, numbers};

/// A non-default [`Layout`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredLayout {
    /// Columns that rows store under another ID, given in `moved_to`.
    #[prost(uint32, repeated, tag = "1")]
    moved: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    moved_to: Vec<u32>,
    #[prost(bool, tag = "3")]
    is_widened: bool,
    /// Version 15's only shadow column. Tags 5 and 6 held its purpose.
    #[prost(uint32, optional, tag = "4")]
    filled: Option<u32>,
    /// Since version 16.
    #[prost(message, optional, tag = "7")]
    transition: Option<StoredTransition>,
    #[prost(uint32, repeated, tag = "8")]
    change_logs: Vec<u32>,
    /// Since version 23.
    #[prost(bool, tag = "83")]
    is_recorded: bool,
    /// Since version 23.
    #[prost(uint32, optional, tag = "9")]
    next_hidden: Option<u32>,
    /// Release 0.3.0 ignores this, and uses the table before its job has ended.
    #[prost(uint32, repeated, tag = "1303")]
    stale: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredTransition {
    #[prost(message, repeated, tag = "1")]
    shadow_columns: Vec<StoredShadowColumn>,
    #[prost(sint64, optional, tag = "2")]
    mark: Option<i64>,
    #[prost(bool, tag = "3")]
    moves_rows: bool,
    #[prost(uint32, repeated, tag = "4")]
    not_null: Vec<u32>,
    #[prost(message, repeated, tag = "5")]
    checks: Vec<StoredCheck>,
    #[prost(uint32, repeated, tag = "6")]
    foreign_keys: Vec<u32>,
    #[prost(string, tag = "7")]
    time_zone: String,
    #[prost(uint32, tag = "8")]
    next_column: u32,
    #[prost(sint64, optional, tag = "520")]
    time: Option<i64>,
    /// Since version 23.
    #[prost(uint32, optional, tag = "9")]
    next_hidden: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredShadowColumn {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(string, tag = "2")]
    shown: String,
}

#[derive(Clone, PartialEq, Message)]
struct StoredCheck {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    expr: String,
}

pub(super) fn encode_layout(layout: &Layout) -> Option<StoredLayout> {
    let moved = layout.moved.iter().map(|(own, stored)| (u32::from(own.0), u32::from(stored.0)));
    let (moved, moved_to) = moved.unzip();
    let transition = layout.transition.as_deref().cloned().map(encode_transition);
    let stored = StoredLayout {
        moved,
        moved_to,
        is_widened: layout.is_widened,
        is_recorded: layout.is_recorded,
        filled: None,
        stale: numbers(&layout.stale),
        next_hidden: layout.next_hidden.map(u32::from),
        transition,
        change_logs: layout.change_logs.iter().map(|log| log.0).collect(),
    };
    (*layout != Layout::default()).then_some(stored)
}

fn encode_transition(transition: Transition) -> StoredTransition {
    let shadow =
        |ShadowColumn { column, shown }| StoredShadowColumn { column: column.0.into(), shown };
    StoredTransition {
        shadow_columns: transition.shadow_columns.into_iter().map(shadow).collect(),
        mark: transition.mark,
        moves_rows: transition.moves_rows,
        not_null: numbers(&transition.not_null),
        checks: transition
            .checks
            .into_iter()
            .map(|(name, expr)| StoredCheck { name, expr })
            .collect(),
        foreign_keys: transition.foreign_keys,
        time_zone: transition.time_zone,
        time: transition.time,
        next_column: transition.next_column.into(),
        next_hidden: transition.next_hidden.map(u32::from),
    }
}

pub(super) fn decode_layout(stored: Option<StoredLayout>) -> SqlResult<Layout> {
    let StoredLayout {
        moved,
        moved_to,
        is_widened,
        filled,
        transition,
        change_logs,
        is_recorded,
        next_hidden,
        stale,
    } = stored.unwrap_or_default();
    if moved.len() != moved_to.len() {
        return Err(corrupted("an incomplete column mapping"));
    }
    let moved = column_ids(&moved)?.into_iter().zip(column_ids(&moved_to)?).collect();
    let earlier = filled.map(|column| StoredTransition {
        shadow_columns: vec![StoredShadowColumn { column, shown: "(being filled)".to_owned() }],
        time_zone: "UTC".to_owned(),
        next_column: column,
        ..StoredTransition::default()
    });
    let transition = transition.or(earlier).map(decode_transition).transpose()?.map(Box::new);
    let change_logs = change_logs.into_iter().map(IndexId).collect();
    let next_hidden = next_hidden.map(column_id).transpose()?.map(|id| id.0);
    let stale = column_ids(&stale)?;
    Ok(Layout { moved, is_widened, transition, change_logs, is_recorded, next_hidden, stale })
}

fn decode_transition(stored: StoredTransition) -> SqlResult<Transition> {
    let shadow = |StoredShadowColumn { column, shown }| {
        Ok(ShadowColumn { column: column_id(column)?, shown })
    };
    Ok(Transition {
        shadow_columns: stored.shadow_columns.into_iter().map(shadow).collect::<SqlResult<_>>()?,
        mark: stored.mark,
        moves_rows: stored.moves_rows,
        not_null: column_ids(&stored.not_null)?,
        checks: stored.checks.into_iter().map(|check| (check.name, check.expr)).collect(),
        foreign_keys: stored.foreign_keys,
        time_zone: stored.time_zone,
        time: stored.time,
        next_column: column_id(stored.next_column)?.0,
        next_hidden: stored.next_hidden.map(column_id).transpose()?.map(|id| id.0),
    })
}

#[cfg(test)]
mod tests {
    use sql_catalog::descriptor::ColumnId;

    use super::*;

    #[test]
    fn a_column_that_an_earlier_build_fills_is_a_shadow_column() {
        let stored = StoredLayout { filled: Some(4), ..StoredLayout::default() };
        assert!(decode_layout(Some(stored)).unwrap().shadow_column(ColumnId(4)).is_some());
    }
}
