//! `\copy`: COPY with a file or program on the client's machine.

use std::io::{BufReader, BufWriter, Read};

use anyhow::Context;
use cli_client::split::{self, Token};

use crate::files::Stream;
use crate::progress::Progress;
use crate::statement::{self, CopyData, no_data};
use crate::{Shell, lines};

const CHUNK_BYTES: u64 = 64 << 10;
const USAGE: &str = "usage: \\copy {TABLE [(COLUMNS)] | (QUERY)} {FROM | TO} \
    {'FILE' | PROGRAM 'COMMAND' | STDIN | STDOUT} [OPTIONS]";

#[derive(Debug, PartialEq, Eq)]
enum Endpoint {
    File(String),
    Program(String),
    /// The script or terminal, as for a plain COPY.
    Inline,
}

struct Request {
    statement: String,
    is_load: bool,
    endpoint: Endpoint,
}

/// Runs the command. Returns false after reporting a failure.
pub(crate) fn run(
    shell: &mut Shell<'_>,
    arguments: &str,
    data: CopyData<'_>,
) -> anyhow::Result<bool> {
    let request = parse(&shell.variables.substitute(arguments)).context(USAGE)?;
    let text = &request.statement;
    match (request.endpoint, request.is_load) {
        (Endpoint::File(name), true) => load(shell, text, Stream::read_file(&name)?),
        (Endpoint::Program(command), true) => load(shell, text, Stream::read_program(&command)?),
        (Endpoint::File(name), false) => save(shell, text, Stream::write_file(&name)?),
        (Endpoint::Program(command), false) => save(shell, text, Stream::write_program(&command)?),
        (Endpoint::Inline, is_load) => {
            let is_done = statement::run(shell, text, data)?;
            shell.must_stop |= is_load && !is_done;
            Ok(is_done)
        }
    }
}

fn load(shell: &mut Shell<'_>, text: &str, stream: Stream) -> anyhow::Result<bool> {
    let progress = Progress::new(true);
    let total = stream.file.metadata()?.len();
    let (mut input, is_converted) = lines::open(BufReader::new(stream.file.try_clone()?), None)?;
    if is_converted {
        lines::check_converted_copy(text)?;
    }
    let mut stream = Some(stream);
    let mut sent = 0;
    let mut data = || {
        let mut chunk = Vec::new();
        input.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            // The partial output of a failed program must not be committed.
            stream.take().map(Stream::close).transpose()?;
            return Ok(None);
        }
        sent += chunk.len() as u64;
        progress.sent(sent, total);
        Ok(Some(chunk))
    };
    let is_done = statement::run_with(shell, text, &mut data, None, &progress)?;
    if !is_done && sent > 0 && !shell.must_stop {
        eprintln!("If the file's layout is the cause, \"meridian import\" can detect it.");
    }
    // A program that is still writing ends only when no reader is left.
    drop(input);
    // The statement has failed if the stream is still open, so the program's status adds nothing.
    let _ = stream.map(Stream::close);
    Ok(is_done)
}

fn save(shell: &mut Shell<'_>, text: &str, stream: Stream) -> anyhow::Result<bool> {
    let mut out = BufWriter::new(stream);
    let progress = Progress::new(true);
    let is_done = statement::run_with(shell, text, &mut no_data, Some(&mut out), &progress)?;
    let mut stream = out.into_inner().map_err(|error| error.into_error())?;
    if is_done {
        stream.truncate()?;
    }
    stream.close()?;
    Ok(is_done)
}

fn parse(text: &str) -> Option<Request> {
    let mut depth = 0;
    let (_, at, direction) = split::code_tokens(text).find(|(_, _, word)| {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        depth == 0 && split::is_one_of(word, "from to")
    })?;
    let (head, rest) = text.split_at(at + direction.len());
    let (name, mut options) = file_name(rest)?;
    let endpoint = match rest.split_whitespace().next()?.to_ascii_lowercase().as_str() {
        "stdin" | "stdout" => Endpoint::Inline,
        "pstdin" => Endpoint::File("/dev/stdin".to_owned()),
        "pstdout" => Endpoint::Program("cat".to_owned()),
        "program" => {
            let (command, rest) = file_name(options)?;
            options = rest;
            Endpoint::Program(command)
        }
        _ => Endpoint::File(name),
    };
    let is_load = direction.eq_ignore_ascii_case("from");
    let statement = format!("COPY {head} {}{options}", if is_load { "STDIN" } else { "STDOUT" });
    Some(Request { statement, is_load, endpoint })
}

/// Splits off a quoted or bare name.
fn file_name(text: &str) -> Option<(String, &str)> {
    let text = Some(text.trim_start()).filter(|text| !text.is_empty())?;
    let (name, end) = match split::token(text, 0) {
        (Token::String | Token::QuotedName, end) if !text.starts_with('$') => {
            let quote = &text[..1];
            let end = end?;
            (text[1..end - 1].replace(&quote.repeat(2), quote), end)
        }
        _ => {
            let end = text.find(char::is_whitespace).unwrap_or(text.len());
            (text[..end].to_owned(), end)
        }
    };
    Some((name, &text[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_name_is_replaced_and_the_rest_is_kept() {
        for (text, statement, file) in [
            ("t from /a/b.csv csv", "COPY t from STDIN csv", "/a/b.csv"),
            ("\"to\"(a) FROM 'it''s a'(header)", "COPY \"to\"(a) FROM STDIN(header)", "it's a"),
            ("(select ')' from t) to 'stdout'", "COPY (select ')' from t) to STDOUT", "stdout"),
        ] {
            let request = parse(text).unwrap();
            assert_eq!(request.statement, statement);
            assert_eq!(request.endpoint, Endpoint::File(file.to_owned()));
        }
        for text in ["", "t", "t from", "t from 'a", "t to program", "(select 1 to a"] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
