//! COPY TO STDOUT: a query's rows as lines, or in binary form.

use bytes::BytesMut;
use sql_exec::sink::ResultSink;
use sql_parse::{Copy, CopyHeader, CopySource};
use sql_plan::OutputColumn;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::tid::aliases::RowAliases;
use sql_values::types::{Datum, SqlType, TextFormat};

use super::copy_in::{self, quote_names};
use super::copy_lines::Dialect;
use super::portal::returns_rows;
use super::{Session, copy_binary};

impl Session {
    /// Returns the aliases under which the client receives long `ctid` values in binary.
    pub fn row_aliases(&self) -> RowAliases {
        let open = || self.engine.row_aliases.open(self.client.login.role());
        self.resources.row_aliases.get_or_init(open).clone()
    }

    /// Runs COPY TO STDOUT.
    pub(super) async fn copy_out(
        &mut self,
        copy: &Copy,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<String> {
        let dialect = Dialect::new(&copy.options, false, self.encoding())?;
        let format = self.text_format();
        let aliases = self.row_aliases();
        let mut cx = self.statement_context()?;
        let plan = match &copy.source {
            CopySource::Query { query, text } => {
                let plan = cx.plan(query, text, &[]).await?;
                if !returns_rows(query, &plan.columns) {
                    let text = "COPY query must have a RETURNING clause";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
                }
                plan
            }
            CopySource::Table { name, columns } => {
                let (target, names, _) = copy_in::copy_target(&mut cx, name, columns).await?;
                if cx.find_table(name).await?.is_some_and(|table| table.is_partitioned()) {
                    let text = format!("cannot copy from partitioned table \"{}\"", name.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
                        .hint("Try the COPY (SELECT ...) TO variant."));
                }
                // Exclude descendants' rows.
                let text = format!("select {} from only {target}", quote_names(&names));
                copy_in::copy_plan(&mut cx, &text, &[]).await?
            }
        };
        if !plan.parameters.is_empty() {
            let text = "there is no parameter $1";
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        let names: Vec<_> = plan.columns.iter().map(|column| column.name.clone()).collect();
        let table = match &copy.source {
            CopySource::Table { name, .. } => Some(name),
            CopySource::Query { .. } => None,
        };
        let about = copy.options.force_quote.as_ref();
        let quoted = copy_in::copy_columns(&mut cx, table, &names, "FORCE_QUOTE", about).await?;
        cx.check_needs(&plan).await?;
        sink.copy_out(plan.columns.len(), dialect.binary)?;
        let types: Vec<_> = plan.columns.iter().map(|column| column.ty).collect();
        let header = dialect.binary.then(copy_binary::header);
        let line = String::new();
        let mut lines = Lines {
            sink,
            dialect,
            format,
            types: vec![SqlType::Text; names.len()],
            quoted: Vec::new(),
            aliases,
            addresses: plan.columns.iter().map(OutputColumn::is_row_address).collect(),
            rows: 0,
            header,
            line,
            row_limit: cx.session.engine.memory.row_limit(),
        };
        if lines.dialect.header != CopyHeader::None {
            lines.line(&names.into_iter().map(Datum::text).collect::<Vec<_>>())?;
        }
        lines.types = types;
        lines.quoted = quoted;
        cx.run(&plan, &[], &mut lines).await?;
        let rows = lines.rows;
        let binary = lines.dialect.binary;
        if binary {
            lines.binary(copy_binary::end())?;
        }
        sink.copy_out_done()?;
        Ok(format!("COPY {rows}"))
    }
}

/// Writes rows as lines to the sink behind it.
struct Lines<'a> {
    sink: &'a mut dyn ResultSink,
    dialect: Dialect,
    format: TextFormat,
    types: Vec<SqlType>,
    /// FORCE_QUOTE flags per column.
    quoted: Vec<bool>,
    aliases: RowAliases,
    /// For each column, whether its binary form is an alias.
    addresses: Vec<bool>,
    rows: u64,
    /// The header of the binary format, until it has been sent.
    header: Option<BytesMut>,
    /// The buffer that all lines share.
    line: String,
    row_limit: usize,
}

impl Lines<'_> {
    /// Sends a binary row or the trailer. Drivers expect the header in the first such message.
    fn binary(&mut self, data: BytesMut) -> SqlResult<()> {
        let mut message = self.header.take().unwrap_or_default();
        message.unsplit(data);
        self.sink.copy_data(&message)
    }

