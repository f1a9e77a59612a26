//! The output plugins and their options.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, MAX_NAME, SqlType, TextFormat, cut_bytes};

/// An output plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plugin {
    /// `pgoutput`: the binary protocol of PostgreSQL's subscriptions, for published tables.
    PgOutput,
    /// `test_decoding`: lines of text, for all tables.
    TestDecoding,
}

impl Plugin {
    /// Returns the plugin with this name, or fails with 58P01 as PostgreSQL does.
    pub fn named(name: &str) -> SqlResult<Plugin> {
        let found =
            [Plugin::PgOutput, Plugin::TestDecoding].into_iter().find(|it| it.name() == name);
        found.ok_or_else(|| {
            SqlError::new(
                SqlState::new("58P01"),
                format!("output plugin \"{name}\" does not exist"),
            )
            .hint("The output plugins are pgoutput and test_decoding.")
        })
    }

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Plugin::PgOutput => "pgoutput",
            Plugin::TestDecoding => "test_decoding",
        }
    }
}

/// A plugin with its validated options.
#[derive(Clone, Debug)]
pub struct Options(pub(crate) Format);

#[derive(Clone, Debug)]
pub(crate) enum Format {
    PgOutput(PgOutput),
    TestDecoding(TestDecoding),
}

#[derive(Clone, Debug)]
pub(crate) struct PgOutput {
    pub(crate) publications: Vec<String>,
    /// Values are in their types' binary format.
    pub(crate) binary: bool,
    /// Logical messages are sent.
    pub(crate) messages: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct TestDecoding {
    pub(crate) shows_xids: bool,
    pub(crate) shows_time: bool,
    pub(crate) skips_empty: bool,
    forces_binary: bool,
}

impl Options {
    /// Validates the names and values of a plugin's options.
    pub fn parse(plugin: Plugin, options: &[(String, Option<String>)]) -> SqlResult<Options> {
        Ok(Options(match plugin {
            Plugin::PgOutput => Format::PgOutput(PgOutput::parse(options)?),
            Plugin::TestDecoding => Format::TestDecoding(TestDecoding::parse(options)?),
        }))
    }

    /// Returns the names of the publications, in order and each once.
    pub fn publications(&self) -> &[String] {
        match &self.0 {
            Format::PgOutput(options) => &options.publications,
            Format::TestDecoding(_) => &[],
        }
    }

    /// Returns whether the messages are not text.
    pub fn is_binary(&self) -> bool {
        match &self.0 {
            Format::PgOutput(_) => true,
            Format::TestDecoding(options) => options.forces_binary,
        }
    }
}

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

/// Reads a Boolean option. One without a value is true.
fn switch(name: &str, value: Option<&str>) -> SqlResult<bool> {
    let Some(value) = value else { return Ok(true) };
    match Datum::parse_text(SqlType::Bool, value, &TextFormat::UTC) {
        Ok(Datum::Bool(is_on)) => Ok(is_on),
        _ => Err(invalid(format!("could not parse value \"{value}\" for parameter \"{name}\""))),
    }
}

impl PgOutput {
    fn parse(options: &[(String, Option<String>)]) -> SqlResult<PgOutput> {
        let mut parsed = PgOutput { publications: Vec::new(), binary: false, messages: false };
        let mut version = 0;
        let mut streaming = false;
        let mut is_parallel = false;
        let mut two_phase = false;
        for (at, (name, value)) in options.iter().enumerate() {
            if options[..at].iter().any(|(earlier, _)| earlier == name) {
                let text = "conflicting or redundant options";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
            let (value, text) = (value.as_deref(), value.as_deref().unwrap_or_default());
            match name.as_str() {
                "proto_version" => {
                    version = text.parse::<u32>().map_err(|_| invalid("invalid proto_version"))?;
                }
                "publication_names" => parsed.publications = identifiers(text)?,
                "binary" => parsed.binary = switch(name, value)?,
                "messages" => parsed.messages = switch(name, value)?,
                // A server decides when to stream. There are no prepared transactions or origins, so
                // these options change nothing.
                "streaming" if text.eq_ignore_ascii_case("parallel") => is_parallel = true,
                "streaming" => streaming = switch(name, value)?,
                "two_phase" => two_phase = switch(name, value)?,
                "origin" if ["any", "none"].iter().any(|it| it.eq_ignore_ascii_case(text)) => {}
                "origin" => return Err(invalid(format!("unrecognized origin value: \"{text}\""))),
                _ => return Err(invalid(format!("unrecognized pgoutput option: {name}"))),
            }
        }
        let unsupported = |text: String| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        if !(1..=4).contains(&version) {
            let limit = if version == 0 { "1 or higher" } else { "4 or lower" };
            return unsupported(format!(
                "client sent proto_version={version} but we only support protocol {limit}"
            ));
        }
        if parsed.publications.is_empty() {
            return Err(invalid("publication_names parameter missing"));
        }
        parsed.publications.sort_unstable();
        parsed.publications.dedup();
        for (is_on, feature, least) in [
            (streaming, "streaming", 2),
            (two_phase, "two-phase commit", 3),
            (is_parallel, "parallel streaming", 4),
        ] {
            if is_on && version < least {
                return unsupported(format!(
                    "requested proto_version={version} does not support {feature}, need {least} or higher"
                ));
            }
        }
        Ok(parsed)
    }
}

impl TestDecoding {
    fn parse(options: &[(String, Option<String>)]) -> SqlResult<TestDecoding> {
        let mut parsed = TestDecoding {
            shows_xids: true,
            shows_time: false,
            skips_empty: false,
            forces_binary: false,
        };
        for (name, value) in options {
            let is_on = || switch(name, value.as_deref());
            // PostgreSQL ignores some options unless they have a value.
            let is_set = || Ok::<_, SqlError>(value.is_some() && is_on()?);
            match name.as_str() {
                "include-xids" => parsed.shows_xids = is_on()?,
                "include-timestamp" => parsed.shows_time = is_on()?,
                "skip-empty-xacts" => parsed.skips_empty = is_on()?,
                "force-binary" => parsed.forces_binary = is_set()?,
                "include-rewrites" if is_set()? => {
                    return Err(SqlError::unsupported("the option include-rewrites"));
                }
                "include-rewrites" | "only-local" | "stream-changes" => drop(is_on()?),
                _ => {
                    let value = value.as_deref().unwrap_or("(null)");
                    return Err(invalid(format!("option \"{name}\" = \"{value}\" is unknown")));
                }
            }
        }
        Ok(parsed)
    }
}

/// Splits a list of SQL identifiers at its commas.
fn identifiers(list: &str) -> SqlResult<Vec<String>> {
    let mut is_quoted = false;
    let parts = list.split(|sign: char| {
        is_quoted ^= sign == '"';
        sign == ',' && !is_quoted
    });
    let name = |part: &str| {
        let name = match part.strip_prefix('"') {
            Some(rest) => {
                let inner = rest.strip_suffix('"')?;
                (!inner.replace("\"\"", "").contains('"')).then(|| inner.replace("\"\"", "\""))?
            }
            None if part.contains(|sign: char| sign == '"' || sign.is_whitespace()) => return None,
            None => part.to_ascii_lowercase(),
        };
        (!name.is_empty()).then(|| cut_bytes(&name, MAX_NAME).to_owned())
    };
    if list.trim().is_empty() {
        return Ok(Vec::new());
    }
    let names = parts.map(str::trim).map(name).collect::<Option<_>>();
    names.ok_or_else(|| SqlError::new(SqlState::INVALID_NAME, "invalid publication_names syntax"))
}
