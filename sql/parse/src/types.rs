//! Type names.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{IntervalModifier, MAX_BITS, MAX_TIME_DIGITS, SqlType, TypeId, vector};
use sql_values::unsupported;
use sqlparser::ast::{
    self, ArrayElemTypeDef, CharacterLength, DataType, ExactNumberInfo, IntervalFields,
    TimezoneInfo,
};

use super::name::{self, Name};
use super::source_map::SourceMap;

/// A type as a query or an expression names it.
#[derive(Clone, Debug)]
pub struct TypeName {
    written: DataType,
    position: Option<u32>,
}

impl TypeName {
    pub(crate) fn new(written: DataType, source_map: &SourceMap) -> TypeName {
        TypeName { position: position_of(&written, source_map), written }
    }

    /// Names a type of `pg_catalog`.
    pub fn built_in(name: &str) -> TypeName {
        let parts = Vec::from(["pg_catalog", name].map(ast::Ident::new));
        TypeName { written: DataType::Custom(parts.into(), Vec::new()), position: None }
    }

    /// Resolves a built-in type. Also returns the name if that may mean a user-defined type.
    pub fn resolve(&self) -> SqlResult<(SqlType, Option<NamedType>)> {
        resolve_at(&self.written, self.position)
    }

    /// Returns whether this is BIT without a length.
    pub fn is_plain_bit(&self) -> bool {
        self.written == DataType::Bit(None)
    }

    /// Returns the name that `pg_type` has for the type, or for an array's element type.
    pub fn typname(&self) -> Option<String> {
        match resolve(&self.written) {
            Ok(SqlType::Array(element)) => Some(element.scalar().typname()),
            Ok(ty) => Some(ty.typname()),
            // A user-defined type.
            Err(_) => last_name(&self.written),
        }
    }
}

