//! File with the token of this node's administrator. No manifest names it, so no backup or checkpoint contains it.

use std::io;
use std::path::Path;

use kv_api::users::Token;
use kv_manifest::names::{ADMIN_TOKEN, temporary_name};
use kv_vfs::{IoMode, Vfs};

const FILE_BYTES_MAX: u64 = 1024;

/// Returns the token in a locked data directory. Makes a new one if the file is missing or damaged.
///
/// The file is durable on return, so the cluster never learns of a token that a crash then loses.
pub(super) fn read_or_create(vfs: &dyn Vfs, dir: &Path) -> io::Result<Token> {
    let path = dir.join(ADMIN_TOKEN);
    if vfs.exists(&path)? {
        if let Ok(token) = String::from_utf8_lossy(&vfs.read_all(&path, FILE_BYTES_MAX)?).parse() {
            // The last start may have been killed right after its rename.
            vfs.sync_dir(dir)?;
            return Ok(token);
        }
        tracing::warn!("{} has no token, and gets a new one", path.display());
    }
    let temporary = dir.join(temporary_name(ADMIN_TOKEN));
    if vfs.exists(&temporary)? {
        vfs.remove(&temporary)?;
    }
    let token = Token::new(rand::random());
    let file = vfs.create(&temporary, IoMode::Buffered)?;
    file.write_at(format!("{}\n", token.reveal()).as_bytes(), 0)?;
    file.sync_data()?;
    vfs.rename(&temporary, &path)?;
    vfs.sync_dir(dir)?;
    Ok(token)
}

#[cfg(test)]
mod tests {
    use kv_vfs::{MemVfs, Survival};

    use super::*;

    /// Catches: a missing sync, after which the copies of the token stop working; a start that fails at a damaged file.
    #[test]
    fn token_survives_a_power_loss_whatever_was_left_before() {
        let dir = Path::new("/data");
        for left in ["other", ADMIN_TOKEN, &temporary_name(ADMIN_TOKEN)] {
            let disk = MemVfs::new();
            kv_vfs::create_dir(&disk, dir).unwrap();
            disk.create(&dir.join(left), IoMode::Buffered).unwrap().write_at(b"kvnode_12", 0).unwrap();
            let token = read_or_create(&disk, dir).unwrap();
            assert_eq!(
                read_or_create(&disk.crash_clone(&Survival::Synced), dir).unwrap().hash(),
                token.hash()
            );
        }
    }
}
