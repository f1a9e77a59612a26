//! Polymorphic parameter types.

use super::ParamType;

/// The polymorphic types, with their names and OIDs in `pg_type`.
const ALL: [(ParamType, &str, u32); 12] = [
    (ParamType::Any, "any", 2_276),
    (ParamType::AnyElement, "anyelement", 2_283),
    (ParamType::AnyArray, "anyarray", 2_277),
    (ParamType::AnyNonArray, "anynonarray", 2_776),
    (ParamType::AnyEnum, "anyenum", 3_500),
    (ParamType::AnyRange, "anyrange", 3_831),
    (ParamType::AnyMultirange, "anymultirange", 4_537),
    (ParamType::AnyCompatible, "anycompatible", 5_077),
    (ParamType::AnyCompatibleArray, "anycompatiblearray", 5_078),
    (ParamType::AnyCompatibleNonArray, "anycompatiblenonarray", 5_079),
    (ParamType::AnyCompatibleRange, "anycompatiblerange", 5_080),
    (ParamType::AnyCompatibleMultirange, "anycompatiblemultirange", 4_538),
];

impl ParamType {
    /// Looks up a polymorphic type by name.
    pub fn named(name: &str) -> Option<ParamType> {
        ALL.iter().find(|(_, known, _)| *known == name).map(|(ty, ..)| *ty)
    }

    /// Looks up a polymorphic type by OID.
    pub fn with_oid(oid: u32) -> Option<ParamType> {
        ALL.iter().find(|(.., known)| *known == oid).map(|(ty, ..)| *ty)
    }

    /// Returns the name used in error messages.
    pub fn name(self) -> String {
        match self {
            ParamType::Exact(ty) => ty.name(),
            ParamType::Any => "\"any\"".to_owned(),
            _ => {
                ALL.iter().find(|(ty, ..)| *ty == self).map_or("", |(_, name, _)| *name).to_owned()
            }
        }
    }

    /// If `parameters` cannot determine this result type, returns the names of the types that
    /// could.
    pub fn lacks(self, mut parameters: impl Iterator<Item = ParamType>) -> Option<&'static str> {
        use ParamType as P;
        const ELEMENTS: &[P] = &[
            P::AnyElement,
            P::AnyArray,
            P::AnyNonArray,
            P::AnyEnum,
            P::AnyRange,
            P::AnyMultirange,
        ];
        const RANGES: &[P] = &[P::AnyRange, P::AnyMultirange];
        const COMPATIBLE: &[P] = &[
            P::AnyCompatible,
            P::AnyCompatibleArray,
            P::AnyCompatibleNonArray,
            P::AnyCompatibleRange,
            P::AnyCompatibleMultirange,
        ];
        const COMPATIBLE_RANGES: &[P] = &[P::AnyCompatibleRange, P::AnyCompatibleMultirange];
        let (wanted, names) = match self {
            P::Exact(_) | P::Any => return None,
            P::AnyRange | P::AnyMultirange => (RANGES, "anyrange or anymultirange"),
            P::AnyCompatibleRange | P::AnyCompatibleMultirange => {
                (COMPATIBLE_RANGES, "anycompatiblerange or anycompatiblemultirange")
            }
            P::AnyCompatible | P::AnyCompatibleArray | P::AnyCompatibleNonArray => (
                COMPATIBLE,
                "anycompatible, anycompatiblearray, anycompatiblenonarray, anycompatiblerange, or anycompatiblemultirange",
            ),
            P::AnyElement | P::AnyArray | P::AnyNonArray | P::AnyEnum => {
                (ELEMENTS, "anyelement, anyarray, anynonarray, anyenum, anyrange, or anymultirange")
            }
        };
        let is_there = parameters.any(|parameter| wanted.contains(&parameter));
        (!is_there).then_some(names)
    }

    /// The oid in `pg_type`.
    pub fn oid(self) -> u32 {
        match self {
            ParamType::Exact(ty) => ty.oid(),
            _ => ALL.iter().find(|(ty, ..)| *ty == self).map_or(0, |(.., oid)| *oid),
        }
    }
}
