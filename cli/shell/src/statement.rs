//! Runs one statement, with cancellation, progress and error reports.

use std::io::Write;
use std::time::Instant;

use anyhow::bail;
use cli_client::{Column, Event, Failure, Report, Row};

use crate::output::{self, Printer};
use crate::progress::Progress;
use crate::{Shell, pager, reconnect};

/// Supplies the data of a COPY FROM STDIN, then `None`.
pub(crate) type CopyData<'a> = &'a mut dyn FnMut() -> anyhow::Result<Option<Vec<u8>>>;

/// The data source of a statement that has none.
pub(crate) fn no_data() -> anyhow::Result<Option<Vec<u8>>> {
    bail!("this command cannot supply COPY data")
}

/// Runs a statement and shows its result. Returns false if it failed or was interrupted.
pub(crate) fn run(shell: &mut Shell<'_>, text: &str, data: CopyData<'_>) -> anyhow::Result<bool> {
    let progress = Progress::new(shell.is_interactive);
    run_with(shell, text, data, None, &progress)
}

/// Like [`run`]. The data of a COPY TO STDOUT goes to `copy_target` if there is one.
pub(crate) fn run_with(
    shell: &mut Shell<'_>,
    text: &str,
    data: CopyData<'_>,
    mut copy_target: Option<&mut dyn Write>,
    progress: &Progress,
) -> anyhow::Result<bool> {
    if !reconnect::is_ready(shell, text) {
        return Ok(false);
    }
    let mut out = pager::Output::open(shell)?;
    let is_direct = out.is_direct();
    let is_interactive = shell.is_interactive;
    let mut printer = Printer::new(shell.style.clone(), &mut out);
    let mut write_error = None;
    let mut on_event = |event| {
        if matches!(event, Event::Row(_) | Event::Copy(_)) {
            progress.received_row();
        }
        let written = match (event, &mut copy_target) {
            _ if write_error.is_some() => Ok(()),
            (Event::Copy(data), Some(target)) => target.write_all(&data),
            (event, _) => {
                match event {
                    Event::Notice(_) => progress.clear(),
                    _ if is_direct => progress.disable(),
                    _ => {}
                }
                printer.event(event)
            }
        };
        match written {
            // Read the rest of the response, so that the session survives.
            Err(error) if is_interactive => write_error = Some(error),
            written => written?,
        }
        Ok(())
    };
    let begun = Instant::now();
    let outcome = exchange(shell, text, &mut on_event, data, progress);
    let elapsed = begun.elapsed();
    // Print rows that arrived before an error, unless the user cancelled them.
    let mut shown = printer.finish();
    if shown.is_ok() && write_error.is_none() && (outcome.is_ok() || !shell.must_stop) {
        shown = out.close(shell);
    }
    let is_done = conclude(shell, text, outcome)?;
    write_error.map_or(shown, Err)?;
    if is_done && shell.timing {
        eprintln!("Time: {:.3} ms", elapsed.as_secs_f64() * 1e3);
    }
    // Ctrl-C stops the script even if it came too late to cancel this statement.
    Ok(is_done && !shell.must_stop)
}

/// The result of a query that the shell reads itself.
#[derive(Default)]
pub(crate) struct Table {
    pub columns: Vec<Column>,
    pub rows: Vec<Row>,
}

/// Runs a query and returns its result, or `None` after reporting its failure.
pub(crate) fn fetch(shell: &mut Shell<'_>, text: &str) -> anyhow::Result<Option<Table>> {
    if !reconnect::is_ready(shell, text) {
        return Ok(None);
    }
    let mut table = Table::default();
    let mut collect = |event| {
        match event {
            Event::Columns(columns) => table.columns = columns,
            Event::Row(row) => table.rows.push(row),
            _ => {}
        }
        Ok(())
    };
    let progress = Progress::new(shell.is_interactive);
    let outcome = exchange(shell, text, &mut collect, &mut no_data, &progress);
    Ok((conclude(shell, text, outcome)? && !shell.must_stop).then_some(table))
}

/// Sends a statement and reads its response. Ctrl-C sends a cancel request.
fn exchange(
    shell: &mut Shell<'_>,
    text: &str,
    on_event: &mut dyn FnMut(Event) -> anyhow::Result<()>,
    data: CopyData<'_>,
    progress: &Progress,
) -> Result<(), Failure> {
    let Shell { runtime, client, interrupt, .. } = shell;
    interrupt.begin();
    let data = || {
        let line = data()?;
        if interrupt.is_raised() {
            bail!("canceled by user");
        }
        Ok(line)
    };
    let canceller = client.canceller();
    let cancel = async {
        if tokio::signal::ctrl_c().await.is_ok() {
            progress.cancel_requested();
            // The statement's own response reports the outcome.
            let _ = Box::pin(canceller).await;
        }
        std::future::pending().await
    };
    let updates = progress.update(text, progress.is_enabled().then(|| client.sibling()));
    let outcome = runtime.block_on(async {
        // The query comes last, so that a fast stream of rows cannot starve the others.
        tokio::select! {
            biased;
            () = cancel => Ok(()),
            () = updates => Ok(()),
            outcome = client.query(text, on_event, data) => outcome,
        }
    });
    progress.clear();
    shell.must_stop = shell.interrupt.end();
    outcome
}

/// Reports a failure. A lost connection ends a script; an interactive shell reconnects.
fn conclude(
    shell: &mut Shell<'_>,
    text: &str,
    outcome: Result<(), Failure>,
) -> anyhow::Result<bool> {
    match outcome {
        Ok(()) => return Ok(true),
        Err(Failure::Sql(report)) => show_error(&report, text),
        Err(Failure::Connection(error)) if shell.is_interactive => {
            reconnect::recover(shell, &error, Some(text));
        }
        Err(Failure::Connection(error)) => return Err(error),
    }
    Ok(false)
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
