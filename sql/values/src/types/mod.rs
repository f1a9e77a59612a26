//! Types and values, with PostgreSQL's oids and semantics.
//!
//! Each type has a [`TypeDef`] in its family's file and a line in the list below.

mod array;
mod bit;
mod boolean;
mod bytea;
mod catalog;
mod citext;
mod collation;
mod compare;
mod composite;
pub mod cube;
pub mod datetime;
mod datum;
mod definition;
mod domain;
mod enumeration;
mod float;
pub mod geometry;
mod hash;
pub mod hstore;
mod identity;
mod integer;
pub mod json;
pub mod jsonpath;
mod locale;
mod lsn;
pub mod ltree;
mod macaddr;
mod macaddr8;
mod money;
mod network;
pub mod numeric;
mod oid;
pub mod pattern;
mod range;
mod range_type;
mod record;
mod refcursor;
pub mod regconfig;
mod size;
mod snapshot;
mod sort_key;
mod string;
mod style;
mod text;
pub mod tid;
pub mod tsquery;
pub mod tsvector;
mod user;
mod uuid;
pub mod vector;
mod void;
mod wire;
mod xid;
pub mod xml;

pub use array::{
    Array, Bounds, Dimension, MAX_ARRAY_DIMENSIONS, MAX_ARRAY_LEN, too_many_dimensions,
};
pub use bit::{Bits, MAX_BITS};
pub use catalog::AclItem;
pub use collation::{
    C_COLLATION, COLLATION_VERSION, CollatedHandle, CollatedType, CollationDef, DEFAULT_COLLATION,
    Derivation, IcuOrder, NamedCollation, TextOrder,
};
pub use composite::{CompositeType, Field};
pub use datetime::{Interval, IntervalFields, IntervalModifier, MAX_TIME_DIGITS, Zone};
pub use datum::Datum;
pub use definition::{
    Codec, Collation, Comparison, Comparisons, Fit, Form, Measure, Modifier, Named, TypeDef,
};
pub use domain::{DomainCheck, DomainType};
pub use enumeration::{EnumType, EnumValue, Label, place_between, places};
pub use float::{add_deviation, write_f64};
pub use hash::{partition_hash, value_hash};
pub use integer::push_decimal;
pub use locale::DatabaseLocale;
pub use network::Network;
pub use numeric::{Numeric, WideNumeric};
pub use range::{Bound, Range};
pub use range_type::RangeType;
pub use record::{Names, Record};
pub use size::{datum_bytes, heap_bytes};
pub use snapshot::{snapshot_from, snapshot_of};
pub use sort_key::{as_key, canonical, sort_key};
pub use string::{MAX_NAME, byte_in, cut_bytes, internal_char, shown_byte};
pub use style::{DateOrder, DateStyle, IntervalStyle, TextStyle};
pub use text::TextFormat;
pub use user::{Identity, UserType};
pub use wire::checked_text;

pub use crate::loaded::{Handle, Held, Loaded};

