//! Checks of ranges, and of settings that must fit together.

use std::path::{Component, Path};

use super::address::Address;
use super::settings::{Settings, all};

/// Maximum number of value disks. Each has threads and open files of its own.
const VALUE_DIRS_MAX: usize = 128;

/// Violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// Setting to change.
    pub key: &'static str,
    /// The violated rule, and what to do.
    pub why: String,
}

type Check = Result<(), Invalid>;

/// Returns an error for the setting `key` unless the rule `holds`.
fn require(holds: bool, key: &'static str, why: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(Invalid { key, why: why() }) }
}

impl Settings {
    /// Checks all ranges, and that the values fit together.
    pub fn validate(&self) -> Result<(), Invalid> {
        for spec in all() {
            (spec.field)(self).check(spec.kind).map_err(|why| Invalid { key: spec.key, why })?;
        }
        self.check_addresses()?;
        self.check_tls()?;
        self.check_plaintext()?;
        self.check_cluster()?;
        self.check_limits()?;
        self.check_engine()?;
        self.check_raft()?;
        self.check_cold()?;
        self.check_value_dirs()?;
        self.check_s3_key()?;
        self.s3.check_webhooks()?;
        self.check_join()
    }

    fn check_s3_key(&self) -> Check {
        let has_name = self.s3.access_key.is_some();
        let has_secret = self.s3.secret_key.is_some();
        require(has_secret || !has_name, "s3.secret_key", || {
            "is not set: s3.access_key needs it, or s3.secret_key_file".into()
        })?;
        require(has_name || !self.s3.objects_only, "s3.objects_only", || {
            "needs s3.access_key: for another user, run `kvadmin user set NAME --objects-only`".into()
        })?;
        require(has_name || !has_secret, "s3.access_key", || {
            "is not set: the secret key needs the name of its user".into()
        })
    }

    fn check_cold(&self) -> Check {
        let Some(directory) = self.cold.url.as_ref().and_then(|url| url.directory()) else { return Ok(()) };
        require(directory.is_absolute(), "cold.url", || {
            format!("{} is no URL such as s3://bucket/path, and no absolute path", directory.display())
        })?;
        require(!kv_vfs::is_inside(&kv_vfs::RealVfs, directory, &self.data_dir), "cold.url", || {
            "is in the data directory: name a directory on another disk".into()
        })
    }

    /// Compares only the names of the value disks: a look at a disk that hangs would stop the start.
    fn check_value_dirs(&self) -> Check {
        let key = "value_dirs";
        if self.value_dirs.is_empty() {
            return Ok(());
        }
        require(self.value_dirs.len() <= VALUE_DIRS_MAX, key, || {
            format!("has {} directories, but a node may have at most {VALUE_DIRS_MAX}", self.value_dirs.len())
        })?;
        require(self.cold.url.is_none(), key, || {
            "cannot be given together with cold.url: if that is a directory, move its path into value_dirs; else run \
             `kvadmin cold recall --all` first"
                .into()
        })?;
        require(self.cold.key_file.is_none(), key, || {
            "cannot be given together with cold.key_file: recall encrypted files with `kvadmin cold recall --all` \
             first, and encrypt the disks with LUKS"
                .into()
        })?;
        let data_dirs =
            [std::path::absolute(&self.data_dir), kv_vfs::resolved(&kv_vfs::RealVfs, &self.data_dir)];
        let overlap = |a: &Path, b: &Path| a.starts_with(b) || b.starts_with(a);
        for (position, dir) in self.value_dirs.iter().enumerate() {
            let is_direct = dir.is_absolute() && dir.components().all(|part| part != Component::ParentDir);
            require(is_direct, key, || format!("{dir:?} must be an absolute path without `..`"))?;
            let text = dir.to_string_lossy();
            require(!text.contains(char::is_control), key, || format!("{dir:?} has a control character"))?;
            require(!text.contains(['{', '*']), key, || {
                format!("{dir:?} looks like a pattern: write the path of each disk")
            })?;
            require(!data_dirs.iter().flatten().any(|data_dir| overlap(dir, data_dir)), key, || {
                format!("{dir:?} is in the data directory, or contains it: name a directory on another disk")
            })?;
            for earlier in self.value_dirs.iter().take(position) {
                require(dir != earlier, key, || format!("has {dir:?} twice: name each disk once"))?;
                require(!overlap(dir, earlier), key, || {
                    format!("one of {earlier:?} and {dir:?} is in the other: name one directory on each disk")
                })?;
            }
        }
        Ok(())
    }

    fn check_addresses(&self) -> Check {
        let clash = self.listen == self.http && self.listen.port() != 0;
        require(!clash, "http", || format!("{} is also the address of listen; they must differ", self.http))
    }

