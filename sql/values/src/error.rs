//! Errors as PostgreSQL reports them: a SQLSTATE, a primary message, and where it happened.

use std::fmt;

/// A five-character SQLSTATE.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SqlState([u8; 5]);

impl SqlState {
    /// Returns the state with this code, or XX000 unless the code is five ASCII characters.
    pub const fn new(code: &str) -> SqlState {
        match *code.as_bytes() {
            [a, b, c, d, e] if code.is_ascii() => SqlState([a, b, c, d, e]),
            _ => SqlState(*b"XX000"),
        }
    }

    /// Returns the code.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("XX000")
    }
}

impl fmt::Debug for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SqlState").field(&self.as_str()).finish()
    }
}

macro_rules! states {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        impl SqlState { $($(#[$doc])* pub const $name: SqlState = SqlState::new($code);)* }
    };
}

states! {
    /// Not an error.
    SUCCESSFUL_COMPLETION = "00000";
    /// A warning.
    WARNING = "01000";
    /// The transaction has not been opened.
    NO_ACTIVE_SQL_TRANSACTION = "25P01";
    /// A transaction is open already.
    ACTIVE_SQL_TRANSACTION = "25001";
    /// The transaction is aborted until its end.
    IN_FAILED_SQL_TRANSACTION = "25P02";
    /// The session was idle in a transaction for too long.
    IDLE_IN_TRANSACTION_SESSION_TIMEOUT = "25P03";
    /// Invalid name syntax.
    INVALID_NAME = "42602";
    /// The user is not allowed to connect.
    INVALID_AUTHORIZATION_SPECIFICATION = "28000";
    /// Password authentication failed.
    INVALID_PASSWORD = "28P01";
    /// The node cannot accept sessions at the moment.
    CANNOT_CONNECT_NOW = "57P03";
    /// A write in a read-only transaction.
    READ_ONLY_SQL_TRANSACTION = "25006";
    /// The feature is not supported.
    FEATURE_NOT_SUPPORTED = "0A000";
    /// The client broke the protocol.
    PROTOCOL_VIOLATION = "08P01";
    /// A statement reached a row that one of its own triggers modified.
    TRIGGERED_DATA_CHANGE_VIOLATION = "27000";
    /// Exactly one row was expected.
    CARDINALITY_VIOLATION = "21000";
    /// A string too long for its type.
    STRING_DATA_RIGHT_TRUNCATION = "22001";
    /// A bit string has the wrong length.
    STRING_DATA_LENGTH_MISMATCH = "22026";
    /// A data error without a more specific code.
    DATA_EXCEPTION = "22000";
    /// A number is out of range for its type.
    NUMERIC_VALUE_OUT_OF_RANGE = "22003";
    /// A sequence has no further value.
    SEQUENCE_GENERATOR_LIMIT_EXCEEDED = "2200H";
    /// Invalid TABLESAMPLE percentage.
    INVALID_TABLESAMPLE_ARGUMENT = "2202H";
    /// Invalid TABLESAMPLE REPEATABLE seed.
    INVALID_TABLESAMPLE_REPEAT = "2202G";
    /// A window frame offset is negative.
    INVALID_PRECEDING_OR_FOLLOWING_SIZE = "22013";
    /// The argument of `ntile` is not positive.
    INVALID_ARGUMENT_FOR_NTILE = "22014";
    /// The argument of `nth_value` is not positive.
    INVALID_ARGUMENT_FOR_NTH_VALUE = "22016";
    /// Invalid bounds or count for `width_bucket`.
    INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION = "2201G";
    /// A date or time is out of range.
    DATETIME_FIELD_OVERFLOW = "22008";
    /// Invalid date or time syntax.
    INVALID_DATETIME_FORMAT = "22007";
    /// An interval field is out of range.
    INTERVAL_FIELD_OVERFLOW = "22015";
    /// A time zone offset is out of range.
    INVALID_TIME_ZONE_DISPLACEMENT_VALUE = "22009";
    /// A logarithm of zero or less.
    INVALID_ARGUMENT_FOR_LOGARITHM = "2201E";
    /// A power has no real result.
    INVALID_ARGUMENT_FOR_POWER_FUNCTION = "2201F";
    /// A substring of negative length.
    SUBSTRING_ERROR = "22011";
    /// A pattern that ends in its escape character.
    INVALID_ESCAPE_SEQUENCE = "22025";
    /// A SIMILAR pattern has more than two escaped double quotes.
    INVALID_USE_OF_ESCAPE_CHARACTER = "2200C";
    /// Invalid regular expression.
    INVALID_REGULAR_EXPRESSION = "2201B";
    /// Invalid array subscript or dimensions.
    ARRAY_SUBSCRIPT_ERROR = "2202E";
    /// NULL is not allowed here.
    NULL_VALUE_NOT_ALLOWED = "22004";
    /// Division by zero.
    DIVISION_BY_ZERO = "22012";
    /// A negative LIMIT.
    INVALID_ROW_COUNT_IN_LIMIT = "2201W";
    /// A negative OFFSET.
    INVALID_ROW_COUNT_IN_OFFSET = "2201X";
    /// Invalid argument or parameter value.
    INVALID_PARAMETER_VALUE = "22023";
    /// Invalid text input for the type.
    INVALID_TEXT_REPRESENTATION = "22P02";
    /// Invalid binary input for the type.
    INVALID_BINARY_REPRESENTATION = "22P03";
    /// Malformed COPY data.
    BAD_COPY_FILE_FORMAT = "22P04";
    /// Bytes that are not UTF-8.
    CHARACTER_NOT_IN_REPERTOIRE = "22021";
    /// A character or escape cannot be represented in the target encoding.
    UNTRANSLATABLE_CHARACTER = "22P05";
    /// A string that `.datetime()` cannot read.
    INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION = "22031";
    /// An object has a key twice, although its keys must be unique.
    DUPLICATE_JSON_OBJECT_KEY_VALUE = "22030";
    /// A path yields several items where one is allowed.
    MORE_THAN_ONE_SQL_JSON_ITEM = "22034";
    /// A path yields no item.
    NO_SQL_JSON_ITEM = "22035";
    /// A path yields an array or object where a scalar is required.
    SQL_JSON_SCALAR_REQUIRED = "2203F";
    /// A subscript that a JSON array does not have.
    INVALID_SQL_JSON_SUBSCRIPT = "22033";
    /// A JSON item is not numeric.
    NON_NUMERIC_SQL_JSON_ITEM = "22036";
    /// Exactly one JSON item was expected.
    SINGLETON_SQL_JSON_ITEM_REQUIRED = "22038";
    /// A JSON array was expected.
    SQL_JSON_ARRAY_NOT_FOUND = "22039";
    /// A key that a JSON object does not have.
    SQL_JSON_MEMBER_NOT_FOUND = "2203A";
    /// A JSON path operand is not a number.
    SQL_JSON_NUMBER_NOT_FOUND = "2203B";
    /// A JSON object was expected.
    SQL_JSON_OBJECT_NOT_FOUND = "2203C";
    /// A NOT NULL constraint is violated.
    NOT_NULL_VIOLATION = "23502";
    /// A foreign key constraint is violated.
    FOREIGN_KEY_VIOLATION = "23503";
    /// A unique constraint is violated.
    UNIQUE_VIOLATION = "23505";
    /// A check constraint is violated.
    CHECK_VIOLATION = "23514";
    /// A row violates a view's WITH CHECK OPTION.
    WITH_CHECK_OPTION_VIOLATION = "44000";
    /// An element of CREATE SCHEMA names a different schema.
    INVALID_SCHEMA_DEFINITION = "42P15";
    /// Unknown prepared statement.
    INVALID_SQL_STATEMENT_NAME = "26000";
    /// Invalid cursor declaration.
    INVALID_CURSOR_DEFINITION = "42P11";
    /// The cursor is in the wrong state or position.
    INVALID_CURSOR_STATE = "24000";
    /// Unknown cursor or portal.
    INVALID_CURSOR_NAME = "34000";
    /// An extension function rejected its arguments.
    EXTERNAL_ROUTINE_EXCEPTION = "39000";
    /// Unknown savepoint.
    INVALID_SAVEPOINT_SPECIFICATION = "3B001";
    /// Unknown database.
    INVALID_CATALOG_NAME = "3D000";
    /// Unknown schema.
    INVALID_SCHEMA_NAME = "3F000";
    /// The client should retry the transaction.
    SERIALIZATION_FAILURE = "40001";
    /// The outcome is unknown.
    STATEMENT_COMPLETION_UNKNOWN = "40003";
    /// Two transactions waited for each other.
    DEADLOCK_DETECTED = "40P01";
    /// A value was given for a GENERATED ALWAYS column.
    GENERATED_ALWAYS = "428C9";
    /// Invalid SQL syntax.
    SYNTAX_ERROR = "42601";
    /// No permission.
    INSUFFICIENT_PRIVILEGE = "42501";
    /// Invalid referenced columns in a foreign key.
    INVALID_FOREIGN_KEY = "42830";
    /// No cast exists between the types.
    CANNOT_COERCE = "42846";
    /// A column outside of GROUP BY.
    GROUPING_ERROR = "42803";
    /// An invalid or misplaced window or window function.
    WINDOWING_ERROR = "42P20";
    /// A malformed recursive query.
    INVALID_RECURSION = "42P19";
    /// The types do not match.
    DATATYPE_MISMATCH = "42804";
    /// A type cannot be inferred.
    INDETERMINATE_DATATYPE = "42P18";
    /// Unknown column.
    UNDEFINED_COLUMN = "42703";
    /// Unknown function or operator.
    UNDEFINED_FUNCTION = "42883";
    /// A function with this signature already exists.
    DUPLICATE_FUNCTION = "42723";
    /// Invalid function definition.
    INVALID_FUNCTION_DEFINITION = "42P13";
    /// Unknown table.
    UNDEFINED_TABLE = "42P01";
    /// Unknown parameter.
    UNDEFINED_PARAMETER = "42P02";
    /// Unknown object of another kind.
    UNDEFINED_OBJECT = "42704";
    /// Duplicate column name.
    DUPLICATE_COLUMN = "42701";
    /// The cursor already exists.
    DUPLICATE_CURSOR = "42P03";
    /// The prepared statement already exists.
    DUPLICATE_PREPARED_STATEMENT = "42P05";
    /// The table already exists.
    DUPLICATE_TABLE = "42P07";
    /// Duplicate table name in FROM.
    DUPLICATE_ALIAS = "42712";
    /// The schema already exists.
    DUPLICATE_SCHEMA = "42P06";
    /// Conflicting collations.
    COLLATION_MISMATCH = "42P21";
    /// A collation cannot be determined.
    INDETERMINATE_COLLATION = "42P22";
    /// A database of this name exists.
    DUPLICATE_DATABASE = "42P04";
    /// The privilege does not apply to this kind of object.
    INVALID_GRANT_OPERATION = "0LP01";
    /// The role is not valid in this context.
    INVALID_ROLE_SPECIFICATION = "0P000";
    /// The name is reserved.
    RESERVED_NAME = "42939";
    /// An object of another kind already exists.
    DUPLICATE_OBJECT = "42710";
    /// A name matches several columns.
    AMBIGUOUS_COLUMN = "42702";
    /// A parameter with two types.
    AMBIGUOUS_PARAMETER = "42P08";
    /// A call matches several functions.
    AMBIGUOUS_FUNCTION = "42725";
    /// Invalid column reference.
    INVALID_COLUMN_REFERENCE = "42P10";
    /// Invalid table definition.
    INVALID_TABLE_DEFINITION = "42P16";
    /// Invalid column definition.
    INVALID_COLUMN_DEFINITION = "42611";
    /// Invalid object definition, such as one that refers to itself.
    INVALID_OBJECT_DEFINITION = "42P17";
    /// An object of the wrong kind.
    WRONG_OBJECT_TYPE = "42809";
    /// More memory than the statement may have.
    OUT_OF_MEMORY = "53200";
    /// Admission control has shed the statement.
    INSUFFICIENT_RESOURCES = "53000";
    /// A connection limit is reached.
    TOO_MANY_CONNECTIONS = "53300";
    /// The disk has no room.
    DISK_FULL = "53100";
    /// A limit that the operator has set was exceeded.
    CONFIGURATION_LIMIT_EXCEEDED = "53400";
    /// A file cannot be read or written.
    IO_ERROR = "58030";
    /// An implementation limit was exceeded.
    PROGRAM_LIMIT_EXCEEDED = "54000";
    /// More columns than a table or index may have.
    TOO_MANY_COLUMNS = "54011";
    /// More arguments than a function may have.
    TOO_MANY_ARGUMENTS = "54023";
    /// Other objects depend on the object.
    DEPENDENT_OBJECTS_STILL_EXIST = "2BP01";
    /// A statement nested too deeply.
    STATEMENT_TOO_COMPLEX = "54001";
    /// The object is not in the required state.
    OBJECT_NOT_IN_PREREQUISITE_STATE = "55000";
    /// The object is in use.
    OBJECT_IN_USE = "55006";
    /// A lock could not be acquired in time.
    LOCK_NOT_AVAILABLE = "55P03";
    /// A setting that cannot be changed.
    CANT_CHANGE_RUNTIME_PARAM = "55P02";
    /// Cancelled by the user.
    QUERY_CANCELED = "57014";
    /// The server is stopping.
    ADMIN_SHUTDOWN = "57P01";
    /// The data could not be reached.
    SYSTEM_ERROR = "58000";
    /// The versions at the read timestamp were garbage-collected.
    SNAPSHOT_TOO_OLD = "72000";
    /// A bug.
    INTERNAL_ERROR = "XX000";
    /// Stored data is corrupt.
    DATA_CORRUPTED = "XX001";
}

/// An error or notice. As in PostgreSQL, the primary message is lower case and has no full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    /// The code that programs branch on.
    pub state: SqlState,
    /// The primary message.
    pub message: String,
    /// The DETAIL field.
    pub detail: Option<String>,
    /// The HINT field, which suggests a fix.
    pub hint: Option<String>,
    /// The 1-based character position in the statement.
    pub position: Option<u32>,
    /// The table, column and constraint involved.
    pub object: Option<Box<ErrorObject>>,
}

/// Optional error fields: the affected object and the context. Drivers read the constraint name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorObject {
    /// Schema of the table.
    pub schema: Option<String>,
    /// The table.
    pub table: Option<String>,
    /// The column.
    pub column: Option<String>,
    /// The type.
    pub datatype: Option<String>,
    /// The constraint.
    pub constraint: Option<String>,
    /// Human-readable context, such as a COPY line.
    pub context: Option<String>,
    /// The reporting function's name in PostgreSQL, for drivers that match on it.
    pub routine: Option<String>,
    /// A notice's severity, overriding the one implied by its code.
    pub severity: Option<&'static str>,
    /// The cause of a serialization failure. Not sent to the client.
    pub retry_reason: Option<RetryReason>,
    /// The encoded key of a serialization failure, until the session has checked who may see it.
    pub conflict_key: Option<Vec<u8>>,
}

