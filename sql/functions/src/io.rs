//! Type input and output functions. Drivers look them up to detect binary support (`typreceive`)
//! and array types. Only the send functions (`typsend`) can be called from queries.

use std::sync::LazyLock;

use bytes::Bytes;
use sql_catalog::function::{EvalContext, Function, ParamType};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, Form, Named, SqlType, TypeDef, TypeId};

use super::signature::{BYTEA as BYTES, scalar};

/// Returns a field as text, or as an array of texts, if its value alone would print wrongly, like
/// that of a `regclass`.
pub(crate) fn field_as_text(
    ctx: &EvalContext<'_>,
    record: &sql_values::types::Record,
    at: usize,
) -> SqlResult<Option<Datum>> {
    let ty = record.output_type(at).filter(|_| !record[at].is_null());
    let text = |ty: SqlType, value: &Datum| match value {
        Datum::Null => Ok(Datum::Null),
        value => ctx.output(ty, value).map(Datum::text),
    };
    let shown = ty.map(|ty| match (&record[at], ty.element()) {
        (Datum::Array(items), Some(element)) => {
            items.map(|item| text(element, item)).map(Datum::Array)
        }
        (value, _) => text(ty, value),
    });
    shown.transpose()
}

/// A type's functions in `pg_type`, by oid; zero is none.
#[derive(Clone, Copy, Default)]
pub struct TypeFunctions {
    /// `typinput`.
    pub input: u32,
    /// `typoutput`.
    pub output: u32,
    /// `typreceive`.
    pub receive: u32,
    /// `typsend`.
    pub send: u32,
    /// `typmodin`.
    pub modifier_in: u32,
    /// `typmodout`.
    pub modifier_out: u32,
    /// `typanalyze`.
    pub analyze: u32,
    /// `typsubscript`.
    pub subscript: u32,
}

/// A function that is listed in the catalog but cannot be called.
pub struct NamedFunction {
    /// The oid in `pg_proc`.
    pub oid: u32,
    /// The function name.
    pub name: &'static str,
    /// Oid of the result's type.
    pub result: u32,
    /// Oids of the arguments' types.
    pub args: Vec<u32>,
}

const BYTEA: u32 = 17;
const INT4: u32 = 23;
const OID: u32 = 26;
const CSTRING: u32 = 2275;
const ANYARRAY: u32 = 2277;
pub(super) const INTERNAL: u32 = 2281;
const ANYRANGE: u32 = 3831;
const ANYMULTIRANGE: u32 = 4537;

const ARRAY_ANALYZE: u32 = 3816;
const ARRAY_SUBSCRIPT: u32 = 6179;
const RAW_ARRAY_SUBSCRIPT: u32 = 6180;

/// The functions of a type.
pub fn of_type(ty: SqlType) -> TypeFunctions {
    let def = ty.def();
    let [input, output, receive, send] = def.functions.map(|(oid, _)| oid);
    // An array takes its elements' modifier.
    let modifier = match ty.element() {
        Some(element) if matches!(ty, SqlType::Array(_)) => element.def().modifier,
        _ => def.modifier,
    };
    let [modifier_in, modifier_out] =
        modifier.map_or([0; 2], |modifier| modifier.functions.map(|(oid, _)| oid));
    let analyze = if matches!(ty, SqlType::Array(_)) { ARRAY_ANALYZE } else { 0 };
    let subscript = match def.form {
        Form::Array => ARRAY_SUBSCRIPT,
        _ if ty == SqlType::Name => RAW_ARRAY_SUBSCRIPT,
        _ => 0,
    };
    TypeFunctions { input, output, receive, send, modifier_in, modifier_out, analyze, subscript }
}

/// All functions of types, by oid.
pub fn functions() -> &'static [NamedFunction] {
    &FUNCTIONS
}

/// Returns the name of a type I/O function.
pub(super) fn name_of(oid: u32) -> Option<&'static str> {
    let at = FUNCTIONS.binary_search_by_key(&oid, |function| function.oid).ok()?;
    Some(FUNCTIONS[at].name)
}

/// Returns the name and argument types of a function, as `regprocedure` shows them.
pub(super) fn signature(oid: u32) -> Option<String> {
    let function = FUNCTIONS.iter().find(|function| function.oid == oid)?;
    let types = function.args.iter().map(|oid| match *oid {
        INTERNAL => Some("internal".to_owned()),
        ANYARRAY => Some("anyarray".to_owned()),
        oid => SqlType::from_oid(oid).map(SqlType::name),
    });
    Some(format!("{}({})", function.name, types.collect::<Option<Vec<_>>>()?.join(",")))
}

/// Returns the oid of the type I/O function with this name.
pub(super) fn named(name: &str) -> Option<u32> {
    FUNCTIONS.iter().find(|known| known.name == name).map(|known| known.oid)
}