    fn check_tls(&self) -> Check {
        let files = [("tls.cert", &self.tls.cert), ("tls.key", &self.tls.key), ("tls.ca", &self.tls.ca)];
        let public = [("tls.public_cert", &self.tls.public_cert), ("tls.public_key", &self.tls.public_key)];
        let is_any_set = files.iter().chain(&public).any(|(_, file)| file.is_some());
        let has_public = public.iter().any(|(_, file)| file.is_some());
        for (key, file) in public {
            require(file.is_some() || !has_public, key, || {
                "is not set: a certificate for browsers needs tls.public_cert and tls.public_key".into()
            })?;
        }
        for (key, file) in files {
            require(file.is_some() || !is_any_set, key, || {
                "is not set: TLS needs tls.cert, tls.key and tls.ca; `kvadmin certs create` makes the files"
                    .into()
            })?;
        }
        Ok(())
    }

    fn check_plaintext(&self) -> Check {
        let is_allowed = self.insecure_plaintext || self.tls.is_on();
        for (key, address) in [("listen", &self.listen), ("http", &self.http)] {
            require(is_allowed || address.is_loopback(), key, || why_not_plaintext(address))?;
        }
        let listed = self.initial_cluster.iter().flat_map(|cluster| cluster.members());
        let others = listed.filter(|member| member.id != self.node_id).map(|member| &member.address);
        let mut peers = others.chain(self.join.iter().flat_map(|join| &join.0));
        let remote = peers.find(|address| !address.is_this_machine());
        match remote.filter(|_| !self.tls.is_on() && self.secret_file.is_none()) {
            Some(peer) => {
                Err(Invalid { key: "secret_file", why: kv_replica::why_secret_is_needed(&peer.to_string()) })
            }
            None => Ok(()),
        }
    }

    fn check_cluster(&self) -> Check {
        let Some(cluster) = &self.initial_cluster else { return Ok(()) };
        let key = "initial_cluster";
        require(self.join.is_none(), key, || {
            "cannot be given together with join: a node forms a new cluster or joins a running one".into()
        })?;
        let Some(me) = cluster.member(self.node_id) else {
            let ids: Vec<_> = cluster.members().iter().map(|member| member.id.to_string()).collect();
            let why = format!(
                "does not contain node_id {}, only {}: change node_id or the list",
                self.node_id,
                ids.join(", ")
            );
            return Err(Invalid { key, why });
        };
        // With a wildcard address, only the port is compared: this node does not know which of its addresses
        // the others use.
        let is_same_address = if self.listen.is_wildcard() {
            me.address.port() == self.listen.port()
        } else {
            me.address == self.listen
        };
        let advertised = self.advertise.as_ref();
        require(advertised.is_none_or(|own| *own == me.address), "advertise", || {
            format!("differs from the address of this node in initial_cluster, {}", me.address)
        })?;
        require(is_same_address || advertised.is_some(), key, || {
            format!(
                "lists node {} at {}, but listen is {}: make the addresses equal, or set advertise",
                me.id, me.address, self.listen
            )
        })
    }

    fn check_limits(&self) -> Check {
        let limits = &self.limits;
        let largest_item = u64::from(limits.key_bytes_max) + u64::from(limits.value_bytes_max);
        require(u64::from(limits.batch_bytes_max) >= largest_item, "limits.batch_bytes_max", || {
            format!(
                "{} is too small for one largest key and value: set it to at least {largest_item}, or lower \
                 limits.value_bytes_max",
                limits.batch_bytes_max
            )
        })
    }

    fn check_engine(&self) -> Check {
        let engine = &self.engine;
        require(engine.segment_bytes_min <= engine.segment_bytes_max, "engine.segment_bytes_min", || {
            format!(
                "{} is more than engine.segment_bytes_max, {}",
                engine.segment_bytes_min, engine.segment_bytes_max
            )
        })
    }

    fn check_raft(&self) -> Check {
        let raft = &self.raft;
        let (min, max) = (raft.election_timeout_ms_min, raft.election_timeout_ms_max);
        require(min < max, "raft.election_timeout_ms_min", || {
            format!("{min} is not less than raft.election_timeout_ms_max, {max}")
        })?;
        require(raft.heartbeat_ms.saturating_mul(2) <= min, "raft.heartbeat_ms", || {
            format!(
                "{} is more than half of raft.election_timeout_ms_min, {min}: one late heartbeat would \
                 start an election",
                raft.heartbeat_ms
            )
        })
    }

    fn check_join(&self) -> Check {
        if let Some(own) = &self.advertise {
            require(!own.is_wildcard(), "advertise", || {
                format!(
                    "{own} is a wildcard address: give the address at which other machines reach this \
                     node"
                )
            })?;
        }
        let Some(join) = &self.join else {
            return require(!self.learner, "learner", || {
                "is for a node that joins a cluster: add join".into()
            });
        };
        let own = self.advertise.as_ref().unwrap_or(&self.listen);
        require(!own.is_wildcard(), "advertise", || {
            format!(
                "is not set, and other nodes cannot reach this node at {own}: give HOST:PORT of this machine"
            )
        })?;
        require(join.0.iter().any(|other| other != own), "join", || {
            format!("contains only this node's own address, {own}: give the address of a running node")
        })
    }
}

fn why_not_plaintext(address: &Address) -> String {
    format!(
        "{address} can be reached from other machines: turn on TLS (--tls-cert, --tls-key, --tls-ca), bind \
         to loopback (127.0.0.1:{}), or pass --insecure-plaintext to allow access for everyone on that \
         network",
        address.port()
    )
}
