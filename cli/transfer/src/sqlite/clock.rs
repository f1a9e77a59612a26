//! Translates the defaults that read the clock.

use super::types::Type;

/// The formats of SQLite's functions, with the pattern for `to_char`.
const DATE: &str = "YYYY-MM-DD";
const TIME: &str = "HH24:MI:SS";
const DATE_TIME: &str = "YYYY-MM-DD HH24:MI:SS";

/// The current time, as a default writes it.
struct Now {
    /// The pattern for `to_char`, or `None` for the seconds since 1970.
    pattern: Option<String>,
    /// The modifier `localtime` was given. Otherwise the time is in UTC.
    is_local: bool,
    /// An expression of type `timestamptz`.
    instant: String,
}

/// Returns the default for a column of this type, if `sql` is a usual way to write the current time.
pub(super) fn default(sql: &str, target: Type) -> Option<String> {
    let call = normalized(sql);
    let call =
        call.strip_prefix("cast(").and_then(|it| it.strip_suffix("asinteger)")).unwrap_or(&call);
    let (call, factor) = call.strip_suffix("*1000").map_or((call, ""), |it| (it, " * 1000"));
    let Now { pattern, is_local, instant } = parse(call)?;
    let clock = match is_local {
        true => format!("{instant}::timestamp"),
        false => format!("({instant} AT TIME ZONE 'UTC')"),
    };
    let (has_date, has_time) = match &pattern {
        Some(_) if !factor.is_empty() => return None,
        Some(pattern) => (pattern.starts_with(DATE), pattern.contains(TIME)),
        None if target.is_number() => {
            return Some(format!("floor(extract(epoch FROM {clock}){factor})"));
        }
        None => (true, true),
    };
    match (target, has_date, has_time) {
        (Type::Text, ..) => Some(format!("to_char({clock}, '{}')", pattern?)),
        (Type::Timestamp, true, true) => Some(clock),
        (Type::TimestampTz, true, true) => Some(instant),
        (Type::Date, true, _) => Some(format!("{clock}::date")),
        (Type::Timestamp, true, false) if pattern.as_deref() == Some(DATE) => {
            Some(format!("{clock}::date"))
        }
        _ => None,
    }
}

/// Removes spaces and capitals, which count only in a format.
fn normalized(sql: &str) -> String {
    let normal = |part: &str| match part.starts_with('%') {
        true => part.to_owned(),
        false => part.replace(char::is_whitespace, "").to_lowercase(),
    };
    sql.split('\'').map(normal).collect::<Vec<_>>().join("'")
}

fn parse(call: &str) -> Option<Now> {
    let (name, list) = match call {
        "current_timestamp" => ("datetime", ""),
        "current_date" => ("date", ""),
        "current_time" => ("time", ""),
        _ => call.strip_suffix(')')?.split_once('(')?,
    };
    let unquoted = |text| str::strip_prefix(text, '\'')?.strip_suffix('\'');
    let arguments: Vec<&str> = list.split_terminator(',').map(unquoted).collect::<Option<_>>()?;
    let (pattern, arguments) = match (name, &arguments[..]) {
        ("datetime", rest) => (Some(DATE_TIME.to_owned()), rest),
        ("date", rest) => (Some(DATE.to_owned()), rest),
        ("time", rest) => (Some(TIME.to_owned()), rest),
        ("unixepoch", rest) | ("strftime", ["%s", rest @ ..]) => (None, rest),
        ("strftime", [format, rest @ ..]) => (Some(pattern_of(format)?), rest),
        _ => return None,
    };
    let mut now = Now { pattern, is_local: false, instant: "now()".to_owned() };
    for (at, argument) in arguments.iter().enumerate() {
        match *argument {
            "now" if at == 0 => {}
            "subsec" | "subsecond" => {
                now.pattern.iter_mut().filter(|it| it.ends_with(TIME)).for_each(|it| *it += ".MS");
            }
            _ if at == 0 => return None,
            "localtime" => now.is_local = true,
            shift => now.instant = format!("({} + interval '{}')", now.instant, interval(shift)?),
        }
    }
    Some(now)
}

/// Translates a modifier such as `+7days`. Months and years overflow otherwise in SQLite.
fn interval(shift: &str) -> Option<String> {
    let (count, unit) = shift.split_at(shift.find(|c: char| c.is_ascii_alphabetic())?);
    let seconds = match unit.strip_suffix('s').unwrap_or(unit) {
        "second" => 1,
        "minute" => 60,
        "hour" => 3_600,
        "day" => 86_400,
        _ => return None,
    };
    Some(format!("{} seconds", i64::from(count.parse::<i32>().ok()?) * seconds))
}

/// Translates a format of `strftime`. The result has no character that could end a string.
fn pattern_of(format: &str) -> Option<String> {
    let mut pattern = String::new();
    let mut characters = format.chars();
    while let Some(character) = characters.next() {
        match character {
            '%' => pattern.push_str(match characters.next()? {
                'Y' => "YYYY",
                'm' => "MM",
                'd' => "DD",
                'H' => "HH24",
                'M' => "MI",
                'S' => "SS",
                'f' => "SS.MS",
                'F' => DATE,
                'T' => TIME,
                _ => return None,
            }),
            'T' => pattern.push_str("\"T\""),
            'Z' => pattern.push_str("\"Z\""),
            '-' | ':' | '.' | '/' | ' ' => pattern.push(character),
            _ => return None,
        }
    }
    Some(pattern)
}
