//! The functions, operators and casts of the `hstore` extension.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::heap_bytes;
use sql_values::types::hstore::{Pair, from_pairs, get, null_key, pairs};
use sql_values::types::json::{Document, is_number, write_string};
use sql_values::types::{Array, Datum, Record, SqlType};

use super::CastContext::Explicit;
use super::cast::{by, input, parsed_bytes};
use super::operators::{infix, prefix};
use super::signature::*;
use super::{Cast, EvalContext, Function, Operator, ParamType, SetRows};

const HSTORE: ParamType = ParamType::Exact(SqlType::Hstore);
const BOTH: &[ParamType] = &[HSTORE, HSTORE];

fn nullable(text: Option<&str>) -> Datum {
    text.map_or(Datum::Null, Datum::text)
}

fn built<'a>(ctx: &EvalContext<'_>, pairs: impl Iterator<Item = Pair<'a>>) -> SqlResult<Datum> {
    let pairs: Vec<Pair<'_>> = pairs.collect();
    let sizes = pairs.iter().map(|(key, value)| key.len() + value.map_or(0, str::len) + 48);
    ctx.reserve(sizes.sum())?;
    Ok(from_pairs(pairs))
}

/// Looks up one of many keys, and accounts for the search.
fn search<'a>(
    ctx: &EvalContext<'_>,
    map: &'a [u8],
    key: &str,
) -> SqlResult<Option<Option<&'a str>>> {
    ctx.spend(map.len() / 1_024)?;
    Ok(get(map, key))
}

fn fetch(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(nullable(get(packed(args, 0)?, text(args, 1)?).flatten()))
}

fn fetch_all(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let map = packed(args, 0)?;
    let keys = array(args, 1)?;
    ctx.reserve_elements(keys.len())?;
    let values = keys.map(|key| {
        let Some(key) = optional_text(key) else { return Ok(Datum::Null) };
        let value = nullable(search(ctx, map, key)?.flatten());
        ctx.reserve_piece(heap_bytes(&value)).map(|()| value)
    });
    values.map(Datum::Array)
}

fn exists(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(get(packed(args, 0)?, text(args, 1)?).is_some()))
}

fn is_defined(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(get(packed(args, 0)?, text(args, 1)?).flatten().is_some()))
}

fn has_keys<const ALL: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    for key in array(args, 1)?.iter().filter_map(optional_text) {
        if search(ctx, packed(args, 0)?, key)?.is_some() != ALL {
            return Ok(Datum::Bool(!ALL));
        }
    }
    Ok(Datum::Bool(ALL))
}

/// Tests whether the argument at `OUTER` has all pairs of the other. Both have the same key order.
fn contains<const OUTER: usize>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut outer = pairs(packed(args, OUTER)?);
    Ok(Datum::Bool(pairs(packed(args, 1 - OUTER)?).all(|pair| outer.any(|own| own == pair))))
}

/// Keeps or deletes the pairs with a key, or with any key of an array.
fn select<const KEEP: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let keys: BTreeSet<&str> = match &args[1] {
        Datum::Array(keys) => keys.iter().filter_map(optional_text).collect(),
        key => optional_text(key).into_iter().collect(),
    };
    built(ctx, pairs(packed(args, 0)?).filter(|(key, _)| keys.contains(key) == KEEP))
}

fn delete_pairs(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let deleted: BTreeSet<Pair<'_>> = pairs(packed(args, 1)?).collect();
    built(ctx, pairs(packed(args, 0)?).filter(|pair| !deleted.contains(pair)))
}

fn concatenate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    built(ctx, pairs(packed(args, 1)?).chain(pairs(packed(args, 0)?)))
}

/// Assigns to a subscript. A NULL map counts as empty.
fn set_element(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pair = (optional_text(&args[1]).ok_or_else(null_key)?, optional_text(&args[2]));
    built(ctx, [pair].into_iter().chain(pairs(packed(args, 0).unwrap_or_default())))
}

fn of_pair(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(key) = optional_text(&args[0]) else { return Ok(Datum::Null) };
    built(ctx, [(key, optional_text(&args[1]))].into_iter())
}