/// Resolves a built-in type name. Fails on an invalid length or precision.
pub(crate) fn resolve(ty: &DataType) -> SqlResult<SqlType> {
    Ok(match ty {
        DataType::Double(ExactNumberInfo::None) => SqlType::Float8,
        DataType::Float(info) => float(info)?,
        DataType::Numeric(info) | DataType::Decimal(info) | DataType::Dec(info) => {
            SqlType::Numeric(numeric(info)?)
        }
        DataType::Varchar(length)
        | DataType::CharVarying(length)
        | DataType::CharacterVarying(length) => SqlType::Varchar(self::length(length, "varchar")?),
        DataType::Char(length) | DataType::Character(length) => {
            SqlType::Char(Some(self::length(length, "char")?.unwrap_or(1)))
        }
        DataType::Time(precision, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            SqlType::Time(digits(*precision))
        }
        DataType::Timestamp(precision, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => {
            SqlType::Timestamp(digits(*precision))
        }
        DataType::Timestamp(precision, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => {
            SqlType::TimestampTz(digits(*precision))
        }
        DataType::Interval { fields, precision } => interval(fields.as_ref(), *precision),
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(inner, _) | ArrayElemTypeDef::Qualified(inner, _),
        ) => {
            let mut inner = inner;
            // As in PostgreSQL, `int[][]` is the same type as `int[]`.
            while let DataType::Array(ArrayElemTypeDef::SquareBracket(deeper, _)) = &**inner {
                inner = deeper;
            }
            let element = resolve(inner)?;
            element
                .array_of()
                .ok_or_else(|| SqlError::unsupported(format!("an array of {}", ty_text(inner))))?
        }
        DataType::Custom(name, modifiers) => custom(name, &texts(modifiers))?,
        DataType::Bit(length) => SqlType::Bit(Some(bits(*length, "bit")?.unwrap_or(1))),
        DataType::BitVarying(length) | DataType::VarBit(length) => {
            SqlType::Varbit(bits(*length, "varbit")?)
        }
        DataType::Time(precision, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz) => {
            SqlType::TimeTz(digits(*precision))
        }
        // Look up sqlparser's other built-in types by name.
        other => {
            let name = ty_text(other);
            let missing = || unsupported::type_named(&name).unwrap_or_else(|| undefined(&name));
            SqlType::from_name(&name).ok_or_else(missing)?
        }
    })
}

/// A type name that only the catalog can resolve.
#[derive(Clone, Debug)]
pub struct NamedType {
    /// The name of the type, or of the element type.
    pub name: Name,
    /// True for the array type.
    pub is_array: bool,
    /// The modifiers, which only the types of extensions have.
    pub modifiers: Box<[String]>,
    /// The basic type, with its modifiers and brackets, that the name means unless a type in a schema
    /// before `pg_catalog` hides it.
    pub basic: Option<SqlType>,
}

impl NamedType {
    /// Returns whether the name can mean a user-defined type or a row type.
    pub fn may_be_user_defined(&self) -> bool {
        self.modifiers.is_empty() || self.basic.is_some()
    }

    /// Applies the modifiers and array brackets to the built-in type that the name resolved to.
    pub fn applied_to(&self, mut ty: SqlType) -> SqlResult<SqlType> {
        if !self.modifiers.is_empty() {
            ty = with_dimensions(ty, &self.modifiers).map_err(|e| e.at_if(self.name.position))?;
        }
        Ok(if self.is_array { ty.array_of().unwrap_or(ty) } else { ty })
    }

    /// Returns the undefined type error (42704), or 0A000 for an unsupported PostgreSQL type.
    pub fn undefined(&self) -> SqlError {
        let name = match &self.name.schema {
            Some(schema) => format!("{schema}.{}", self.name.name),
            None => self.name.name.clone(),
        };
        let absent = unsupported::type_named(name.strip_prefix("pg_catalog.").unwrap_or(&name));
        absent.unwrap_or_else(|| undefined(&name)).at_if(self.name.position)
    }
}

/// Applies the modifier of a vector type.
fn with_dimensions(ty: SqlType, modifiers: &[String]) -> SqlResult<SqlType> {
    let name = ty.name();
    let Some(id) = TypeId::of(ty).filter(|id| id.def().modifier.is_some()) else {
        let text = format!("type modifier is not allowed for type \"{name}\"");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    };
    let max = vector::dimensions_max(id);
    let text = match modifiers.join(",").parse::<usize>() {
        Ok(0) => format!("dimensions for type {name} must be at least 1"),
        Ok(count) if count <= max => return Ok(ty.with_typmod(count as i32)),
        Ok(_) => format!("dimensions for type {name} cannot exceed {max}"),
        Err(_) => "invalid type modifier".to_owned(),
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
}

/// Returns the unqualified name of a type or array element type that is not a grammar keyword.
pub(crate) fn last_name(ty: &DataType) -> Option<String> {
    match ty {
        DataType::Array(ArrayElemTypeDef::SquareBracket(inner, _)) => last_name(inner),
        DataType::Custom(name, _) => name::parts(name).ok()?.pop(),
        _ => None,
    }
}

/// Returns the unqualified name of a type and its modifiers, unless PostgreSQL's grammar has keywords
/// for it. sqlparser has keywords for more types.
pub(crate) fn bare_name(ty: &DataType) -> Option<(String, Box<[String]>)> {
    use DataType as T;
    let with = |name: &str, size: &Option<u64>| {
        Some((name.to_owned(), size.iter().map(u64::to_string).collect()))
    };
    match ty {
        T::Custom(name, modifiers) if name.0.len() == 1 => Some((last_name(ty)?, texts(modifiers))),
        T::Timestamp(digits, TimezoneInfo::Tz) => with("timestamptz", digits),
        T::Time(digits, TimezoneInfo::Tz) => with("timetz", digits),
        T::VarBit(length) => with("varbit", length),
        T::Bool | T::Int2(_) | T::Int4(_) | T::Int8(_) | T::Float4 | T::Float8 => {
            with(&ty_text(ty), &None)
        }
        T::Bytea | T::Date | T::JSON | T::JSONB | T::Regclass | T::Text => {
            with(&ty_text(ty), &None)
        }
        T::Trigger | T::TsQuery | T::TsVector | T::Uuid => with(&ty_text(ty), &None),
        _ => None,
    }
}

/// Resolves a built-in type. Also returns the name if that may mean a user-defined type.
pub(crate) fn resolve_or_name(
    ty: &DataType,
    source_map: &SourceMap,
) -> SqlResult<(SqlType, Option<NamedType>)> {
    resolve_at(ty, position_of(ty, source_map))
}

/// Strips the brackets of an array type, and returns whether it had any.
fn element_of(ty: &DataType) -> (&DataType, bool) {
    let mut element = ty;
    let mut is_array = false;
    while let DataType::Array(
        ArrayElemTypeDef::SquareBracket(inner, _) | ArrayElemTypeDef::Qualified(inner, _),
    ) = element
    {
        element = inner;
        is_array = true;
    }
    (element, is_array)
}

/// Returns the position of a type's name. sqlparser records none for a keyword.
fn position_of(ty: &DataType, source_map: &SourceMap) -> Option<u32> {
    let (DataType::Custom(name, _), _) = element_of(ty) else { return None };
    source_map.of_name(name)
}

fn resolve_at(ty: &DataType, position: Option<u32>) -> SqlResult<(SqlType, Option<NamedType>)> {
    let resolved = resolve(ty);
    let (element, is_array) = element_of(ty);
    let basic = |ty: SqlType| {
        let bare = bare_name(element).filter(|(name, _)| SqlType::from_typname(name).is_some());
        let named = bare.map(|(name, modifiers)| {
            let name = Name { database: None, schema: None, name, position };
            NamedType { name, is_array, modifiers, basic: Some(ty) }
        });
        (ty, named)
    };
    let DataType::Custom(name, modifiers) = element else { return resolved.map(basic) };
    let is_member = || SqlType::from_any_name(&last_name(element)?)?.extension();
    let needs_catalog = match &resolved {
        // Bound SQL must show that it uses this type.
        Ok(ty) if matches!(ty.element().unwrap_or(*ty), SqlType::Xml | SqlType::Cid) => true,
        // A user's type that comes first on the search path hides these.
        Ok(ty) if ty.element().unwrap_or(*ty).is_geometric() => true,
        Ok(ty) => {
            name.0.len() == 1
                && matches!(
                    ty.element().unwrap_or(*ty),
                    SqlType::Tid | SqlType::Refcursor | SqlType::CString | SqlType::EventTrigger
                )
        }
        Err(error) => {
            error.state == SqlState::UNDEFINED_OBJECT
                && (modifiers.is_empty() || is_member().is_some())
        }
    };
    if !needs_catalog {
        return resolved.map(basic);
    }
    let name = name::into_object(name.clone(), position)?;
    let modifiers = texts(modifiers);
    Ok((SqlType::Unknown, Some(NamedType { name, is_array, modifiers, basic: None })))
}

fn texts(modifiers: &[ast::TypeModifier]) -> Box<[String]> {
    let text = |modifier: &ast::TypeModifier| match modifier {
        ast::TypeModifier::Identifier(name) => name.to_string(),
        ast::TypeModifier::Number(text, _) | ast::TypeModifier::String(text) => text.clone(),
    };
    modifiers.iter().map(text).collect()
}

fn ty_text(ty: &DataType) -> String {
    ty.to_string().to_ascii_lowercase()
}

fn undefined(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

/// Clamps fractional second precision to six. PostgreSQL does the same, with a warning.
fn digits(precision: Option<u64>) -> Option<u8> {
    precision.map(|digits| digits.min(MAX_TIME_DIGITS.into()) as u8)
}

/// Builds an interval type from its field restriction and precision.
fn interval(fields: Option<&IntervalFields>, precision: Option<u64>) -> SqlType {
    use sql_values::types::IntervalFields as Own;
    let fields = match fields {
        None => Own::ALL,
        Some(IntervalFields::Year) => Own::YEAR,
        Some(IntervalFields::Month) => Own::MONTH,
        Some(IntervalFields::Day) => Own::DAY,
        Some(IntervalFields::Hour) => Own::HOUR,
        Some(IntervalFields::Minute) => Own::MINUTE,
        Some(IntervalFields::Second) => Own::SECOND,
        Some(IntervalFields::YearToMonth) => Own::YEAR | Own::MONTH,
        Some(IntervalFields::DayToHour) => Own::DAY | Own::HOUR,
        Some(IntervalFields::DayToMinute) => Own::DAY | Own::HOUR | Own::MINUTE,
        Some(IntervalFields::DayToSecond) => Own::DAY | Own::HOUR | Own::MINUTE | Own::SECOND,
        Some(IntervalFields::HourToMinute) => Own::HOUR | Own::MINUTE,
        Some(IntervalFields::HourToSecond) => Own::HOUR | Own::MINUTE | Own::SECOND,
        Some(IntervalFields::MinuteToSecond) => Own::MINUTE | Own::SECOND,
    };
    SqlType::Interval(IntervalModifier::new(fields, digits(precision)))
}

/// Returns the type for an interval's fields and precision, or `None` if they are invalid.
pub(crate) fn of_interval(interval: &ast::Interval) -> Option<SqlType> {
    use ast::{DateTimeField as D, IntervalFields as I};
    let fields = match (&interval.leading_field, &interval.last_field) {
        (None, None) => None,
        (Some(D::Year), None) => Some(I::Year),
        (Some(D::Month), None) => Some(I::Month),
        (Some(D::Day), None) => Some(I::Day),
        (Some(D::Hour), None) => Some(I::Hour),
        (Some(D::Minute), None) => Some(I::Minute),
        (Some(D::Second), None) => Some(I::Second),
        (Some(D::Year), Some(D::Month)) => Some(I::YearToMonth),
        (Some(D::Day), Some(D::Hour)) => Some(I::DayToHour),
        (Some(D::Day), Some(D::Minute)) => Some(I::DayToMinute),
        (Some(D::Day), Some(D::Second)) => Some(I::DayToSecond),
        (Some(D::Hour), Some(D::Minute)) => Some(I::HourToMinute),
        (Some(D::Hour), Some(D::Second)) => Some(I::HourToSecond),
        (Some(D::Minute), Some(D::Second)) => Some(I::MinuteToSecond),
        _ => return None,
    };
    // sqlparser stores the digits of `SECOND(2)` as a leading precision, which PostgreSQL allows on
    // no other field.
    let digits = match (&fields, interval.leading_precision) {
        (Some(I::Second) | None, Some(digits)) => Some(digits),
        (_, None) => interval.fractional_seconds_precision,
        (_, Some(_)) => return None,
    };
    Some(self::interval(fields.as_ref(), digits))
}

fn float(info: &ExactNumberInfo) -> SqlResult<SqlType> {
    match info {
        ExactNumberInfo::None => Ok(SqlType::Float8),
        ExactNumberInfo::Precision(1..=24) => Ok(SqlType::Float4),
        ExactNumberInfo::Precision(25..=53) => Ok(SqlType::Float8),
        ExactNumberInfo::Precision(0) => Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "precision for type float must be at least 1 bit",
        )),
        _ => Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "precision for type float must be less than 54 bits",
        )),
    }
}

