//! The notation in which a column expects lists, maps and binary values.

/// A column's type, as far as it affects how a typed value is written.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Target {
    /// The type of the column, or of its elements.
    pub base: Base,
    pub is_array: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Base {
    Bytea,
    Uuid,
    Json,
    Vector,
    Hstore,
    Other,
}

impl Target {
    /// Classifies an SQL type name, which may have a schema and a modifier.
    pub(crate) fn of_type(name: &str) -> Target {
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

    pub(crate) fn is_json(self) -> bool {
        self.base == Base::Json && !self.is_array
    }
}
