//! A one-line progress bar, shown only on a terminal.

use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Redraw interval.
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);
/// Line width in characters.
const WIDTH: usize = 100;
/// Bar width in characters.
const BAR: usize = 24;

/// A progress bar on standard error.
pub struct Progress {
    is_shown: bool,
    started: Instant,
    shown: Mutex<Instant>,
}

impl Progress {
    /// The bar is shown if `is_wanted` is set and standard error is a terminal.
    pub fn new(is_wanted: bool) -> Progress {
        let now = Instant::now();
        Progress { is_shown: is_wanted && std::io::stderr().is_terminal(), started: now, shown: Mutex::new(now) }
    }

    /// Time since creation.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Reports progress from 0 to 1. `description` is called only on a redraw.
    pub fn show(&self, share: f64, description: impl FnOnce() -> String) {
        if !self.is_shown {
            return;
        }
        let mut shown = self.shown.lock().expect("lock poisoned");
        if shown.elapsed() >= REDRAW_INTERVAL {
            *shown = Instant::now();
            eprint!("\r{:WIDTH$}\r{}", "", line(share, &description()));
            let _ = std::io::stderr().flush();
        }
    }

    /// Prints a permanent line, even without a terminal, so that failures are visible before a long run ends.
    pub fn println(&self, description: &str) {
        let wiped = if self.is_shown { format!("\r{:WIDTH$}\r", "") } else { String::new() };
        eprintln!("{wiped}{description}");
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            eprint!("\r{:WIDTH$}\r", "");
        }
    }
}

fn line(share: f64, description: &str) -> String {
    let full = ((share * BAR as f64) as usize).min(BAR);
    let description: String = description.chars().take(WIDTH - BAR - 9).collect();
    format!("[{}{}] {:>3.0} % {description}", "#".repeat(full), ".".repeat(BAR - full), share.min(1.0) * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_fits_the_erased_width() {
        for share in [0.0, 0.5, 1.0, 7.0] {
            assert!(line(share, &"x".repeat(500)).chars().count() <= WIDTH);
        }
    }
}