fn numeric(info: &ExactNumberInfo) -> SqlResult<Option<(u16, i16)>> {
    let (precision, scale) = match info {
        ExactNumberInfo::None => return Ok(None),
        ExactNumberInfo::Precision(precision) => (*precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (*precision, *scale),
    };
    if !(1..=1000).contains(&precision) {
        return Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("NUMERIC precision {precision} must be between 1 and 1000"),
        ));
    }
    if !(-1000..=1000).contains(&scale) {
        return Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("NUMERIC scale {scale} must be between -1000 and 1000"),
        ));
    }
    Ok(Some((precision as u16, scale as i16)))
}

fn length(length: &Option<CharacterLength>, ty: &str) -> SqlResult<Option<u32>> {
    let length = match length {
        None => return Ok(None),
        Some(CharacterLength::IntegerLength { length, .. }) => *length,
        Some(CharacterLength::Max) => return Err(undefined("max")),
    };
    checked_length(length, ty).map(Some)
}

fn checked_length(length: u64, ty: &str) -> SqlResult<u32> {
    let what = match length {
        0 => format!("length for type {ty} must be at least 1"),
        1..=10_485_760 => return Ok(length as u32),
        _ => format!("length for type {ty} cannot exceed 10485760"),
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, what))
}

/// Validates the length of a bit string type.
fn bits(length: Option<u64>, ty: &str) -> SqlResult<Option<u32>> {
    let what = match length {
        None => return Ok(None),
        Some(0) => format!("length for type {ty} must be at least 1"),
        Some(length) if length <= MAX_BITS.into() => return Ok(Some(length as u32)),
        Some(_) => format!("length for type {ty} cannot exceed {MAX_BITS}"),
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, what))
}