/// The causes of retries that metrics distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryReason {
    /// Another transaction changed data that was read.
    Conflict,
    /// The transaction's timestamp had to advance, and could not.
    Pushed,
    /// Another transaction aborted this one.
    Aborted,
    /// The transaction was a deadlock victim.
    Deadlock,
    /// A schema changed, or a schema lease or lock expired.
    Schema,
    /// Anything else.
    Other,
}

impl RetryReason {
    /// The metric label of each variant, in order.
    pub const LABELS: [&str; 6] = ["conflict", "pushed", "aborted", "deadlock", "schema", "other"];
}

impl SqlError {
    /// An error with nothing but a code and a message.
    pub fn new(state: SqlState, message: impl Into<String>) -> Self {
        SqlError {
            state,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            object: None,
        }
    }

    /// Sets the detail.
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// Sets the hint.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Sets the 1-based character position, unless one is already set.
    pub fn at(mut self, position: u32) -> Self {
        self.position.get_or_insert(position);
        self
    }

    /// Like `at`, for an optional position.
    pub fn at_if(self, position: Option<u32>) -> Self {
        match position {
            Some(position) => self.at(position),
            None => self,
        }
    }

    /// Sets the affected objects.
    pub fn about(mut self, object: ErrorObject) -> Self {
        self.object = Some(Box::new(object));
        self
    }

