//! Sets up the terminal and restores it however the program ends.

use std::io;

use ratatui::DefaultTerminal;

use super::draw::{Theme, draw};
use super::model::Model;

/// The terminal in full-screen mode. It is restored on drop and on panic.
pub(super) struct Screen {
    terminal: DefaultTerminal,
    theme: Theme,
}

impl Screen {
    /// Enters raw mode and the alternate screen, and installs a panic hook that leaves both.
    pub(super) fn open() -> io::Result<Self> {
        let terminal = ratatui::try_init().inspect_err(|_| ratatui::restore())?;
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Ok(Self { terminal, theme: Theme { color: !no_color } })
    }

    /// Draws the model at the terminal's current size.
    pub(super) fn show(&mut self, model: &mut Model) -> io::Result<()> {
        let theme = self.theme;
        self.terminal.draw(|frame| draw(frame, model, theme))?;
        Ok(())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = ratatui::try_restore();
    }
}
