//! The stored form of inheritance and partitioning.

use bytes::{Bytes, BytesMut};
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::family::{
    Bound, BoundValue, Child, Family, KeyPart, KeySource, Partitioning, Strategy,
};
use sql_catalog::descriptor::list::List;
use sql_rows::row::{append_datum, decode_datum};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::pages::{Paged, StoredPages};
use super::types::{AnyType, decode_any, encode_any};
use super::{column_id, corrupted, decode_message, number_of, numbered};

/// A table's parents, children and partition key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Relatives {
    #[prost(uint32, repeated, tag = "1")]
    parents: Vec<u32>,
    #[prost(bool, tag = "2")]
    is_partition: bool,
    #[prost(message, repeated, tag = "3")]
    children: Vec<StoredChild>,
    /// Index into [`STRATEGIES`].
    #[prost(uint32, tag = "4")]
    strategy: u32,
    /// Non-empty for a partitioned table.
    #[prost(message, repeated, tag = "5")]
    key: Vec<Part>,
    #[prost(uint32, tag = "740")]
    departures: u32,
    /// Since version 24. Without it, rows were placed by the order of index keys.
    #[prost(bool, tag = "901")]
    has_operator_order: bool,
}

impl Relatives {
    /// Returns the types of the partition key.
    pub(super) fn types_mut(&mut self) -> impl Iterator<Item = &mut AnyType> {
        self.key.iter_mut().filter_map(|part| part.ty.as_mut())
    }
}

