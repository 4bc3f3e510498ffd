//! All that the steps of one script share.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::time::Instant;

use tokio::runtime::{Builder, Runtime};

use super::content::{Content, Size};
use super::site::Site;
use super::steps::{Backup, Moment};

pub struct World {
    pub site: Site,
    /// Another store, which only gets backups.
    pub elsewhere: Option<Site>,
    /// The oldest first.
    pub backups: Vec<Backup>,
    /// Times to which an undo can go.
    pub moments: Vec<Moment>,
    pub journal: Journal,
    /// Number of the contents so far.
    contents: u64,
    pub runtime: Runtime,
}

impl World {
    /// Starts no node.
    pub fn new(journal: Journal) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let site = Site::new(runtime.handle(), journal.clone());
        Self {
            site,
            elsewhere: None,
            backups: Vec::new(),
            moments: Vec::new(),
            journal,
            contents: 0,
            runtime,
        }
    }

    pub fn new_content(&mut self, size: Size) -> Content {
        self.contents += 1;
        Content::numbered(size, self.contents)
    }
}

/// The steps so far, for the report of a failure. Clones share them.
#[derive(Clone)]
pub struct Journal {
    text: Rc<RefCell<String>>,
    begun: Instant,
}

impl Default for Journal {
    fn default() -> Self {
        Self { text: Rc::new(RefCell::new("  start".into())), begun: Instant::now() }
    }
}

impl Journal {
    pub fn begin_step(&self, kind: &str) {
        *self.text.borrow_mut() += &format!("\n  {:4.1} s {kind}", self.begun.elapsed().as_secs_f64());
    }

    /// Adds an action or a result to the present step.
    pub fn note(&self, text: impl fmt::Display) {
        *self.text.borrow_mut() += &format!(" | {text}");
    }
}

impl fmt::Display for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text.borrow())
    }
}