/// Returns the integer type of a serial pseudo-type, which is valid only in column definitions.
pub(crate) fn serial(ty: &DataType) -> SqlResult<Option<SqlType>> {
    let (ty, is_array) = match ty {
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(inner, _)
            | ArrayElemTypeDef::AngleBracket(inner)
            | ArrayElemTypeDef::Parenthesis(inner),
        ) => (&**inner, true),
        ty => (ty, false),
    };
    let DataType::Custom(name, _) = ty else { return Ok(None) };
    let ty = match name::parts(name)?.as_slice() {
        [name] => match name.as_str() {
            "smallserial" | "serial2" => SqlType::Int2,
            "serial" | "serial4" => SqlType::Int4,
            "bigserial" | "serial8" => SqlType::Int8,
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    match is_array {
        true => {
            let text = "array of serial is not implemented";
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
        }
        false => Ok(Some(ty)),
    }
}

/// Resolves type names that sqlparser does not recognize.
fn custom(name: &ast::ObjectName, modifiers: &[String]) -> SqlResult<SqlType> {
    let parts = name::parts(name)?;
    let Some(last) = parts.last() else { return Err(undefined("")) };
    // The `information_schema` domains resolve to their base types.
    if parts.len() == 2 && parts[0] == "information_schema" {
        match last.as_str() {
            "sql_identifier" => return Ok(SqlType::Name),
            "character_data" => return Ok(SqlType::Varchar(None)),
            "yes_or_no" => return Ok(SqlType::Varchar(Some(3))),
            "cardinal_number" => return Ok(SqlType::Int4),
            "time_stamp" => return Ok(SqlType::TimestampTz(Some(2))),
            _ => {}
        }
    }
    if parts.len() > 1 && parts.first().map(String::as_str) != Some("pg_catalog") {
        return Err(undefined(&parts.join(".")));
    }
    let quoted = matches!(name.0.last(),
        Some(ast::ObjectNamePart::Identifier(ident)) if ident.quote_style.is_some());
    let number =
        |index: usize| modifiers.get(index).and_then(|text| text.trim().parse::<i64>().ok());
    let text_length = |ty: &str| match number(0) {
        None => Ok(None),
        Some(length) => checked_length(length.max(0) as u64, ty).map(Some),
    };
    if let Some(element) = last.strip_prefix('_')
        && let Some(array) = SqlType::from_name(element).and_then(SqlType::array)
    {
        return Ok(array);
    }
    Ok(match last.as_str() {
        "char" if quoted || parts.len() > 1 => SqlType::InternalChar,
        "bpchar" => SqlType::Char(text_length("char")?),
        "varbit" => SqlType::Varbit(bits(number(0).map(|length| length.max(0) as u64), "varbit")?),
        "timetz" => SqlType::TimeTz(digits(number(0).map(|digits| digits.max(0) as u64))),
        "varchar" => SqlType::Varchar(text_length("varchar")?),
        "numeric" | "decimal" => SqlType::Numeric(match (number(0), number(1)) {
            (None, _) => None,
            (Some(p), scale) => {
                numeric(&ExactNumberInfo::PrecisionAndScale(p.max(0) as u64, scale.unwrap_or(0)))?
            }
        }),
        other => SqlType::from_name(other).ok_or_else(|| undefined(&parts.join(".")))?,
    })
}
