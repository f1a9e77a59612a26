//! Progress bars on standard error. They appear only on a terminal, and vanish when dropped.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// Rows between two updates of a bar.
pub(crate) const STEP_ROWS: u64 = 256;

/// Returns a bar, or a row counter if the total is unknown.
pub(crate) fn bar(action: &'static str, total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "{msg} [{bar:40}] {percent}%, {eta} left",
        None => "{msg} {spinner} {human_pos} rows, {elapsed}",
    };
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    let bar = total
        .map_or_else(ProgressBar::no_length, ProgressBar::new)
        .with_style(style.progress_chars("=> "))
        .with_message(action)
        .with_finish(ProgressFinish::AndClear);
    bar.tick();
    bar
}