fn of_datums<'a>(
    ctx: &EvalContext<'_>,
    pairs: impl Iterator<Item = (&'a Datum, &'a Datum)>,
) -> SqlResult<Datum> {
    let pairs = pairs.map(|(key, value)| Some((optional_text(key)?, optional_text(value))));
    built(ctx, pairs.collect::<Option<Vec<_>>>().ok_or_else(null_key)?.into_iter())
}

fn wrong_shape(text: &str) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
}

fn of_arrays(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Datum::Array(keys) = &args[0] else { return Ok(Datum::Null) };
    match &args[1] {
        _ if keys.is_nested() => Err(wrong_shape("wrong number of array subscripts")),
        Datum::Array(values) if values.dimensions(1) != keys.dimensions(1) => {
            Err(wrong_shape("arrays must have same bounds"))
        }
        Datum::Array(values) => of_datums(ctx, keys.iter().zip(values.iter())),
        null => of_datums(ctx, keys.iter().map(|key| (key, null))),
    }
}

fn of_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let items = array(args, 0)?;
    match &*items.dimensions(1) {
        [only] if only.len % 2 != 0 => Err(wrong_shape("array must have even number of elements")),
        [_, columns] if columns.len != 2 => Err(wrong_shape("array must have two columns")),
        [_, _, _, ..] => Err(wrong_shape("wrong number of array subscripts")),
        _ => of_datums(ctx, items.as_chunks().0.iter().map(|[key, value]| (key, value))),
    }
}

fn of_record(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Datum::Record(record) = &args[0] else { return Ok(Datum::Null) };
    let mut fields = Vec::with_capacity(record.len());
    for (at, value) in record.iter().enumerate() {
        let as_text = crate::io::field_as_text(ctx, record, at)?;
        let value = as_text.as_ref().unwrap_or(value);
        let text = (!value.is_null()).then(|| ctx.output(value.natural_type(), value));
        fields.push((record.name(at), text.transpose()?));
    }
    built(ctx, fields.iter().map(|(name, text)| (&**name, text.as_deref())))
}

/// Returns the fields of a call's result. The binder appends a row type's number, or else the
/// names and type numbers of a record's fields.
fn result_fields(appended: &[Datum]) -> Option<Vec<(Arc<str>, SqlType)>> {
    let type_of = |number: &Datum| SqlType::numbered(number.as_i64()?);
    if let [Datum::Array(names), Datum::Array(types)] = appended {
        let fields = names.iter().zip(types.iter());
        return fields
            .map(|(name, ty)| optional_text(name).map(Arc::<str>::from).zip(type_of(ty)))
            .collect();
    }
    let SqlType::Composite(ty) = type_of(appended.first()?)?.underlying() else { return None };
    Some(ty.get().fields.iter().map(|field| (Arc::<str>::from(&*field.name), field.ty)).collect())
}

/// Replaces the fields of a row that the map names.
fn populate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(fields) = result_fields(&args[2..]).filter(|fields| !fields.is_empty()) else {
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, "first argument must be a rowtype"));
    };
    let Datum::Packed(_, map) = &args[1] else { return Ok(args[0].clone()) };
    let map: BTreeMap<_, _> = pairs(map).collect();
    let values =
        fields.iter().enumerate().map(|(at, (name, ty))| match (map.get(&**name), &args[0]) {
            (Some(Some(text)), _) => input(ctx, ty.underlying(), text),
            (None, Datum::Record(old)) => Ok(old.get(at).cloned().unwrap_or(Datum::Null)),
            _ => Ok(Datum::Null),
        });
    let names = fields.iter().map(|(name, _)| Arc::clone(name)).collect();
    Ok(Datum::Record(Arc::new(Record::named(values.collect::<SqlResult<_>>()?, Some(names)))))
}

