//! The extensions that CREATE EXTENSION installs. Their members are compiled in and have fixed
//! OIDs, in one block for each extension. Installing an extension makes their names visible.

/// An installable extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`name` identifies each")]
pub enum Extension {
    Bloom,
    BtreeGin,
    BtreeGist,
    Citext,
    FuzzyMatch,
    Hstore,
    Ltree,
    Trigram,
    Unaccent,
    Vector,
    Pgcrypto,
    StatStatements,
    UuidOssp,
    Cube,
    EarthDistance,
    IntArray,
    ModDateTime,
    TableFunc,
    StatTuple,
}

impl Extension {
    /// The extensions whose members need CREATE EXTENSION, by name.
    pub const ALL: [Extension; 16] = [
        Extension::Bloom,
        Extension::BtreeGin,
        Extension::BtreeGist,
        Extension::Citext,
        Extension::Cube,
        Extension::EarthDistance,
        Extension::FuzzyMatch,
        Extension::Hstore,
        Extension::IntArray,
        Extension::Ltree,
        Extension::ModDateTime,
        Extension::Trigram,
        Extension::StatTuple,
        Extension::TableFunc,
        Extension::Unaccent,
        Extension::Vector,
    ];

    /// The extensions whose members are built in. CREATE EXTENSION only records a schema for dumps.
    pub const ALWAYS_INSTALLED: [Extension; 3] =
        [Extension::StatStatements, Extension::Pgcrypto, Extension::UuidOssp];

    /// Returns whether it is one of [`Self::ALWAYS_INSTALLED`].
    pub fn is_always_installed(self) -> bool {
        Extension::ALWAYS_INSTALLED.contains(&self)
    }

    /// Returns the extension that must be installed first.
    pub fn required(self) -> Option<Extension> {
        (self == Extension::EarthDistance).then_some(Extension::Cube)
    }

    fn properties(self) -> [&'static str; 3] {
        match self {
            Extension::Bloom => ["bloom", "1.0", "indexes for equality on any of several columns"],
            Extension::BtreeGin => ["btree_gin", "1.3", "scalar columns in GIN indexes"],
            Extension::BtreeGist => ["btree_gist", "1.7", "scalar columns in GiST indexes"],
            Extension::Citext => ["citext", "1.6", "case-insensitive text"],
            Extension::FuzzyMatch => ["fuzzystrmatch", "1.1", "edit distance and Soundex"],
            Extension::Hstore => ["hstore", "1.8", "maps from text keys to text values"],
            Extension::Ltree => ["ltree", "1.2", "paths in a tree of labels"],
            Extension::Trigram => ["pg_trgm", "1.6", "similarity search with trigrams"],
            Extension::Unaccent => ["unaccent", "1.1", "removal of diacritics"],
            Extension::Vector => ["vector", "0.8.1", "vectors and nearest-neighbor search"],
            Extension::Pgcrypto => ["pgcrypto", "1.3", "digests, password hashes and ciphers"],
            Extension::StatStatements => ["pg_stat_statements", "1.10", "statistics of statements"],
            Extension::UuidOssp => ["uuid-ossp", "1.1", "generation of UUIDs"],
            Extension::Cube => ["cube", "1.5", "points and boxes in many dimensions"],
            Extension::EarthDistance => {
                ["earthdistance", "1.1", "distances on the surface of the Earth"]
            }
            Extension::IntArray => {
                ["intarray", "1.5", "functions and operators for arrays of integers"]
            }
            Extension::ModDateTime => {
                ["moddatetime", "1.0", "a trigger that records when a row was changed"]
            }
            Extension::StatTuple => {
                ["pgstattuple", "1.5", "accepted for schema files; its functions are refused"]
            }
            Extension::TableFunc => {
                ["tablefunc", "1.0", "pivot tables and normally distributed numbers"]
            }
        }
    }

    /// The name in SQL and in stored descriptors.
    pub fn name(self) -> &'static str {
        self.properties()[0]
    }

    /// The upstream version whose interface Meridian provides.
    pub fn version(self) -> &'static str {
        self.properties()[1]
    }

    /// The description in `pg_available_extensions`.
    pub fn comment(self) -> &'static str {
        self.properties()[2]
    }

    /// Looks up an extension by name.
    pub fn named(name: &str) -> Option<Extension> {
        let mut all = Extension::ALL.into_iter().chain(Extension::ALWAYS_INSTALLED);
        all.find(|extension| extension.name() == name)
    }

    /// Returns the extension that a type, function, operator or operator class belongs to.
    pub fn of_oid(oid: u32) -> Option<Extension> {
        Some(match oid / 100 {
            137 => Extension::FuzzyMatch,
            138 => Extension::Ltree,
            139 => Extension::Bloom,
            140 => Extension::Citext,
            141 => Extension::Hstore,
            142 => Extension::Trigram,
            143 => Extension::Unaccent,
            144 => Extension::BtreeGin,
            145 => Extension::BtreeGist,
            146..=149 => Extension::Vector,
            150 => Extension::Cube,
            151 => Extension::EarthDistance,
            152 => Extension::IntArray,
            153 => Extension::TableFunc,
            156 => Extension::ModDateTime,
            _ => return None,
        })
    }
}
