//! The requests of the large object functions.

use sql_values::types::Datum;

/// A call of a large object function. An `i32` in first place is a descriptor, and a `u32` is an
/// object's OID. The data are `bytea` values.
#[derive(Clone, Debug, PartialEq)]
pub enum LargeObjectRequest {
    /// Creates an object with these contents. Zero asks for an unused OID.
    Create(u32, Datum),
    /// Deletes an object.
    Unlink(u32),
    /// Reads from an offset, up to a length or to the end.
    Get(u32, i64, Option<i32>),
    /// Writes at an offset.
    Put(u32, i64, Datum),
    /// Opens a descriptor with these mode flags.
    Open(u32, i32),
    /// Closes a descriptor.
    Close(i32),
    /// Reads up to this many bytes.
    Read(i32, i32),
    /// Writes at the descriptor's position.
    Write(i32, Datum),
    /// Sets the object's length.
    Truncate(i32, i64),
    /// Moves a descriptor and returns its position.
    Seek {
        /// The descriptor.
        descriptor: i32,
        /// The distance from the origin.
        offset: i64,
        /// The origin: 0 for the start, 1 for the position, 2 for the end.
        whence: i32,
        /// The result is a `bigint`, not an `integer`.
        is_wide: bool,
    },
}

impl LargeObjectRequest {
    /// True for the names of the built-in functions that change large objects.
    pub fn is_written_by(function: &str) -> bool {
        matches!(
            function,
            "lo_creat"
                | "lo_create"
                | "lo_from_bytea"
                | "lo_put"
                | "lo_truncate"
                | "lo_truncate64"
                | "lo_unlink"
                | "lowrite"
        )
    }
}