/// Returns each pair's key, value or both.
fn parts(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    keys: bool,
    values: bool,
) -> SqlResult<Vec<Vec<Datum>>> {
    let map = packed(args, 0)?;
    ctx.reserve(map.len())?;
    ctx.reserve_elements(3 * pairs(map).count())?;
    let row = |(key, value): Pair<'_>| {
        let parts = [keys.then_some(Some(key)), values.then_some(value)];
        parts.into_iter().flatten().map(nullable).collect()
    };
    Ok(pairs(map).map(row).collect())
}

fn list<const KEYS: bool, const VALUES: bool>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<Datum> {
    Ok(Datum::Array(parts(ctx, args, KEYS, VALUES)?.into_iter().flatten().collect()))
}

fn rows<const KEYS: bool, const VALUES: bool>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<SetRows> {
    Ok(Box::new(parts(ctx, args, KEYS, VALUES)?.into_iter().map(Ok)))
}

fn matrix(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let rows = parts(ctx, args, true, true)?.into_iter().map(|row| Datum::Array(row.into()));
    Array::nested(&rows.collect::<Vec<_>>()).map(Datum::Array)
}

/// Returns a map as a JSON object. The loose form recognizes Booleans and numbers.
pub(super) fn json_text(ctx: &EvalContext<'_>, map: &[u8], is_loose: bool) -> SqlResult<String> {
    ctx.reserve_piece(6 * map.len())?;
    let mut out = String::from("{");
    for (at, (key, value)) in pairs(map).enumerate() {
        out.push_str(if at > 0 { ", " } else { "" });
        write_string(key, &mut out);
        out.push_str(": ");
        match value {
            None => out.push_str("null"),
            Some("t") if is_loose => out.push_str("true"),
            Some("f") if is_loose => out.push_str("false"),
            Some(number) if is_loose && is_number(number) => out.push_str(number),
            Some(text) => write_string(text, &mut out),
        }
    }
    Ok(out + "}")
}

fn to_json<const LOOSE: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::json(&json_text(ctx, packed(args, 0)?, LOOSE)?))
}

