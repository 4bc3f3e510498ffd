//! State of a file or an iterator, which its calls use one at a time.

use std::sync::{Arc, Mutex, PoisonError};

use pyo3::prelude::*;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

use crate::errors::Failure;
use crate::process::ProcessLocal;

/// A value that is open until it is closed or dropped.
pub struct Resource<T>(Mutex<Option<ProcessLocal<Open<T>>>>);

struct Open<T> {
    value: Arc<tokio::sync::Mutex<T>>,
    closing: CancellationToken,
}

impl<T: Send + 'static> Resource<T> {
    pub fn new(py: Python<'_>, value: T) -> PyResult<Self> {
        let open = Open { value: Arc::new(value.into()), closing: CancellationToken::new() };
        Ok(Self(Mutex::new(Some(ProcessLocal::new(py, open)?))))
    }

    /// Returns an operation on the value. It waits for the earlier ones, and ends when the resource is closed.
    pub fn with<R, F, Operation>(
        &self,
        operation: Operation,
    ) -> PyResult<impl Future<Output = Result<R, Failure>> + Send + use<T, R, F, Operation>>
    where
        F: Future<Output = Result<R, Failure>> + Send,
        Operation: FnOnce(OwnedMutexGuard<T>) -> F + Send,
    {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let open = state.as_ref().map(ProcessLocal::get).transpose()?;
        let open = open.map(|open| (open.value.clone(), open.closing.clone()));
        Ok(async move {
            let (value, closing) = open.ok_or(Failure::Closed)?;
            let running = closing.run_until_cancelled(async { operation(value.lock_owned().await).await });
            running.await.unwrap_or(Err(Failure::Closed))
        })
    }

    /// Drops the value, and ends the operations that other threads or tasks wait for.
    pub fn close(&self) {
        let closed = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Ok(open)) = closed.as_ref().map(ProcessLocal::get) {
            open.closing.cancel();
        }
    }
}