static FUNCTIONS: LazyLock<Vec<NamedFunction>> = LazyLock::new(|| {
    let mut functions = vec![
        function((ARRAY_ANALYZE, "array_typanalyze"), 16, &[INTERNAL]),
        function((ARRAY_SUBSCRIPT, "array_subscript_handler"), INTERNAL, &[INTERNAL]),
        function((RAW_ARRAY_SUBSCRIPT, "raw_array_subscript_handler"), INTERNAL, &[INTERNAL]),
    ];
    functions.extend(of_definition(TypeId::Text.array().def(), ANYARRAY, true));
    for id in TypeId::ALL {
        let def = id.def();
        // Record and range input functions take the type; others take the modifier, if any.
        let (made, takes_more) = match def.form {
            Form::Range => (ANYRANGE, true),
            Form::Multirange => (ANYMULTIRANGE, true),
            _ => (def.oid, def.modifier.is_some() || *id == TypeId::Record),
        };
        functions.extend(of_definition(def, made, takes_more));
        if let Some(modifier) = def.modifier {
            let [input, output] = modifier.functions;
            functions.push(function(input, INT4, &[CSTRING_ARRAY]));
            functions.push(function(output, CSTRING, &[INT4]));
        }
    }
    functions.retain(|function| {
        function.oid != 0 && SENDERS.iter().all(|sender| sender.oid != function.oid)
    });
    functions.sort_by_key(|function| function.oid);
    // All range types share the same functions.
    functions.dedup_by_key(|function| function.oid);
    functions
});

const CSTRING_ARRAY: u32 = 1263;

static SENT: LazyLock<Vec<[ParamType; 1]>> = LazyLock::new(|| {
    TypeId::ALL
        .iter()
        .map(|id| {
            [if *id == TypeId::Enum { ParamType::AnyEnum } else { ParamType::Exact(id.def().ty) }]
        })
        .collect()
});

/// The callable send functions, for each type that has its own.
pub(super) static SENDERS: LazyLock<Vec<Function>> = LazyLock::new(|| {
    let mut functions: Vec<Function> = Vec::new();
    for (id, sent) in TypeId::ALL.iter().zip(SENT.iter()) {
        let def = id.def();
        let [_, _, _, (oid, name)] = def.functions;
        let is_made =
            matches!(def.form, Form::Array | Form::Range | Form::Multirange | Form::Record);
        if oid != 0 && !is_made && functions.iter().all(|known| known.oid != oid) {
            let body = match id {
                TypeId::InternalChar => send_byte,
                TypeId::Tid => send_row_address,
                _ => send,
            };
            functions.push(scalar(oid, name, sent, BYTES, body));
        }
    }
    functions
});

fn send(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(value) = args.first() else { return Err(SqlError::internal("missing argument")) };
    binary_form(ctx, value).map(Datum::Bytea)
}

/// Returns a value's binary form, and charges it.
pub(super) fn binary_form(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<Bytes> {
    reserve_binary(ctx, value)?;
    Ok(value.to_binary(value.natural_type()))
}

/// Reserves memory for a value's binary form.
pub(super) fn reserve_binary(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<()> {
    // The binary form of `jsonb` is its text, which can be far larger than the value.
    fn texts(ctx: &EvalContext<'_>, value: &Datum) -> usize {
        match value {
            Datum::Packed(TypeId::Jsonb, _) => value.shown_bytes(ctx.style),
            Datum::Array(items) => items.iter().map(|item| texts(ctx, item)).sum(),
            Datum::Record(items) => items.iter().map(|item| texts(ctx, item)).sum(),
            _ => 0,
        }
    }
    let texts = texts(ctx, value);
    ctx.reserve(heap_bytes(value).max(texts))?;
    ctx.spend(texts / 512)
}

/// Sends a long `tid` as its six-byte alias.
fn send_row_address(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let aliases = ctx.session.row_aliases().unwrap_or_default();
    send(ctx, args.first().map(|tid| aliases.shorten(tid)).as_slice())
}

/// Sends a `"char"` as one byte, although it is stored as text.
fn send_byte(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(args
        .first()
        .map_or(Datum::Null, |value| Datum::Bytea(value.to_binary(SqlType::InternalChar))))
}

fn of_definition(def: &TypeDef, oid: u32, takes_more: bool) -> [NamedFunction; 4] {
    let [input, output, receive, send] = def.functions;
    let from = |raw: u32| if takes_more { vec![raw, OID, INT4] } else { vec![raw] };
    [
        function(input, oid, &from(CSTRING)),
        function(output, CSTRING, &[oid]),
        function(receive, oid, &from(INTERNAL)),
        function(send, BYTEA, &[oid]),
    ]
}

fn function((oid, name): Named, result: u32, args: &[u32]) -> NamedFunction {
    NamedFunction { oid, name, result, args: args.to_vec() }
}
