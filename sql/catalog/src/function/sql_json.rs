//! The arguments of the internal functions behind the SQL/JSON syntax. The scalar functions and the
//! table function declare no parameters, so no call by name can supply these.
//!
//! | Function | Arguments |
//! |---|---|
//! | [`QUERY`], [`TABLE`] | the document, the number of variables, each variable's name and value, then the steps |
//! | [`OBJECT`], [`ARRAY`] | the flags, then the members or elements |
//! | [`IS_JSON`] | the text and the flags |
//! | [`UNIQUE_KEYS`] | a `json` value |
//! | aggregates | the key, if any, the value and the flags |
//!
//! A step has [`STEP_ARGUMENTS`] arguments: its [`Step::number`], path, type number, value ON
//! EMPTY, value ON ERROR and column name. In a table, a row path precedes its columns, and those
//! precede its nested paths.

/// JSON_EXISTS, JSON_VALUE and JSON_QUERY. The next OID is the stable variant, as for the next three.
pub const QUERY: u32 = 12_800;
/// JSON_TABLE.
pub const TABLE: u32 = 12_802;
/// JSON_OBJECT.
pub const OBJECT: u32 = 12_804;
/// JSON_ARRAY.
pub const ARRAY: u32 = 12_806;
/// IS JSON.
pub const IS_JSON: u32 = 12_808;
/// JSON with WITH UNIQUE KEYS.
pub const UNIQUE_KEYS: u32 = 12_809;
/// The name of JSON_ARRAYAGG without RETURNING, which has an overload for `jsonb` values.
pub const ARRAY_AGGREGATE: &str = "sql_json_arrayagg";
/// Like [`ARRAY_AGGREGATE`], for JSON_OBJECTAGG.
pub const OBJECT_AGGREGATE: &str = "sql_json_objectagg";

/// The flag for a `jsonb` result.
pub const IS_JSONB: i32 = 1;
/// The flag for ABSENT ON NULL.
pub const SKIPS_NULLS: i32 = 2;
/// The flag for WITH UNIQUE KEYS.
pub const IS_UNIQUE: i32 = 4;
/// The flag with which IS JSON refuses objects.
pub const NO_OBJECT: i32 = 8;
/// The flag with which IS JSON refuses arrays.
pub const NO_ARRAY: i32 = 16;
/// The flag with which IS JSON refuses scalars.
pub const NO_SCALAR: i32 = 32;

/// The number of arguments for each step.
pub const STEP_ARGUMENTS: usize = 6;

/// What a step makes of the items of its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Tests for an item.
    Exists,
    /// Converts a single scalar.
    Value,
    /// Returns a single item as JSON.
    Query,
    /// Like `Query`, but a string loses its quotes.
    Unquoted,
    /// Returns an array of the items.
    Wrapped,
    /// Returns a single item, or an array of several.
    WrappedIfSeveral,
    /// Numbers the rows.
    Ordinality,
    /// Makes a row of each item.
    Rows,
}

const OPERATIONS: [Operation; 8] = [
    Operation::Exists,
    Operation::Value,
    Operation::Query,
    Operation::Unquoted,
    Operation::Wrapped,
    Operation::WrappedIfSeveral,
    Operation::Ordinality,
    Operation::Rows,
];

/// A query function, or a row path or column of JSON_TABLE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The operation.
    pub operation: Operation,
    /// ERROR ON EMPTY.
    pub fails_on_empty: bool,
    /// ERROR ON ERROR.
    pub fails_on_error: bool,
    /// The step yields a record of the value and two flags, which ask the caller to compute the value
    /// of ON EMPTY or of ON ERROR. Release 0.3.0 does not know this, so such a call is not pushed down.
    pub reports_outcome: bool,
    /// For a row path, the number of row paths around it.
    pub depth: u16,
}

impl Step {
    /// Encodes the step as an argument.
    pub fn number(self) -> i32 {
        self.operation as i32
            | (i32::from(self.fails_on_empty) << 3)
            | (i32::from(self.fails_on_error) << 4)
            | (i32::from(self.depth) << 5)
            | (i32::from(self.reports_outcome) << 21)
    }

    /// Decodes [`Step::number`].
    pub fn numbered(number: i32) -> Step {
        Step {
            operation: OPERATIONS[(number & 7) as usize],
            fails_on_empty: number & 8 != 0,
            fails_on_error: number & 16 != 0,
            reports_outcome: number & (1 << 21) != 0,
            depth: (number >> 5) as u16,
        }
    }
}
