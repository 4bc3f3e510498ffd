//! The embedded database, its limits and its directory, each from one point of view.

mod arguments;
mod changes;
mod committed;
mod db;
mod disk_map;
mod durability;
mod expiry;
mod full_disk;
mod handles;
mod journal;
mod key_space_files;
mod key_spaces;
mod limits;
mod long_values;
mod offline;
mod options_recorded;
mod read_only;
mod recovery;
mod transactions;
mod world;
