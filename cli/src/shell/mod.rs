//! The SQL shell: runs statements from the command line, a file, stdin or a terminal.
//!
//! Only results go to stdout: as a table on a terminal, otherwise as tab-separated rows. All other
//! output goes to stderr. A script stops at its first error with exit status 1.

mod highlight;
mod history;
mod interactive;
mod interrupt;
mod keywords;
mod lines;
mod meta;
mod output;
mod source;
mod split;

use std::fs::File;
use std::io::{self, BufReader, IsTerminal};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, bail};
use tokio::runtime::Runtime;

use crate::args::Statements;
use crate::client::{Client, Failure, Report};

use interrupt::Interrupt;
use output::{Layout, Printer};
use source::{Item, Source};

/// Output settings and Ctrl-C state.
struct Settings {
    layout: Layout,
    /// Print each statement's duration.
    timing: bool,
    interrupt: Interrupt,
}

/// Runs statements from the arguments or stdin, or opens an interactive shell.
pub(crate) fn run(
    runtime: &Runtime,
    mut client: Client,
    statements: &Statements,
) -> anyhow::Result<ExitCode> {
    let is_terminal = io::stdout().is_terminal();
    let layout = if is_terminal { Layout::Table } else { Layout::Values };
    let interrupt = Interrupt::listen().context("cannot install the Ctrl-C handler")?;
    let mut settings = Settings { layout, timing: false, interrupt };
    let with_stdin = match &statements.file {
        Some(file) => file.as_os_str() == "-",
        None => statements.execute.is_empty(),
    };
    if with_stdin && statements.file.is_none() && io::stdin().is_terminal() {
        return interactive::run(runtime, client, settings);
    }
    let mut sources: Vec<Source<'_>> =
        statements.execute.iter().map(|text| Source::text(text)).collect();
    match &statements.file {
        Some(file) if !with_stdin => {
            let open = File::open(file).with_context(|| file.display().to_string())?;
            sources.push(Source::reader(BufReader::new(open)));
        }
        _ if with_stdin => sources.push(Source::reader(BufReader::new(io::stdin()))),
        _ => {}
    }
    for mut source in sources {
        match run_script(runtime, &mut client, &mut settings, &mut source)? {
            ScriptOutcome::Whole => {}
            ScriptOutcome::Quit => break,
            ScriptOutcome::Failed => return Ok(ExitCode::FAILURE),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The outcome of a script.
enum ScriptOutcome {
    /// Ran to the end.
    Whole,
    /// Stopped at `\q`.
    Quit,
    /// Stopped at an error.
    Failed,
}

/// Runs a script up to its first error.
fn run_script(
    runtime: &Runtime,
    client: &mut Client,
    settings: &mut Settings,
    source: &mut Source<'_>,
) -> anyhow::Result<ScriptOutcome> {
    while let Some(item) = source.next()? {
        let line = source.line();
        let is_done = match item {
            Item::Statement(statement) => {
                run_statement(runtime, client, settings, &statement, source.data())?
            }
            Item::Command(command) => match meta::parse(&command) {
                meta::Meta::Quit => return Ok(ScriptOutcome::Quit),
                command => meta::run(runtime, client, settings, command)?,
            },
        };
        if !is_done {
            if let Some(line) = line {
                eprintln!("The script stopped at line {line}.");
            }
            return Ok(ScriptOutcome::Failed);
        }
    }
    Ok(ScriptOutcome::Whole)
}

/// Runs one statement and prints its result. `data` supplies lines for COPY FROM STDIN. Returns
/// false if the statement failed or was interrupted.
fn run_statement(
    runtime: &Runtime,
    client: &mut Client,
    settings: &Settings,
    statement: &str,
    mut data: impl FnMut() -> anyhow::Result<Option<Vec<u8>>>,
) -> anyhow::Result<bool> {
    let interrupt = &settings.interrupt;
    interrupt.begin();
    let data = || {
        let line = data()?;
        if interrupt.is_raised() {
            bail!("canceled by user");
        }
        Ok(line)
    };
    let begun = Instant::now();
    let mut printer = Printer::new(settings.layout);
    let canceller = client.canceller();
    let outcome = runtime.block_on(async {
        let query = client.query(statement, |event| printer.event(event), data);
        let mut query = std::pin::pin!(query);
        let cancel = async {
            if tokio::signal::ctrl_c().await.is_ok() {
                // The statement's own response reports the outcome.
                let _ = canceller.await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            outcome = &mut query => outcome,
            () = cancel => Ok(()),
        }
    });
    let is_interrupted = interrupt.end();
    // Print rows that arrived before an error.
    printer.finish()?;
    match outcome {
        Ok(()) => {}
        Err(Failure::Sql(report)) => {
            show_error(&report, statement);
            return Ok(false);
        }
        Err(Failure::Connection(error)) => return Err(error),
    }
    if settings.timing {
        eprintln!("Time: {:.3} ms", begun.elapsed().as_secs_f64() * 1e3);
    }
    // Ctrl-C stops the script even if it came too late to cancel this statement.
    Ok(!is_interrupted)
}

/// Prints an error to stderr.
fn show_error(report: &Report, statement: &str) {
    eprintln!("{}: {}", report.severity, report.message);
    eprintln!("SQLSTATE: {}", report.code);
    if let Some(position) = report.position
        && !sql_auth::redact::may_contain_password(statement)
    {
        let before: String = statement.chars().take(position.saturating_sub(1)).collect();
        let line = before.replace("\r\n", "\n").split(['\n', '\r']).count();
        let start = before.rfind(['\n', '\r']).map_or(0, |end| end + 1);
        let text = statement[start..].split(['\n', '\r']).next().unwrap_or_default();
        let label = format!("LINE {line}: ");
        eprintln!("{label}{text}");
        let column = output::width(&label) + output::width(&before[start..]);
        eprintln!("{}^", " ".repeat(column));
    }
    if let Some(detail) = &report.detail {
        eprintln!("DETAIL: {detail}");
    }
    if let Some(hint) = &report.hint {
        eprintln!("HINT: {hint}");
    }
    if let Some(context) = &report.context {
        eprintln!("CONTEXT: {context}");
    }
}
