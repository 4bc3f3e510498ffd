//! Finds the token of a node's administrator, for a command without `--token-file`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Once;

use kv_manifest::names::{ADMIN_TOKEN, LOCK};
use kv_vfs::{RealVfs, Vfs as _};

use crate::offline::{DEFAULT_DIRECTORY, directory_of_node};
use crate::progress::message;

/// Maximum length of a lock file, in bytes.
const LOCK_BYTES_MAX: u64 = 4096;

/// Returns the file in the directory of this container's node. Or else that in the default directory, if its node runs at one
/// of these endpoints: no other program may get the token.
pub fn find(endpoints: &[String]) -> Option<PathBuf> {
    // A command can create several clients, but needs only one message.
    static WARNED: Once = Once::new();
    let default = || Some(Path::new(DEFAULT_DIRECTORY)).filter(|dir| is_served_from(dir, endpoints));
    let file = directory_of_node().or_else(default)?.join(ADMIN_TOKEN);
    let exists = RealVfs.exists(&file);
    if exists.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
        let name = file.display();
        let advice =
            "if the node requires a token, run the command as the user of the node, or add --token-file";
        WARNED.call_once(|| message(&format!("this user may not read {name}: {advice}")));
    }
    exists.unwrap_or(false).then_some(file)
}

/// Does not try the lock, which could fail a node that is just starting.
fn is_served_from(dir: &Path, endpoints: &[String]) -> bool {
    let holder = RealVfs.read_all(&dir.join(LOCK), LOCK_BYTES_MAX).unwrap_or_default();
    let holder = String::from_utf8_lossy(&holder);
    let ["pid", pid, "listening", "on", listen, ..] = Vec::from_iter(holder.split(' '))[..] else {
        return false;
    };
    RealVfs.exists(&Path::new("/proc").join(pid)).unwrap_or(false)
        && endpoints.iter().any(|endpoint| reaches(endpoint, listen))
}

fn reaches(endpoint: &str, listen: &str) -> bool {
    let is_on = |address: &str, hosts: &[&str]| {
        address.rsplit_once(':').filter(|(host, _)| hosts.contains(host)).map(|(_, port)| port.to_owned())
    };
    let port = is_on(endpoint, &["127.0.0.1", "localhost"]);
    endpoint == listen
        || port.is_some() && port == is_on(listen, &["127.0.0.1", "localhost", "0.0.0.0", "[::]"])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a token that goes to another machine, or to another node of this one.
    #[test]
    fn only_the_address_of_the_node_gets_its_token() {
        for (endpoint, listen, is_reached) in [
            ("10.0.0.1:7400", "10.0.0.1:7400", true),
            ("localhost:7400", "127.0.0.1:7400", true),
            ("127.0.0.1:7400", "0.0.0.0:7400", true),
            ("127.0.0.1:7401", "127.0.0.1:7400", false),
            ("10.0.0.2:7400", "0.0.0.0:7400", false),
            ("127.0.0.1:7400", "10.0.0.1:7400", false),
        ] {
            assert_eq!(reaches(endpoint, listen), is_reached, "{endpoint} {listen}");
        }
    }
}
