//! The cluster secret of the nodes in tests, so that the harness is an administrator of each store, open or closed.
#![expect(clippy::disallowed_methods, reason = "files beside the programs")]

use std::io::Write as _;
use std::path::PathBuf;

use kv_api::transport::ClusterSecret;

use crate::programs;

/// Returns the secret.
#[must_use]
pub fn cluster_secret() -> ClusterSecret {
    ClusterSecret::new(*b"the cluster secret of the tests.")
}

/// Returns the token that each node with this secret has in `node-admin.token`.
#[must_use]
pub fn node_token() -> String {
    cluster_secret().admin_token().reveal()
}

/// Returns a file for the setting `secret_file`.
#[must_use]
pub fn secret_file() -> PathBuf {
    file_with("test-cluster.key", &cluster_secret().reveal())
}

/// Returns a file with the [token](node_token).
#[must_use]
pub fn node_token_file() -> PathBuf {
    file_with("test-node-admin.token", &node_token())
}

fn file_with(name: &str, text: &str) -> PathBuf {
    let path = programs().kvnode.with_file_name(name);
    if std::fs::read_to_string(&path).ok().as_deref() != Some(text) {
        // Other tests may read the file meanwhile.
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap()).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.persist(&path).unwrap();
    }
    path
}