    /// Sets the context, such as a position in COPY data.
    pub fn context(mut self, place: impl Into<String>) -> Self {
        self.object.get_or_insert_default().context = Some(place.into());
        self
    }

    /// Creates a 0A000 error for a PostgreSQL feature that Meridian lacks.
    pub fn unsupported(what: impl fmt::Display) -> Self {
        SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{what} is not supported"))
    }

    /// True if a conflict aborted the transaction and a retry may succeed.
    pub fn is_retryable(&self) -> bool {
        [SqlState::SERIALIZATION_FAILURE, SqlState::DEADLOCK_DETECTED].contains(&self.state)
    }

    /// Classifies an error that asks for another attempt. The transaction layer marks its errors;
    /// the other serialization failures come from the catalog.
    pub fn retry_reason(&self) -> Option<RetryReason> {
        let marked = self.object.as_ref().and_then(|object| object.retry_reason);
        match self.state {
            SqlState::SERIALIZATION_FAILURE => marked.or(Some(RetryReason::Schema)),
            SqlState::DEADLOCK_DETECTED => Some(RetryReason::Deadlock),
            _ => None,
        }
    }

    /// True if this notice has severity WARNING, the default outside classes 00 and 42.
    pub fn is_warning(&self) -> bool {
        if let Some(severity) = self.object.as_ref().and_then(|object| object.severity) {
            return severity == "WARNING";
        }
        !self.state.as_str().starts_with("00") && !self.state.as_str().starts_with("42")
    }

    /// Creates an internal error, which indicates a bug.
    pub fn internal(what: impl Into<String>) -> Self {
        SqlError::new(SqlState::INTERNAL_ERROR, what)
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.state.as_str())
    }
}

impl std::error::Error for SqlError {}

/// A result with an SQL error.
pub type SqlResult<T> = Result<T, SqlError>;
