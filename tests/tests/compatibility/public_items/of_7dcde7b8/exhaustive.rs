//! Further enums and structs in the signatures of `Db` and `Client`, each with all its variants or fields. These types get
//! no further ones. Structs of options and types with `#[non_exhaustive]` are left out.

fn client_browse_entry(this: kv_client::BrowseEntry) { use kv_client::BrowseEntry as E; match this { E::Key(_) | E::Folder(_) => {} } }
