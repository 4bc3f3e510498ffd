//! Results whose type only the caller knows, so that the code in between is compiled once.
//!
//! A generic function wraps the result of its argument in an [`AnyValue`], calls a plain function, and returns that
//! function's future as a [`TypedFuture`].

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::task::JoinHandle;

/// Value of any type.
pub type AnyValue = Box<dyn Any + Send>;

/// Erases the type of a successful result.
pub fn erase<T: Send + 'static, E>(result: Result<T, E>) -> Result<AnyValue, E> {
    match result {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error),
    }
}

fn restore<T: 'static>(value: AnyValue) -> T {
    match value.downcast() {
        Ok(value) => *value,
        Err(_) => unreachable!("a value was erased with another type"),
    }
}

/// [`tokio::spawn`], whose code is compiled once for each type of result, not for each task.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(task) as BoxFuture<'static, T>)
}

/// [`futures::future::join_all`], compiled once.
pub fn join_all<'a, T: Send + 'static>(
    futures: impl IntoIterator<Item: Future<Output = T> + Send + 'a>,
) -> BoxFuture<'a, Vec<T>> {
    let mut erased: Vec<BoxFuture<'a, AnyValue>> = Vec::new();
    for future in futures {
        erased.push(Box::pin(async move { Box::new(future.await) as AnyValue }));
    }
    let joined = join_erased(erased);
    Box::pin(async move { joined.await.into_iter().map(restore).collect() })
}

#[inline(never)]
fn join_erased(futures: Vec<BoxFuture<'_, AnyValue>>) -> BoxFuture<'_, Vec<AnyValue>> {
    Box::pin(futures::future::join_all(futures))
}

/// Future that gives an [`AnyValue`] its type back.
#[must_use = "futures do nothing unless they are polled"]
pub struct TypedFuture<'a, T, E> {
    erased: BoxFuture<'a, Result<AnyValue, E>>,
    output: PhantomData<fn() -> T>,
}

impl<'a, T, E> TypedFuture<'a, T, E> {
    /// The value of `erased` must be a `T`. Otherwise the future panics.
    pub fn new(erased: BoxFuture<'a, Result<AnyValue, E>>) -> Self {
        Self { erased, output: PhantomData }
    }
}

impl<T: 'static, E> Future for TypedFuture<'_, T, E> {
    type Output = Result<T, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut().erased.as_mut().poll(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(value)) => Poll::Ready(Ok(restore(value))),
        }
    }
}
