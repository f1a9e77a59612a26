//! Pseudo-types of function signatures: `void`, `trigger`, `event_trigger` and `cstring`.

use super::definition::{Codec, Form, TypeDef};
use super::{Datum, SqlType, string};
use crate::error::{SqlError, SqlState};

pub(super) static VOID: TypeDef = TypeDef {
    len: 4,
    category: 'P',
    pseudo: true,
    functions: [(2298, "void_in"), (2299, "void_out"), (3120, "void_recv"), (3121, "void_send")],
    ..TypeDef::base(SqlType::Void, 2278, "void", Form::Text, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, _, _| Ok(Datum::text("")),
    receive: |_, _, _| Ok(Datum::text("")),
    ..string::CODEC
};

pub(super) static TRIGGER: TypeDef = TypeDef {
    len: 4,
    category: 'P',
    pseudo: true,
    functions: [(2300, "trigger_in"), (2301, "trigger_out"), (0, ""), (0, "")],
    ..TypeDef::base(SqlType::Trigger, 2279, "trigger", Form::Text, NO_INPUT)
};

pub(super) static EVENT_TRIGGER: TypeDef = TypeDef {
    len: 4,
    category: 'P',
    pseudo: true,
    functions: [(3594, "event_trigger_in"), (3595, "event_trigger_out"), (0, ""), (0, "")],
    ..TypeDef::base(SqlType::EventTrigger, 3838, "event_trigger", Form::Text, NO_INPUT)
};

pub(super) static CSTRING: TypeDef = TypeDef {
    len: -2,
    category: 'P',
    pseudo: true,
    array_oid: 1263,
    functions: [
        (2292, "cstring_in"),
        (2293, "cstring_out"),
        (2500, "cstring_recv"),
        (2501, "cstring_send"),
    ],
    ..TypeDef::base(SqlType::CString, 2275, "cstring", Form::Text, string::CODEC)
};

const NO_INPUT: Codec = Codec {
    parse: |ty, _, _| {
        let text = format!("cannot accept a value of type {}", ty.name());
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
    },
    receive: |ty, _, _| {
        let text = format!("no binary input function available for type {}", ty.name());
        Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text))
    },
    ..string::CODEC
};
