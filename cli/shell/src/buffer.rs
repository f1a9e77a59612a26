//! Commands on the last statement: `\g`, `\gset`, `\watch` and `\e`.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cli_client::split;

use crate::files::{self, Stream};
use crate::output::Expanded;
use crate::statement::{self, CopyData, no_data};
use crate::{Shell, pager};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// The text that an editor returned.
pub(crate) struct Edited {
    pub text: String,
    /// A statement that the user did not save must not run again.
    pub is_saved: bool,
}

/// Returns the last statement with its variables replaced.
fn text(shell: &Shell<'_>) -> anyhow::Result<String> {
    ensure!(!shell.buffer.is_empty(), "there is no statement to run");
    Ok(shell.variables.substitute(&shell.buffer))
}

/// Runs the last statement.
pub(crate) fn run(shell: &mut Shell<'_>, data: CopyData<'_>) -> anyhow::Result<bool> {
    let text = text(shell)?;
    let is_done = statement::run(shell, &text, data)?;
    if is_done && shell.is_interactive && split::has_statement(&text, "set reset discard") {
        let shown = statement::fetch(shell, "SHOW search_path")?;
        shell.search_path = shown.and_then(|mut table| table.rows.pop()?.pop()?);
    }
    // Otherwise the script would go on by running the COPY's data as statements.
    let has_stdin = || split::code_tokens(&text).any(|token| split::is_one_of(token.2, "stdin"));
    shell.must_stop |= !is_done && split::has_statement(&text, "copy") && has_stdin();
    Ok(is_done && !shell.must_stop)
}

/// Opens the argument of `\o` or `\g`: a file, `|command`, or nothing.
pub(crate) fn open_target(shell: &Shell<'_>, argument: &str) -> anyhow::Result<Option<Stream>> {
    if let Some(command) = argument.strip_prefix('|') {
        return Stream::write_program(command).map(Some);
    }
    match &shell.variables.arguments(argument)?[..] {
        [] => Ok(None),
        [file] => {
            let mut stream = Stream::write_file(file)?;
            stream.truncate()?;
            Ok(Some(stream))
        }
        _ => bail!("expected one file name: put a name with spaces in single quotes"),
    }
}

/// Runs `\g` or `\gx`.
pub(crate) fn send(
    shell: &mut Shell<'_>,
    target: &str,
    is_expanded: bool,
    data: CopyData<'_>,
) -> anyhow::Result<bool> {
    let previous = open_target(shell, target)?.map(|target| shell.redirect.replace(target));
    let style = shell.style.clone();
    if is_expanded {
        shell.style.format = crate::options::Format::Table;
        shell.style.expanded = Expanded::On;
    }
    let outcome = run(shell, data);
    shell.style = style;
    if let Some(previous) = previous {
        std::mem::replace(&mut shell.redirect, previous).map(Stream::close).transpose()?;
    }
    outcome
}

/// Runs `\gset`, which stores the columns of a single row in variables.
pub(crate) fn store(shell: &mut Shell<'_>, prefix: &str) -> anyhow::Result<bool> {
    let Some(table) = statement::fetch(shell, &text(shell)?)? else { return Ok(false) };
    let [row] = &table.rows[..] else { bail!("\\gset needs one row, not {}", table.rows.len()) };
    for (column, value) in table.columns.iter().zip(row) {
        shell.variables.set(&format!("{prefix}{}", column.name), value.clone())?;
    }
    Ok(true)
}

/// Repeats the last statement until Ctrl-C, an error or the given count.
pub(crate) fn watch(shell: &mut Shell<'_>, words: &[&str]) -> anyhow::Result<bool> {
    let mut interval = WATCH_INTERVAL;
    let mut count = u64::MAX;
    for word in words {
        let invalid = || format!("invalid \"{word}\": use \\watch [SECONDS] [count=N]");
        match word.split_once('=').unwrap_or(("i", word)) {
            ("i" | "interval", seconds) => {
                let parsed = seconds.parse().ok().and_then(|s| Duration::try_from_secs_f64(s).ok());
                interval = parsed.with_context(invalid)?;
            }
            ("c" | "count", n) => {
                count = n.parse().ok().filter(|n| *n > 0).with_context(invalid)?
            }
            _ => bail!(invalid()),
        }
    }
    let text = text(shell)?;
    let mode = std::mem::replace(&mut shell.pager, pager::Mode::Off);
    let outcome = loop {
        if shell.is_interactive {
            eprintln!("{} (every {interval:?}; Ctrl-C stops)", chrono::Local::now().format("%T"));
        }
        count -= 1;
        match statement::run(shell, &text, &mut no_data) {
            Ok(true) if count > 0 => {}
            outcome => break outcome,
        }
        let pause = async { tokio::time::sleep(interval).await };
        if shell.runtime.block_on(shell.interrupt.unless_raised(pause)).is_none() {
            shell.must_stop = true;
            break Ok(false);
        }
    };
    shell.pager = mode;
    outcome
}

/// Opens a file, or else the last statement, in the user's editor.
pub(crate) fn edit(shell: &mut Shell<'_>, file: Option<&str>) -> anyhow::Result<()> {
    ensure!(shell.is_interactive, "\\e needs an interactive shell");
    let mut temporary = tempfile::Builder::new().prefix("meridian").suffix(".sql").tempfile()?;
    writeln!(temporary, "{}", shell.buffer)?;
    temporary.as_file().set_modified(std::time::UNIX_EPOCH)?;
    let path = file.map_or_else(|| temporary.path().to_owned(), files::path);
    let modified = || path.metadata().and_then(|metadata| metadata.modified()).ok();
    let before = modified();
    let mut editor = files::program("eval \"exec ${VISUAL:-${EDITOR:-vi}}\" '\"$1\"'");
    let status = shell.interrupt.run_program(editor.arg("sh").arg(&path))?;
    ensure!(status.success(), "the editor failed ({status}): check VISUAL and EDITOR");
    let text = std::fs::read(&path).and_then(|bytes| node::text::decode(&bytes, shell.encoding));
    let text = text.with_context(|| path.display().to_string())?.trim().to_owned();
    shell.edited = Some(Edited { text, is_saved: modified() != before });
    Ok(())
}
