//! The progress bar. It appears after one second, and only if stderr is a terminal.

use std::sync::{LazyLock, Once};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const DELAY: Duration = Duration::from_secs(1);

static BAR: LazyLock<ProgressBar> = LazyLock::new(|| {
    let style =
        ProgressStyle::with_template("{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {eta} left");
    ProgressBar::hidden()
        .with_style(style.expect("the template is valid"))
        .with_message("reading the log")
});
static SHOWN: Once = Once::new();

/// Adds the size of a source to the bar's length.
pub(crate) fn add_total(bytes: u64) {
    BAR.set_length(BAR.length().unwrap_or(0).saturating_add(bytes));
}

/// Restarts the bar for a task that reads `bytes`.
pub(crate) fn begin(task: &'static str, bytes: u64) {
    BAR.reset();
    BAR.set_length(bytes);
    BAR.set_message(task);
}

/// Counts bytes that were read. The bar restarts when a command makes another pass over its source.
pub(crate) fn advance(bytes: usize) {
    if BAR.is_finished() {
        return;
    }
    if BAR.elapsed() >= DELAY {
        SHOWN.call_once(|| BAR.set_draw_target(ProgressDrawTarget::stderr()));
    }
    BAR.set_position((BAR.position() + bytes as u64) % BAR.length().unwrap_or(0).max(1));
}

/// Hides the bar while `print` writes to the terminal.
pub(crate) fn suspend<R>(print: impl FnOnce() -> R) -> R {
    BAR.suspend(print)
}

/// Removes the bar until the next [`begin`].
pub(crate) fn finish() {
    BAR.finish_and_clear();
}