    /// Formats the values in place, and rewrites only those that need escapes or quotes.
    fn line(&mut self, row: &[Datum]) -> SqlResult<()> {
        let Lines { line, dialect, .. } = self;
        let special = if dialect.csv { dialect.quote as u8 } else { b'\\' };
        let delimiter = dialect.delimiter as u8;
        line.clear();
        for (at, (value, ty)) in row.iter().zip(&self.types).enumerate() {
            if at > 0 {
                line.push(dialect.delimiter);
            }
            if value.is_null() {
                line.push_str(&dialect.null);
                continue;
            }
            let start = line.len();
            sql_exec::sink::check_row_size(start, value, self.format.style, self.row_limit)?;
            value.write_text(*ty, &self.format, line);
            let text = &line[start..];
            // Without an early exit, the compiler vectorizes this loop.
            let has_special = text.bytes().fold(false, |found, byte| {
                found | (byte < b' ') | (byte == delimiter) | (byte == special)
            });
            if dialect.csv {
                let is_end_marker = self.types.len() == 1 && text == "\\.";
                let always = is_end_marker || self.quoted.get(at).copied().unwrap_or_default();
                if has_special || always || text == dialect.null {
                    let text = line.split_off(start);
                    write_csv(line, &text, always, dialect);
                }
            } else if has_special {
                let text = line.split_off(start);
                write_text(line, &text, dialect);
            }
        }
        line.push('\n');
        self.sink.copy_data(&dialect.encoding.encode(line)?)
    }
}

fn write_text(line: &mut String, text: &str, dialect: &Dialect) {
    for c in text.chars() {
        let escaped = match c {
            '\u{8}' => 'b',
            '\u{c}' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\u{b}' => 'v',
            c if c == '\\' || c == dialect.delimiter => c,
            c => {
                line.push(c);
                continue;
            }
        };
        line.push('\\');
        line.push(escaped);
    }
}

fn write_csv(line: &mut String, text: &str, always: bool, dialect: &Dialect) {
    let special = |c: char| c == dialect.delimiter || c == dialect.quote || c == '\n' || c == '\r';
    if !always && text != dialect.null && !text.contains(special) {
        line.push_str(text);
        return;
    }
    line.push(dialect.quote);
    for c in text.chars() {
        if c == dialect.quote || c == dialect.escape {
            line.push(dialect.escape);
        }
        line.push(c);
    }
    line.push(dialect.quote);
}

impl ResultSink for Lines<'_> {
    fn wrapped(&mut self) -> Option<&mut dyn ResultSink> {
        Some(&mut *self.sink)
    }
    fn columns(&mut self, _: &[OutputColumn]) -> SqlResult<()> {
        Ok(())
    }
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        self.rows += 1;
        if self.dialect.binary {
            // The binary form of `jsonb` is its text, which can be far larger than the value.
            for value in row.iter().filter(|value| !matches!(value, Datum::Bytea(_))) {
                sql_exec::sink::check_row_size(0, value, self.format.style, self.row_limit)?;
            }
            let mut row = std::borrow::Cow::Borrowed(row);
            for at in (0..row.len()).filter(|at| self.addresses.get(*at) == Some(&true)) {
                row.to_mut()[at] = self.aliases.shorten(&row[at]);
            }
            return self.binary(copy_binary::row(&row, &self.types, self.dialect.encoding)?);
        }
        self.line(row)
    }
    fn can_discard(&self) -> bool {
        self.sink.can_discard()
    }
    fn is_full(&self) -> bool {
        self.sink.is_full()
    }
}
