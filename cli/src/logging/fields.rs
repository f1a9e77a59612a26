//! The fields of events and spans as JSON values.

use std::fmt::Debug;

use chrono::{SecondsFormat, Utc};
use serde_json::{Map, Value};
use tracing::Level;
use tracing::field::{Field, Visit};

/// Values by field name. An event's text is the field `message`.
#[derive(Default)]
pub(super) struct Fields(pub Map<String, Value>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name().to_owned(), format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

/// Formats a log entry, with the current time and a line feed.
pub(super) fn json_line(level: Level, target: &str, Fields(mut fields): Fields) -> String {
    let time = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true);
    let message = fields.remove("message").unwrap_or_default();
    let target = Value::from(target);
    let fields = Value::from(fields);
    format!(
        "{{\"timestamp\":\"{time}\",\"level\":\"{level}\",\"target\":{target},\
         \"message\":{message},\"fields\":{fields}}}\n"
    )
}
