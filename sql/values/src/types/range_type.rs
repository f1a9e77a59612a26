//! User-defined range types and their multirange types.
//!
//! Both share one [`RangeType`], so each can be derived from the other.

use std::borrow::Cow;

use super::SqlType;
use super::definition::{Form, TypeDef};
use super::range::{MULTIRANGE_CODEC, MULTIRANGE_FUNCTIONS, RANGE_CODEC, RANGE_FUNCTIONS};
use super::user::Identity;
use crate::error::SqlResult;
use crate::loaded::{Definition, Handle, load};

/// A user-defined range type's definition.
#[derive(Clone, Debug)]
pub struct RangeType {
    /// The range type's oids and name.
    pub identity: Identity,
    /// The type of the bounds.
    pub subtype: SqlType,
    /// The multirange type's oids and name.
    pub multirange: Identity,
}

const fn pseudo(oid: u32, name: &'static str) -> Identity {
    Identity { oid, array_oid: 0, schema: Cow::Borrowed("pg_catalog"), name: Cow::Borrowed(name) }
}

impl Definition for RangeType {
    fn type_oid(&self) -> u32 {
        self.identity.oid
    }

    fn pseudo() -> Option<RangeType> {
        Some(RangeType {
            identity: pseudo(3831, "anyrange"),
            subtype: SqlType::Unknown,
            multirange: pseudo(4537, "anymultirange"),
        })
    }
}

/// The `anyrange` and `anymultirange` pseudo-types.
const ANY: Handle<RangeType> = Handle::pseudo(3831);

pub(super) static RANGE: TypeDef = TypeDef {
    category: 'R',
    align: 'd',
    pseudo: true,
    functions: RANGE_FUNCTIONS,
    ..TypeDef::base(SqlType::Range(ANY), 3831, "anyrange", Form::Range, RANGE_CODEC)
};

pub(super) static MULTIRANGE: TypeDef = TypeDef {
    category: 'R',
    align: 'd',
    pseudo: true,
    functions: MULTIRANGE_FUNCTIONS,
    ..TypeDef::base(
        SqlType::Multirange(ANY),
        4537,
        "anymultirange",
        Form::Multirange,
        MULTIRANGE_CODEC,
    )
};

impl RangeType {
    /// Loads the type. Fails with 54000 at the size limit.
    pub fn kept(self) -> SqlResult<Handle<RangeType>> {
        let RangeType { identity, subtype, multirange } = &self;
        load((identity, subtype.version(), multirange), || {
            subtype.hold();
            Ok((self.clone(), identity.heap_bytes() + multirange.heap_bytes()))
        })
    }
}
