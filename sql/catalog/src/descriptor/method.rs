//! Index access methods.

/// The method in an index's USING clause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IndexMethod {
    /// An ordered index.
    #[default]
    Btree,
    /// Stored as an ordered index.
    Hash,
    /// Stored as an ordered index.
    Brin,
    /// An inverted index.
    Gin,
    /// Stored as an inverted index.
    Gist,
    /// Stored as an inverted index.
    Spgist,
    /// A vector index.
    Hnsw,
    /// A vector index.
    Ivfflat,
    /// Stored as an inverted index, which also serves any subset of its columns.
    Bloom,
}

impl IndexMethod {
    /// Every method. Descriptors store a position in this list.
    pub const ALL: [IndexMethod; 9] = {
        use IndexMethod::*;
        [Btree, Hash, Brin, Gin, Gist, Spgist, Hnsw, Ivfflat, Bloom]
    };

    /// Returns the name in SQL.
    pub fn name(self) -> &'static str {
        ["btree", "hash", "brin", "gin", "gist", "spgist", "hnsw", "ivfflat", "bloom"]
            [self as usize]
    }

    /// Returns the OID in `pg_am`.
    pub fn oid(self) -> u32 {
        [403, 405, 3_580, 2_742, 783, 4_000, 14_920, 14_921, 13_900][self as usize]
    }

    /// True for the methods that find nearest neighbours.
    pub fn is_vector(self) -> bool {
        matches!(self, IndexMethod::Hnsw | IndexMethod::Ivfflat)
    }
}

/// How an exclusion constraint compares one column of two rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExclusionOperator {
    /// `=`.
    Equal,
    /// `<>`.
    NotEqual,
    /// `&&` on ranges or networks.
    Overlaps,
    /// `-|-` on ranges.
    Adjacent,
}

impl ExclusionOperator {
    /// Every operator. Descriptors store a position in this list.
    pub const ALL: [Self; 4] = [Self::Equal, Self::NotEqual, Self::Overlaps, Self::Adjacent];

    /// Returns the name in SQL.
    pub fn name(self) -> &'static str {
        ["=", "<>", "&&", "-|-"][self as usize]
    }

    /// True if the operands are ranges or multiranges.
    pub fn takes_ranges(self) -> bool {
        matches!(self, Self::Overlaps | Self::Adjacent)
    }
}
