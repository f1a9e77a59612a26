//! The notation in which a column expects lists, maps and binary values.

/// A column's type, as far as it affects how a typed value is written.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Target {
    /// The type of the column, or of its elements.
    pub base: Base,
    pub is_array: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Base {
    Bytea,
    Uuid,
    Json,
    Vector,
    Hstore,
    Other,
}

impl Target {
    /// Classifies an SQL type name, which may have a schema and a modifier.
    pub(super) fn of_type(name: &str) -> Target {
        let plain = name.split(['(', '[']).next().unwrap_or(name);
        let base = match plain.rsplit('.').next().unwrap_or(plain) {
            "bytea" => Base::Bytea,
            "uuid" => Base::Uuid,
            "json" | "jsonb" => Base::Json,
            "vector" | "halfvec" => Base::Vector,
            "hstore" => Base::Hstore,
            _ => Base::Other,
        };
        Target { base, is_array: name.ends_with("[]") }
    }

    pub(super) fn is_json(self) -> bool {
        self.base == Base::Json && !self.is_array
    }
}
