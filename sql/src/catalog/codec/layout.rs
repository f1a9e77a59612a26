//! How it is stored how a table's rows lie.

use prost::Message;
use sql_catalog::descriptor::layout::{Becomes, Filling, Layout};
use sql_values::error::SqlResult;

use super::{column_id, column_ids, corrupted};

/// A [`Layout`] that says something.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredLayout {
    /// Columns, and the numbers that rows have them under.
    #[prost(uint32, repeated, tag = "1")]
    moved: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    moved_to: Vec<u32>,
    #[prost(bool, tag = "3")]
    is_widened: bool,
    /// The column that is being filled: to have a name, or to give its values to another.
    #[prost(uint32, optional, tag = "4")]
    filled: Option<u32>,
    #[prost(string, optional, tag = "5")]
    name: Option<String>,
    #[prost(uint32, optional, tag = "6")]
    values_of: Option<u32>,
}

pub(super) fn encode_layout(layout: &Layout) -> Option<StoredLayout> {
    let moved = layout.moved.iter().map(|(own, stored)| (u32::from(own.0), u32::from(stored.0)));
    let (moved, moved_to) = moved.unzip();
    let (name, values_of) = match layout.filling.as_ref().map(|filling| &filling.becomes) {
        Some(Becomes::Column(name)) => (Some(name.clone()), None),
        Some(Becomes::ValuesOf(column)) => (None, Some(column.0.into())),
        None => (None, None),
    };
    let filled = layout.filling.as_ref().map(|filling| filling.column.0.into());
    let is_widened = layout.is_widened;
    let stored = StoredLayout { moved, moved_to, is_widened, filled, name, values_of };
    (*layout != Layout::default()).then_some(stored)
}

pub(super) fn decode_layout(stored: Option<StoredLayout>) -> SqlResult<Layout> {
    let StoredLayout { moved, moved_to, is_widened, filled, name, values_of } =
        stored.unwrap_or_default();
    let filling = |column, becomes| SqlResult::Ok(Filling { column: column_id(column)?, becomes });
    let filling = match (filled, name, values_of) {
        (None, None, None) => None,
        (Some(column), Some(name), None) => Some(filling(column, Becomes::Column(name))?),
        (Some(column), None, Some(of)) => Some(filling(column, Becomes::ValuesOf(column_id(of)?))?),
        _ => return Err(corrupted("a column that is filled for nothing")),
    };
    if moved.len() != moved_to.len() {
        return Err(corrupted("a column that has moved to nowhere"));
    }
    let moved = column_ids(&moved)?.into_iter().zip(column_ids(&moved_to)?).collect();
    Ok(Layout { moved, is_widened, filling })
}

#[cfg(test)]
mod tests {
    use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId, TableKind};

    use super::super::{Table, VERSION_14, decode_table, decode_up_to, encode_table};
    use super::*;

    /// A build that knows no layouts would read such rows wrongly, and write them without what is being filled.
    #[test]
    fn a_layout_comes_back_and_earlier_builds_refuse_it() {
        let plain = TableDescriptor::new(TableId(16_384), "public", "t", TableKind::Stored);
        assert!(decode_up_to::<Table>(VERSION_14, &encode_table(&plain)).is_ok());
        let filled = |becomes| Some(Filling { column: ColumnId(4), becomes });
        for layout in [
            Layout { moved: vec![(ColumnId(2), ColumnId(3))], ..Layout::default() },
            Layout { is_widened: true, ..Layout::default() },
            Layout { filling: filled(Becomes::Column("c".into())), ..Layout::default() },
            Layout { filling: filled(Becomes::ValuesOf(ColumnId(2))), ..Layout::default() },
        ] {
            let stored = encode_table(&TableDescriptor { layout: layout.clone(), ..plain.clone() });
            assert_eq!(decode_table(&stored).unwrap().layout, layout);
            assert!(decode_up_to::<Table>(VERSION_14, &stored).is_err(), "{layout:?}");
        }
    }
}
