//! Auto traits of the further types in the signatures of `Db` and `Client`.

use std::panic::{RefUnwindSafe, UnwindSafe};

has_traits!(kv_api::Cause: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
has_traits!(kv_api::attributes::Attributes: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
has_traits!(kv_api::attributes::ContentHeader: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
has_traits!(kv_client::Browse: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
has_traits!(kv_client::BrowseEntry: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
has_traits!(kv_client::KeyInfo: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
has_traits!(kv_client::StorePosition: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
