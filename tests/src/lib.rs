//! Harness of the end-to-end tests: builds the real programs, runs them, and waits for their output instead
//! of sleeping. Its clients, values and waits also serve the simulated scenarios.

pub mod calls;
mod cluster;
mod credentials;
mod detour;
mod ended;
pub mod files;
pub mod http;
mod kvadmin;
mod machine;
mod metrics;
mod node;
mod process;
mod programs;
mod proxy;
pub mod ranges;
pub mod s3;
mod seed;
mod time_limit;
mod values;

pub use cluster::{Cluster, IDS, next_node};
pub use credentials::{cluster_secret, node_token, node_token_file, secret_file};
pub use detour::Detour;
pub use ended::ProcessResult;
pub use kv_testkit::{StateWait, wait};
pub use kvadmin::{NO_NODE, kvadmin, kvadmin_command};
pub use machine::{Disk, Limit, report_skipped};
pub use metrics::metric;
pub use node::{Launch, Node, variable_of};
pub use process::{Process, Signal};
pub use programs::{Programs, cargo, example, program, programs, test_program, unit_tests};
pub use proxy::{Distance, Link, PassedBytes, Proxy};
pub use seed::{number_from_env, seed};
pub use values::{LongValue, noise};

/// Compiles the examples of `docs/client.md`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/client.md")]
struct ClientManual;

/// Compiles the examples that the manual had at the commit which the promise of compatibility names.
#[cfg(doctest)]
#[doc = include_str!("../tests/compatibility/programs_of_77e30fb1.md")]
struct PromisedPrograms;
