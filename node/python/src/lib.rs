//! The module `kvnode._native` of the Python package. It converts arguments and results; `kv-client` does all the rest.
//!
//! Each operation returns a [`Call`](call::Call), which `Client` waits for, and `AsyncClient` awaits. Both poll it on the caller's
//! thread. The threads of the runtime serve the connections, and never run Python code.
//!
//! ```text
//! connection, bucket, transaction   the operations
//! changes, files                    results that stay open: a `resource` each
//! batch, arguments, records         from Python, and to it
//! call, process                     waiting, and the runtime across a fork
//! ```
// The compiler follows the futures of the client through all layers.
#![recursion_limit = "256"]

mod arguments;
mod batch;
mod bucket;
mod call;
mod changes;
mod connection;
mod errors;
mod files;
mod process;
mod records;
mod resource;
mod transaction;

#[pyo3::pymodule]
mod _native {
    #[pymodule_export]
    use crate::{
        arguments::view_of,
        batch::{Batch, Upload},
        bucket::{Bucket, Feeds},
        call::{Call, Wakeups},
        changes::{Feed, Items, Watch},
        connection::{Connection, settings_from_env},
        files::{Reader, Writer},
        process::{after_fork_in_parent, before_fork},
        transaction::{Conflicts, Transaction},
    };

    #[pymodule_export]
    const PART_BYTES: u64 = kv_client::PutOptions::PART_BYTES;
}
