//! The stored form of a user-defined cast.

use prost::Message;
use sql_catalog::descriptor::cast::{Conversion, UserCast};
use sql_catalog::function::{Callable, CastContext};
use sql_values::error::SqlResult;

use super::{number_of, numbered};

const CONTEXTS: [CastContext; 3] =
    [CastContext::Explicit, CastContext::Assignment, CastContext::Implicit];

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredCast {
    #[prost(uint32, tag = "1")]
    source: u32,
    #[prost(uint32, tag = "2")]
    target: u32,
    /// Index into [`CONTEXTS`].
    #[prost(uint32, tag = "3")]
    context: u32,
    /// The function's OID, or zero.
    #[prost(uint32, tag = "4")]
    function: u32,
    #[prost(uint32, tag = "5")]
    group: u32,
    #[prost(bool, tag = "6")]
    is_binary: bool,
    #[prost(string, tag = "7")]
    label: String,
}

pub(super) fn encode(cast: &UserCast) -> StoredCast {
    let Callable { group, oid } = cast.function().unwrap_or(Callable { group: 0, oid: 0 });
    StoredCast {
        source: cast.types[0],
        target: cast.types[1],
        context: number_of(&CONTEXTS, &cast.context),
        function: oid,
        group,
        is_binary: cast.conversion == Conversion::Binary,
        label: cast.label.clone(),
    }
}

pub(super) fn decode(stored: StoredCast) -> SqlResult<UserCast> {
    let StoredCast { source, target, context, function, group, is_binary, label } = stored;
    let conversion = match function {
        0 if is_binary => Conversion::Binary,
        0 => Conversion::InOut,
        oid => Conversion::Function(Callable { group, oid }),
    };
    Ok(UserCast {
        types: [source, target],
        context: numbered(&CONTEXTS, context)?,
        conversion,
        label,
    })
}
