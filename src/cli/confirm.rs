//! Asks before a command that cannot be undone.

use super::Exit;
use std::io::{IsTerminal, Write};

/// Fails unless a person at the terminal agrees.
pub(super) fn confirm() -> Result<(), Exit> {
    if !std::io::stdin().is_terminal() {
        return Err(Exit::new(Exit::USAGE, "cannot ask for confirmation without a terminal; pass --yes; nothing was changed"));
    }

    let mut answer = String::new();
    let asked = write!(std::io::stderr(), "Proceed? [y/N] ").and_then(|()| std::io::stdin().read_line(&mut answer));
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" if asked.is_ok() => Ok(()),
        _ => Err(Exit::new(Exit::REFUSED, "not confirmed; nothing was changed")),
    }
}
