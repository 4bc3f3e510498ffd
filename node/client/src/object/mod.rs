//! Objects: the form in which earlier versions store long values, in parts under several keys. The value at the key of
//! the object itself is a short header, which describes the parts.
//!
//! The client reads and lists objects like other values. It never writes one.
//! [`Client::convert_objects`](crate::Client::convert_objects) makes them ordinary values.
//!
//! Invariant: if a header exists, all its parts exist. A write that replaces a header deletes the parts afterwards.
//! A writer that dies leaves at worst parts without a header. These are ordinary keys, which
//! [`Client::convert_objects`](crate::Client::convert_objects) can delete.
//!
//! Any value may look like a header, and any key like that of a part. A value is a header only if it is valid, and if it
//! has a part or was written after a condition for each part. A key is a part only if that header names its upload.

mod convert;
mod listing;
mod parts;
mod read;
mod write;

pub use crate::download::ValueStream;

pub use convert::Conversion;
pub(crate) use listing::Listing;
pub use parts::{
    BadHeader, HEADER_BYTES, Header, PART_KEY_EXTRA_BYTES, Plan, object_of_part, part_key, part_prefix,
    upload_of_part, upload_prefix,
};
pub(crate) use read::{ATTEMPTS, ObjectReader, StoredForm};
pub use read::{Object, REPLACED};
pub(crate) use write::ObjectWriter;