/// Generates the type enums from a list of variants, each with an optional modifier and a
/// definition.
macro_rules! types {
    ($($(#[$doc:meta])* $variant:ident $(($modifier:ty))? = $def:path;)*) => {
        /// A type with its modifier where it has one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum SqlType {
            $($(#[$doc])* $variant $(($modifier))?,)*
            /// An array, of any dimensions.
            Array(ElementType),
            /// A user-defined composite type or a table's row type.
            Composite(Handle<CompositeType>),
            /// A domain.
            Domain(Handle<DomainType>),
            /// A string or string array type with a collation.
            Collated(CollatedHandle),
        }

        /// A built-in non-array type, without its modifier.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "each is the type of the same name")]
        pub enum TypeId { $($variant),* }

        impl TypeId {
            /// All built-in non-array types.
            pub const ALL: &[TypeId] = &[$(TypeId::$variant),*];

            /// Returns the type's definition.
            pub fn def(self) -> &'static TypeDef {
                match self { $(TypeId::$variant => &$def,)* }
            }

            /// Returns the ID of the type or of its underlying representation, or `None` for an
            /// array.
            pub fn of(ty: SqlType) -> Option<TypeId> {
                match ty {
                    $(SqlType::$variant { .. } => Some(TypeId::$variant),)*
                    SqlType::Array(_) => None,
                    SqlType::Composite(_) => Some(TypeId::Record),
                    SqlType::Domain(domain) => TypeId::of(domain.get().over),
                    SqlType::Collated(ty) => ty.id,
                }
            }
        }

        impl SqlType {
            /// Returns the type's definition. All array types share one.
            #[inline]
            pub fn def(self) -> &'static TypeDef {
                match self {
                    $(SqlType::$variant { .. } => &$def,)*
                    SqlType::Array(_) => &array::ARRAY,
                    SqlType::Composite(_) => &composite::COMPOSITE,
                    SqlType::Domain(domain) => domain.get().over.def(),
                    SqlType::Collated(ty) => ty.id.map_or(&array::ARRAY, TypeId::def),
                }
            }

            /// Returns the value representation.
            #[inline]
            pub fn form(self) -> Form {
                match self {
                    $(SqlType::$variant { .. } => const { $def.form },)*
                    SqlType::Array(_) => Form::Array,
                    SqlType::Composite(_) => Form::Record,
                    SqlType::Domain(domain) => domain.get().over.form(),
                    SqlType::Collated(ty) => ty.id.map_or(Form::Array, |id| id.def().form),
                }
            }

        }
    };
}

types! {
    /// A literal or parameter whose type is not decided yet (`unknown`).
    Unknown = string::UNKNOWN;
    /// `boolean`.
    Bool = boolean::BOOL;
    /// `smallint`.
    Int2 = integer::INT2;
    /// `integer`.
    Int4 = integer::INT4;
    /// `bigint`.
    Int8 = integer::INT8;
    /// `real`.
    Float4 = float::FLOAT4;
    /// `double precision`.
    Float8 = float::FLOAT8;
    /// `numeric`, with precision and scale if declared.
    Numeric(Option<(u16, i16)>) = numeric::NUMERIC;
    /// `text`.
    Text = string::TEXT;
    /// `character varying`, with its longest length in characters if declared.
    Varchar(Option<u32>) = string::VARCHAR;
    /// `character(n)` (`bpchar`), with its length if declared.
    Char(Option<u32>) = string::BPCHAR;
    /// `name`: 63 bytes.
    Name = string::NAME;
    /// `"char"`: one byte.
    InternalChar = string::INTERNAL_CHAR;
    /// `bytea`.
    Bytea = bytea::BYTEA;
    /// `date`.
    Date = datetime::DATE;
    /// `time without time zone`, with its digits of fractional seconds (0 to 6) if declared.
    Time(Option<u8>) = datetime::TIME;
    /// `time with time zone`, with its precision if declared.
    TimeTz(Option<u8>) = datetime::TIMETZ;
    /// `timestamp without time zone`, with its precision if declared.
    Timestamp(Option<u8>) = datetime::TIMESTAMP;
    /// `timestamp with time zone`, with its precision if declared.
    TimestampTz(Option<u8>) = datetime::TIMESTAMPTZ;
    /// `interval`, with its fields and digits if declared.
    Interval(Option<IntervalModifier>) = datetime::INTERVAL;
    /// `uuid`.
    Uuid = uuid::UUID;
    /// `json`: the text as it was written.
    Json = json::JSON;
    /// `jsonb`: parsed, binary JSON.
    Jsonb = json::JSONB;
    /// `jsonpath`: an SQL/JSON path expression.
    Jsonpath = jsonpath::JSONPATH;
    /// `bit(n)`, with its length if declared.
    Bit(Option<u32>) = bit::BIT;
    /// `bit varying`, with its longest length if declared.
    Varbit(Option<u32>) = bit::VARBIT;
    /// `money`.
    Money = money::MONEY;
    /// `macaddr`.
    Macaddr = macaddr::MACADDR;
    /// `macaddr8`.
    Macaddr8 = macaddr8::MACADDR8;
    /// `pg_lsn`.
    PgLsn = lsn::PG_LSN;
    /// `xid`.
    Xid = xid::XID;
    /// `xid8`.
    Xid8 = xid::XID8;
    /// `pg_node_tree`.
    PgNodeTree = catalog::PG_NODE_TREE;
    /// `aclitem`.
    AclItem = catalog::ACLITEM;
    /// `refcursor`: the name of a cursor.
    Refcursor = refcursor::REFCURSOR;
    /// `txid_snapshot`.
    TxidSnapshot = snapshot::TXID_SNAPSHOT;
    /// `pg_snapshot`.
    PgSnapshot = snapshot::PG_SNAPSHOT;
    /// `inet`: a host's address, and its network.
    Inet = network::INET;
    /// `cidr`: a network's address.
    Cidr = network::CIDR;
    /// `int4range`.
    Int4Range = range::INT4RANGE;
    /// `numrange`.
    NumRange = range::NUMRANGE;
    /// `tsrange`.
    TsRange = range::TSRANGE;
    /// `tstzrange`.
    TstzRange = range::TSTZRANGE;
    /// `daterange`.
    DateRange = range::DATERANGE;
    /// `int8range`.
    Int8Range = range::INT8RANGE;
    /// `int4multirange`.
    Int4Multirange = range::INT4MULTIRANGE;
    /// `nummultirange`.
    NumMultirange = range::NUMMULTIRANGE;
    /// `tsmultirange`.
    TsMultirange = range::TSMULTIRANGE;
    /// `tstzmultirange`.
    TstzMultirange = range::TSTZMULTIRANGE;
    /// `datemultirange`.
    DateMultirange = range::DATEMULTIRANGE;
    /// `int8multirange`.
    Int8Multirange = range::INT8MULTIRANGE;
    /// `oid`.
    Oid = oid::OID;
    /// `regclass`: an oid that prints as a table's name.
    RegClass = oid::REGCLASS;
    /// `regtype`.
    RegType = oid::REGTYPE;
    /// `regproc`.
    RegProc = oid::REGPROC;
    /// `regnamespace`.
    RegNamespace = oid::REGNAMESPACE;
    /// `regprocedure`: a function with the types of its arguments.
    RegProcedure = oid::REGPROCEDURE;
    /// `regoper`: an operator.
    RegOper = oid::REGOPER;
    /// `regoperator`: an operator with its operand types.
    RegOperator = oid::REGOPERATOR;
    /// `regrole`: a role.
    RegRole = oid::REGROLE;
    /// `regcollation`: a collation.
    RegCollation = oid::REGCOLLATION;
    /// `int2vector`: an array of `smallint` with lower bound 0.
    Int2Vector = array::INT2VECTOR;
    /// `oidvector`.
    OidVector = array::OIDVECTOR;
    /// A user-defined enum, or `anyenum`.
    Enum(Handle<EnumType>) = enumeration::ENUM;
    /// A user-defined range type, or `anyrange`.
    Range(Handle<RangeType>) = range_type::RANGE;
    /// The multirange type of a user-defined range type.
    Multirange(Handle<RangeType>) = range_type::MULTIRANGE;
    /// `record`: an anonymous row.
    Record = record::RECORD;
    /// `void`.
    Void = void::VOID;
    /// `trigger`: the result type of trigger functions.
    Trigger = void::TRIGGER;
    /// `cstring`: the argument of input functions and the result of output functions.
    CString = void::CSTRING;
    /// `tid`: a row identifier.
    Tid = tid::TID;
    /// `tsvector`: a document for text search.
    TsVector = tsvector::TSVECTOR;
    /// `tsquery`: a text search query.
    TsQuery = tsquery::TSQUERY;
    /// `regconfig`: a text search configuration.
    RegConfig = regconfig::REGCONFIG;
    /// `regdictionary`: a text search dictionary.
    RegDictionary = regconfig::REGDICTIONARY;
    /// `point`.
    Point = geometry::POINT;
    /// `box`: a rectangle with sides parallel to the axes.
    Box = geometry::BOX;
    /// `polygon`.
    Polygon = geometry::POLYGON;
    /// `circle`.
    Circle = geometry::CIRCLE;
    /// `citext`: case-insensitive text.
    Citext = citext::CITEXT;
    /// `hstore`.
    Hstore = hstore::HSTORE;
    /// `vector`, with its dimensions if declared.
    Vector(Option<u32>) = vector::VECTOR;
    /// `halfvec`, with its dimensions if declared.
    HalfVec(Option<u32>) = vector::HALFVEC;
    /// `sparsevec`, with its dimensions if declared.
    SparseVec(Option<u32>) = vector::SPARSEVEC;
    /// `ltree`: a path of labels.
    Ltree = ltree::LTREE;
    /// `lquery`: a pattern for `ltree`.
    Lquery = ltree::LQUERY;
    /// `xml`.
    Xml = xml::XML;
    /// `cid`: a command ID.
    Cid = xid::CID;
    /// `event_trigger`: the result type of the functions of event triggers.
    EventTrigger = void::EVENT_TRIGGER;
    /// `cube`: a box in any number of dimensions.
    Cube = cube::CUBE;
    /// `earth`: a point on the Earth's surface.
    Earth = cube::EARTH;
}

/// An array's element type, with its modifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ElementType {
    id: TypeId,
    /// The modifier, as `atttypmod`.
    typmod: i32,
    /// The element type, if it is user-defined.
    user: Option<UserType>,
}

impl ElementType {
    /// The type of the elements.
    pub fn scalar(self) -> SqlType {
        match (self.user, self.typmod) {
            (Some(user), _) => user.ty(),
            (None, -1) => self.id.def().ty,
            (None, typmod) => self.id.def().ty.with_typmod(typmod),
        }
    }

    fn def(self) -> &'static TypeDef {
        self.id.def()
    }
}

impl TypeId {
    /// Returns the array type. The caller must ensure that one exists.
    pub const fn array(self) -> SqlType {
        SqlType::Array(ElementType { id: self, typmod: -1, user: None })
    }
}
