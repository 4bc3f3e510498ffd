//! `top` in a pseudo terminal.

use std::os::fd::OwnedFd;

use kv_tests::{Node, kvadmin_command};
use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

/// Returns the end of a new terminal for the test, and that for a program.
pub(crate) fn open_terminal() -> (OwnedFd, OwnedFd) {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    unlockpt(&screen).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let terminal = rustix::fs::open(ptsname(&screen, []).unwrap(), flags, Mode::empty()).unwrap();
    tcsetwinsize(&terminal, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    (screen, terminal)
}

/// Reads from the screen until it has shown this text. Returns all that was read.
pub(crate) fn read_until(screen: &OwnedFd, text: &str) -> String {
    let (mut shown, mut piece) = (Vec::new(), [0; 4096]);
    while !String::from_utf8_lossy(&shown).contains(text) {
        let read = rustix::io::read(screen, &mut piece).unwrap();
        shown.extend(&piece[..read]);
    }
    String::from_utf8_lossy(&shown).into_owned()
}

/// Catches: a shell without echo or cursor after `top`; a screen that shows a dead node as healthy.
#[test]
fn top_restores_the_terminal() {
    let dir = tempfile::tempdir().unwrap();
    for (signal, code) in [(None, 0), (Some(Signal::TERM), 143)] {
        let node = Node::start(dir.path());
        let (screen, terminal) = open_terminal();
        let modes = || tcgetattr(&terminal).unwrap().local_modes;
        let (before, mut top) = (modes(), kvadmin_command(&node.listen));
        let top = top.arg("top").stdin(terminal.try_clone().unwrap()).stdout(terminal.try_clone().unwrap());
        let mut top = top.spawn().unwrap();
        assert!(read_until(&screen, "q: quit").contains(" on disk: "));
        assert!(before.contains(LocalModes::ECHO) && !modes().contains(LocalModes::ECHO));
        node.terminate().expect_code(0);
        match signal {
            Some(signal) => kill_process(Pid::from_child(&top), signal).unwrap(),
            None => {
                read_until(&screen, "last known state");
                rustix::io::write(&screen, b"q").unwrap();
            }
        }
        read_until(&screen, "\x1b[?25h\x1b[?1049l");
        assert_eq!((top.wait().unwrap().code(), modes()), (Some(code), before));
    }
}
