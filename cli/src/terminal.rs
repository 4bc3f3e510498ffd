//! The whole screen of a terminal, for `top`.

use std::io::{self, Read as _, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;

/// Switches to the second screen, hides the cursor, and cuts lines at the edge.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// What [`restore`] must undo.
struct Changes {
    is_full_screen: bool,
    /// Settings of standard input before.
    input: Option<Termios>,
}

fn changes() -> MutexGuard<'static, Changes> {
    static CHANGES: Mutex<Changes> = Mutex::new(Changes { is_full_screen: false, input: None });
    CHANGES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Gives the terminal its screen and its settings back. Errors are ignored: the terminal may be gone.
pub fn restore() {
    let mut changes = changes();
    if let Some(before) = changes.input.take() {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
    }
    if std::mem::take(&mut changes.is_full_screen) {
        let _ = write(LEAVE);
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// The screen. Dropping it restores the terminal.
pub struct FullScreen {
    quit: mpsc::Receiver<()>,
    shown: Vec<String>,
}

impl FullScreen {
    /// Takes the screen. If standard input is a terminal, keys then arrive one by one, without an echo.
    ///
    /// # Errors
    /// The terminal cannot be written to.
    pub fn open() -> io::Result<Self> {
        let (pressed, quit) = mpsc::channel(1);
        let screen = Self { quit, shown: Vec::new() };
        let mut changes = changes();
        if let Ok(before) = tcgetattr(io::stdin()) {
            let mut keys = before.clone();
            keys.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            keys.special_codes[SpecialCodeIndex::VMIN] = 1;
            // Ctrl-Z and Ctrl-\ would leave the shell with these settings. 0 turns a key off.
            keys.special_codes[SpecialCodeIndex::VSUSP] = 0;
            keys.special_codes[SpecialCodeIndex::VQUIT] = 0;
            tcsetattr(io::stdin(), OptionalActions::Now, &keys)?;
            changes.input = Some(before);
            std::thread::Builder::new().spawn(move || {
                let _ =
                    io::stdin().lock().bytes().map_while(Result::ok).find(|key| matches!(key, b'q' | b'Q'));
                let _ = pressed.blocking_send(());
            })?;
        }
        changes.is_full_screen = true;
        write(ENTER)?;
        drop(changes);
        Ok(screen)
    }

    /// Replaces what the screen shows.
    ///
    /// # Errors
    /// The terminal cannot be written to.
    pub fn show(&mut self, lines: &[String]) -> io::Result<()> {
        let changes = changes();
        if self.shown == lines || !changes.is_full_screen {
            return Ok(());
        }
        self.shown = lines.to_vec();
        // Each line is erased before it is written: erasing after a full one would remove its last character.
        write(&format!("\x1b[H\x1b[K{}\x1b[J", lines.join("\n\x1b[K")))
    }

    /// Waits for the key `q`, or for the end of the keyboard.
    pub async fn quit_key(&mut self) {
        if self.quit.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        restore();
    }
}
