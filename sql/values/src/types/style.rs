//! Session settings that control text input and output.

/// The output format for dates and timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DateStyle {
    /// `1997-12-17 07:37:16+01`
    #[default]
    Iso,
    /// `Wed Dec 17 07:37:16 1997 CET`
    Postgres,
    /// `12/17/1997 07:37:16 CET`
    Sql,
    /// `17.12.1997 07:37:16 CET`
    German,
}

/// The field order for ambiguous dates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DateOrder {
    /// Month, day, year.
    #[default]
    Mdy,
    /// Day, month, year.
    Dmy,
    /// Year, month, day.
    Ymd,
}

/// The output format for intervals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IntervalStyle {
    /// `1 year 2 mons -3 days 04:05:06`
    #[default]
    Postgres,
    /// `@ 1 year 2 mons -3 days 4 hours 5 mins 6 secs`
    Verbose,
    /// `+1-2 -3 +4:05:06`
    Sql,
    /// `P1Y2M-3DT4H5M6S`
    Iso,
}

/// A session's text format settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextStyle {
    /// `DateStyle`, its first part.
    pub dates: DateStyle,
    /// `DateStyle`, its second part.
    pub order: DateOrder,
    /// `IntervalStyle`.
    pub intervals: IntervalStyle,
    /// `bytea_output` is `escape`.
    pub escape_bytea: bool,
    /// `extra_float_digits`. A positive value selects the shortest round-trip output.
    pub float_digits: i8,
    /// `xmloption` is `document`.
    pub xml_documents: bool,
}

impl TextStyle {
    /// The default settings.
    pub const DEFAULT: TextStyle = TextStyle {
        dates: DateStyle::Iso,
        order: DateOrder::Mdy,
        intervals: IntervalStyle::Postgres,
        escape_bytea: false,
        float_digits: 1,
        xml_documents: false,
    };

    /// Returns a number from which [`TextStyle::of_code`] restores the style on another node.
    pub fn code(self) -> u64 {
        let TextStyle { dates, order, intervals, escape_bytea, float_digits, xml_documents } = self;
        let escapes = escape_bytea.into();
        let is_document = xml_documents.into();
        let digits = float_digits.cast_unsigned();
        u64::from_le_bytes([
            dates as u8,
            order as u8,
            intervals as u8,
            escapes,
            digits,
            is_document,
            0,
            0,
        ])
    }

    /// The inverse of [`TextStyle::code`].
    pub fn of_code(code: u64) -> TextStyle {
        use IntervalStyle::{Iso, Postgres, Sql, Verbose};
        const DATES: [DateStyle; 4] =
            [DateStyle::Iso, DateStyle::Postgres, DateStyle::Sql, DateStyle::German];
        let [dates, order, intervals, escapes, digits, is_document, ..] = code.to_le_bytes();
        TextStyle {
            dates: DATES[usize::from(dates % 4)],
            order: [DateOrder::Mdy, DateOrder::Dmy, DateOrder::Ymd][usize::from(order % 3)],
            intervals: [Postgres, Verbose, Sql, Iso][usize::from(intervals % 4)],
            escape_bytea: escapes != 0,
            float_digits: digits.cast_signed(),
            xml_documents: is_document != 0,
        }
    }

    /// Applies a setting, given in the form that SHOW prints. Ignores unrelated settings.
    pub fn set(&mut self, setting: &str, value: &str) {
        match setting.to_ascii_lowercase().as_str() {
            "datestyle" => {
                let (dates, order) = value.split_once(", ").unwrap_or((value, ""));
                self.dates = match dates {
                    "Postgres" => DateStyle::Postgres,
                    "SQL" => DateStyle::Sql,
                    "German" => DateStyle::German,
                    _ => DateStyle::Iso,
                };
                self.order = match order {
                    "DMY" => DateOrder::Dmy,
                    "YMD" => DateOrder::Ymd,
                    _ => DateOrder::Mdy,
                };
            }
            "intervalstyle" => {
                self.intervals = match value {
                    "postgres_verbose" => IntervalStyle::Verbose,
                    "sql_standard" => IntervalStyle::Sql,
                    "iso_8601" => IntervalStyle::Iso,
                    _ => IntervalStyle::Postgres,
                };
            }
            "xmloption" => self.xml_documents = value == "document",
            "bytea_output" => self.escape_bytea = value == "escape",
            "extra_float_digits" => self.float_digits = value.parse().unwrap_or(1),
            _ => {}
        }
    }
}

impl Default for TextStyle {
    fn default() -> Self {
        TextStyle::DEFAULT
    }
}
