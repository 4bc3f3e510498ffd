//! Bucket notifications, as `docs/notifications.md` describes them.
//!
//! ```text
//! event      turns a change into an event, and writes its JSON
//! rules      gets and puts the rules that choose the events of each webhook
//! listener   streams events to a client such as `mc watch`
//! ```

mod event;
mod listener;
pub(super) mod rules;

pub(crate) use self::event::ObjectEvent;
pub(super) use self::listener::{EVENTS, EventListeners, listen};
