//! Takes the typed reply of a call past code that does not know its type.
//!
//! The retry loop is large, and would be compiled again for each type of reply. So an attempt leaves its reply in a
//! [`ReplySlot`] of the caller, and tells the loop only whether it has succeeded.

use kv_api::KvError;
use parking_lot::Mutex;

use crate::Error;

/// Takes the reply out of a response. Returns `None` if the response belongs to another kind of call.
pub(crate) type TakeReply<'a, Response, T> = &'a (dyn Fn(Response) -> Option<Result<T, KvError>> + Sync);

/// Reply of the first attempt that has succeeded.
pub(crate) struct ReplySlot<T>(Mutex<Option<T>>);

impl<T> ReplySlot<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Keeps the reply of an attempt, and passes its error on.
    pub(crate) fn keep<E>(&self, answer: Result<T, E>) -> Result<(), E> {
        self.0.lock().get_or_insert(answer?);
        Ok(())
    }

    /// Returns the reply of a call that has ended with this result.
    pub(crate) fn reply(&self, ended: Result<(), Error>) -> Result<T, Error> {
        ended?;
        let Some(reply) = self.0.lock().take() else {
            unreachable!("a call succeeds only after one of its attempts")
        };
        Ok(reply)
    }
}