fn to_jsonb<const LOOSE: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = json_text(ctx, packed(args, 0)?, LOOSE)?;
    ctx.reserve(parsed_bytes(SqlType::Jsonb, &text))?;
    Ok(Document::parse(&text)?.into())
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(14_110, "hstore_eq", BOTH, BOOL, |_, args| Ok(Datum::Bool(args[0] == args[1]))),
    scalar(14_111, "hstore_ne", BOTH, BOOL, |_, args| Ok(Datum::Bool(args[0] != args[1]))),
    scalar(14_120, "hs_contains", BOTH, BOOL, contains::<0>),
    scalar(14_121, "hs_contained", BOTH, BOOL, contains::<1>),
    scalar(14_122, "exist", &[HSTORE, TEXT], BOOL, exists),
    scalar(14_123, "exists_any", &[HSTORE, TEXT_ARRAY], BOOL, has_keys::<false>),
    scalar(14_124, "exists_all", &[HSTORE, TEXT_ARRAY], BOOL, has_keys::<true>),
    scalar(14_125, "isexists", &[HSTORE, TEXT], BOOL, exists),
    scalar(14_126, "defined", &[HSTORE, TEXT], BOOL, is_defined),
    scalar(14_127, "isdefined", &[HSTORE, TEXT], BOOL, is_defined),
    scalar(14_128, "fetchval", &[HSTORE, TEXT], TEXT, fetch),
    scalar(14_129, "slice_array", &[HSTORE, TEXT_ARRAY], TEXT_ARRAY, fetch_all),
    scalar(14_130, "slice", &[HSTORE, TEXT_ARRAY], HSTORE, select::<true>),
    scalar(14_131, "delete", &[HSTORE, TEXT], HSTORE, select::<false>),
    scalar(14_132, "delete", &[HSTORE, TEXT_ARRAY], HSTORE, select::<false>),
    scalar(14_133, "delete", BOTH, HSTORE, delete_pairs),
    scalar(14_134, "hs_concat", BOTH, HSTORE, concatenate),
    scalar(14_135, "hstore", &[TEXT, TEXT], HSTORE, of_pair).lenient(),
    scalar(14_136, "tconvert", &[TEXT, TEXT], HSTORE, of_pair).lenient(),
    scalar(14_137, "hstore", &[TEXT_ARRAY, TEXT_ARRAY], HSTORE, of_arrays).lenient(),
    scalar(14_138, "hstore", &[TEXT_ARRAY], HSTORE, of_array),
    scalar(14_139, "hstore", &[RECORD], HSTORE, of_record),
    scalar(14_140, "hstore_to_json", &[HSTORE], JSON, to_json::<false>),
    scalar(14_141, "hstore_to_json_loose", &[HSTORE], JSON, to_json::<true>),
    scalar(14_142, "hstore_to_jsonb", &[HSTORE], JSONB, to_jsonb::<false>),
    scalar(14_143, "hstore_to_jsonb_loose", &[HSTORE], JSONB, to_jsonb::<true>),
    scalar(14_144, "hstore_to_array", &[HSTORE], TEXT_ARRAY, list::<true, true>),
    scalar(14_145, "hstore_to_matrix", &[HSTORE], TEXT_ARRAY, matrix),
    scalar(14_146, "akeys", &[HSTORE], TEXT_ARRAY, list::<true, false>),
    scalar(14_147, "avals", &[HSTORE], TEXT_ARRAY, list::<false, true>),
    set(14_148, "skeys", &[HSTORE], TEXT, rows::<true, false>, &["skeys"]),
    set(14_149, "svals", &[HSTORE], TEXT, rows::<false, true>, &["svals"]),
    set(14_150, "each", &[HSTORE], RECORD, rows::<true, true>, &["key", "value"]).columns(&[SqlType::Text, SqlType::Text]),
    scalar(14_151, "populate_record", &[ANY_ELEMENT, HSTORE], ANY_ELEMENT, populate).with_type().stable().lenient(),
    scalar(14_152, "hstore_set_element", &[HSTORE, TEXT, TEXT], HSTORE, set_element).lenient(),
];

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(14_160, "=", (HSTORE, HSTORE), BOOL, 14_110, (14_160, 14_161)),
    infix(14_161, "<>", (HSTORE, HSTORE), BOOL, 14_111, (14_161, 14_160)),
    infix(14_162, "@>", (HSTORE, HSTORE), BOOL, 14_120, (14_163, 0)),
    infix(14_163, "<@", (HSTORE, HSTORE), BOOL, 14_121, (14_162, 0)),
    infix(14_164, "?", (HSTORE, TEXT), BOOL, 14_122, (0, 0)),
    infix(14_165, "?|", (HSTORE, TEXT_ARRAY), BOOL, 14_123, (0, 0)),
    infix(14_166, "?&", (HSTORE, TEXT_ARRAY), BOOL, 14_124, (0, 0)),
    infix(14_167, "->", (HSTORE, TEXT), TEXT, 14_128, (0, 0)),
    infix(14_168, "->", (HSTORE, TEXT_ARRAY), TEXT_ARRAY, 14_129, (0, 0)),
    infix(14_169, "-", (HSTORE, TEXT), HSTORE, 14_131, (0, 0)),
    infix(14_170, "-", (HSTORE, TEXT_ARRAY), HSTORE, 14_132, (0, 0)),
    infix(14_171, "-", (HSTORE, HSTORE), HSTORE, 14_133, (0, 0)),
    infix(14_172, "||", (HSTORE, HSTORE), HSTORE, 14_134, (0, 0)),
    infix(14_173, "#=", (ANY_ELEMENT, HSTORE), ANY_ELEMENT, 14_151, (0, 0)),
    prefix(14_174, "%%", HSTORE, TEXT_ARRAY, 14_144),
    prefix(14_175, "%#", HSTORE, TEXT_ARRAY, 14_145),
];

/// Casts.
pub(super) static CASTS: &[Cast] = &[
    by(TEXT_ARRAY, HSTORE, Explicit, 14_138),
    by(HSTORE, JSON, Explicit, 14_140),
    by(HSTORE, JSONB, Explicit, 14_142),
];