#[derive(Clone, PartialEq, Message)]
struct StoredChild {
    #[prost(uint32, tag = "1")]
    table: u32,
    /// Set for partitions.
    #[prost(message, optional, tag = "2")]
    bound: Option<StoredBound>,
    #[prost(bool, tag = "741")]
    is_leaving: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Part {
    /// `None` for an expression.
    #[prost(uint32, optional, tag = "1")]
    column: Option<u32>,
    #[prost(string, tag = "2")]
    expression: String,
    #[prost(message, optional, tag = "3")]
    ty: Option<AnyType>,
}

/// A partition bound. All fields are empty for the default partition.
#[derive(Clone, PartialEq, Message)]
struct StoredBound {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    values: Vec<Bytes>,
    #[prost(message, repeated, tag = "2")]
    from: Vec<End>,
    #[prost(message, repeated, tag = "3")]
    to: Vec<End>,
    /// Zero unless hash-partitioned.
    #[prost(uint32, tag = "4")]
    modulus: u32,
    #[prost(uint32, tag = "5")]
    remainder: u32,
}

/// One column of a range bound: a row-encoded datum, or infinity.
#[derive(Clone, PartialEq, Message)]
struct End {
    #[prost(bytes = "bytes", optional, tag = "1")]
    value: Option<Bytes>,
    #[prost(bool, tag = "2")]
    is_greatest: bool,
}

/// A descriptor with only a page of its children.
#[derive(Clone, PartialEq, Message)]
struct ChildPage {
    #[prost(message, required, tag = "50")]
    family: Relatives,
}

pub(super) static CHILDREN: Paged<Child> = Paged::new(1, |children| {
    let family = Relatives { children: encode_children(children), ..Relatives::default() };
    ChildPage { family }.encode_to_vec()
});

/// The usual size of the values in a bound.
const BOUND_BYTES: usize = 32;

const STRATEGIES: [Strategy; 3] = [Strategy::Range, Strategy::List, Strategy::Hash];

/// Encodes a value in a buffer that all bounds share, which saves an allocation for each.
fn put(buffer: &mut BytesMut, value: &Datum) -> Bytes {
    append_datum(buffer, value).expect("checked when the partition was made");
    buffer.split().freeze()
}

fn encode_end(buffer: &mut BytesMut, edge: &BoundValue) -> End {
    match edge {
        BoundValue::Least => End { value: None, is_greatest: false },
        BoundValue::Greatest => End { value: None, is_greatest: true },
        BoundValue::Value(value) => End { value: Some(put(buffer, value)), is_greatest: false },
    }
}

fn encode_bound(buffer: &mut BytesMut, bound: &Bound) -> StoredBound {
    match bound {
        Bound::Default => StoredBound::default(),
        Bound::List(values) => StoredBound {
            values: values.iter().map(|value| put(buffer, value)).collect(),
            ..StoredBound::default()
        },
        Bound::Range(from, to) => StoredBound {
            from: from.iter().map(|edge| encode_end(buffer, edge)).collect(),
            to: to.iter().map(|edge| encode_end(buffer, edge)).collect(),
            ..StoredBound::default()
        },
        Bound::Hash { modulus, remainder } => {
            StoredBound { modulus: *modulus, remainder: *remainder, ..StoredBound::default() }
        }
    }
}

fn encode_children(children: &[Child]) -> Vec<StoredChild> {
    let mut buffer = BytesMut::with_capacity(children.len() * BOUND_BYTES);
    let encode = |child: &Child| StoredChild {
        table: child.table.0,
        bound: child.bound.as_ref().map(|bound| encode_bound(&mut buffer, bound)),
        is_leaving: child.is_leaving,
    };
    children.iter().map(encode).collect()
}

/// Encodes `family` with these children, or returns `None` for a standalone table.
pub(super) fn encode_family(family: &Family, children: &[Child]) -> Option<Relatives> {
    let Family { parents, is_partition, children: _, partitioning, departures } = family;
    let is_related = *is_partition || !parents.is_empty() || !children.is_empty();
    if !is_related && partitioning.is_none() && *departures == 0 {
        return None;
    }
    let partitioning = family.partitioning.as_ref();
    let part = |part: &KeyPart| {
        let (column, expression) = match &part.of {
            KeySource::Column(id) => (Some(id.0.into()), String::new()),
            KeySource::Expression(text) => (None, text.clone()),
        };
        Part { column, expression, ty: Some(encode_any(part.ty)) }
    };
    Some(Relatives {
        parents: family.parents.iter().map(|id| id.0).collect(),
        is_partition: family.is_partition,
        children: encode_children(children),
        strategy: partitioning.map_or(0, |by| number_of(&STRATEGIES, &by.strategy)),
        key: partitioning.iter().flat_map(|by| &by.key).map(part).collect(),
        departures: family.departures,
        has_operator_order: partitioning
            .is_some_and(|by| by.depends_on_order() && !by.has_key_order),
    })
}

fn decode_bound(bound: &StoredBound, types: &[SqlType]) -> SqlResult<Bound> {
    let value = |(bytes, ty): (&Bytes, &SqlType)| Ok(ty.adopt(decode_datum(bytes)?));
    let end = |(end, ty): (&End, &SqlType)| {
        Ok(match (&end.value, end.is_greatest) {
            (Some(bytes), _) => BoundValue::Value(value((bytes, ty))?),
            (None, true) => BoundValue::Greatest,
            (None, false) => BoundValue::Least,
        })
    };
    let ends =
        |ends: &[End]| ends.iter().zip(types).map(end).collect::<SqlResult<Vec<BoundValue>>>();
    if !bound.values.is_empty() {
        let first = types.first().copied().unwrap_or(SqlType::Unknown);
        let values = bound.values.iter().map(|bytes| value((bytes, &first)));
        return Ok(Bound::List(values.collect::<SqlResult<_>>()?));
    }
    if !bound.from.is_empty() {
        if bound.from.len() != types.len() || bound.to.len() != types.len() {
            return Err(corrupted("a partition bound that mismatches its key"));
        }
        return Ok(Bound::Range(ends(&bound.from)?, ends(&bound.to)?));
    }
    Ok(match bound.modulus {
        0 => Bound::Default,
        modulus => Bound::Hash { modulus, remainder: bound.remainder },
    })
}

/// See [`encode_family`].
pub(super) fn decode_family(
    family: Option<Relatives>,
    pages: &mut StoredPages<'_>,
) -> SqlResult<Family> {
    let Some(family) = family else { return Ok(Family::default()) };
    let part = |part: Part| {
        let of = match part.column {
            Some(column) => KeySource::Column(column_id(column)?),
            None => KeySource::Expression(part.expression),
        };
        Ok(KeyPart { of, ty: decode_any(part.ty.unwrap_or_default())? })
    };
    let key = family.key.into_iter().map(part).collect::<SqlResult<Vec<_>>>()?;
    let types: Vec<SqlType> = key.iter().map(|part| part.ty).collect();
    let child = |below: StoredChild| {
        let bound = below.bound.map(|bound| decode_bound(&bound, &types)).transpose()?;
        Ok(Child { table: TableId(below.table), bound, is_leaving: below.is_leaving })
    };
    let mut children: List<_> = family.children.into_iter().map(child).collect::<SqlResult<_>>()?;
    CHILDREN.read(pages, &mut children, &types, |page| {
        let page: ChildPage = decode_message(Bytes::copy_from_slice(page))?;
        page.family.children.into_iter().map(child).collect()
    })?;
    let strategy = numbered(&STRATEGIES, family.strategy)?;
    let mut by = Partitioning { strategy, key, has_key_order: false };
    by.has_key_order = by.depends_on_order() && !family.has_operator_order;
    Ok(Family {
        parents: family.parents.into_iter().map(TableId).collect(),
        is_partition: family.is_partition,
        children,
        partitioning: (!by.key.is_empty()).then_some(by),
        departures: family.departures,
    })
}
