//! Declaration of all settings: type, default, range and effect.

use std::path::PathBuf;

use kv_api::limits::REPLY_BYTES_MAX;
use kv_objects::StorageUrl;

use super::address::{Address, Addresses, Cluster, WebHosts, WebOrigins};
use super::s3_key::{AccessKey, BucketNames, Password};
use super::value::{LogLevel, SettingKind, SettingValue};
use super::webhooks::WebhookSecrets;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;

/// Prefix of environment variables.
pub(super) const PREFIX: &str = "KVNODE_";

/// One setting.
#[derive(Debug)]
pub struct Spec {
    /// Name with its section: `engine.compression`.
    pub key: &'static str,
    /// Type and range.
    pub kind: SettingKind,
    /// Flag without the dashes, if the setting has one.
    pub flag: Option<&'static str>,
    pub(super) doc: &'static str,
    pub(super) field: fn(&Settings) -> &dyn SettingValue,
    pub(super) field_mut: fn(&mut Settings) -> &mut dyn SettingValue,
}

impl Spec {
    /// Returns the description of the effect, for `--help` and `docs/config.md`.
    #[must_use]
    pub fn effect(&self) -> &'static str {
        self.doc.trim()
    }

    /// Returns the name of the setting's environment variable, such as `KVNODE_ENGINE_COMPRESSION`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("{}{}", PREFIX, self.key.replace('.', "_").to_ascii_uppercase())
    }

    /// Returns the section, and the name within the section. The section is empty for a top-level setting.
    #[must_use]
    pub fn section_and_name(&self) -> (&'static str, &'static str) {
        self.key.split_once('.').unwrap_or(("", self.key))
    }

    /// Returns the value of this setting in `settings`, as TOML; `None`: not set.
    #[must_use]
    pub fn show(&self, settings: &Settings) -> Option<String> {
        (self.field)(settings).show(self.kind)
    }
}

/// Declares a struct of settings. It begins with `Name at "prefix.", of, of_mut;`: the prefix of its keys,
/// and closures that return this struct from `Settings`. Each setting is declared as
/// `name: type = default, kind [, flag "name"];`. Its doc comment is the description in `--help` and
/// `docs/config.md`. A fact that is no setting follows after `derived`, and nested structs of settings after `sections`.
macro_rules! section {
    (
        $(#[doc = $struct_doc:literal])+
        $name:ident at $prefix:literal, $of:expr, $of_mut:expr;
        $(
            $(#[doc = $doc:literal])+
            $field:ident: $type:ty = $default:expr, $kind:expr $(, flag $flag:literal)?;
        )+
        $(derived { $(#[doc = $derived_doc:literal])+ $derived:ident: bool, })?
        $(sections { $( $(#[doc = $sub_doc:literal])+ $sub:ident: $sub_type:ty, )+ })?
    ) => {
        $(#[doc = $struct_doc])+
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            $(
                $(#[doc = $doc])+
                #[doc = concat!("\n\nDefault: `", stringify!($default), "`.")]
                pub $field: $type,
            )+
            $( $(#[doc = $derived_doc])+ pub $derived: bool, )?
            $($( $(#[doc = $sub_doc])+ pub $sub: $sub_type, )+)?
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)+ $($derived: false,)? $($($sub: <$sub_type>::default(),)+)? }
            }
        }

        impl $name {
            const SPECS: &'static [Spec] = &[$(
                Spec {
                    key: concat!($prefix, stringify!($field)),
                    kind: $kind,
                    flag: section!(@flag $($flag)?),
                    doc: concat!($($doc),+),
                    field: |settings| {
                        let of: fn(&Settings) -> &$name = $of;
                        &of(settings).$field
                    },
                    field_mut: |settings| {
                        let of_mut: fn(&mut Settings) -> &mut $name = $of_mut;
                        &mut of_mut(settings).$field
                    },
                },
            )+];
        }
    };
    (@flag) => { None };
    (@flag $flag:literal) => { Some($flag) };
}

section! {
    /// All settings of a node. Valid if [`Settings::validate`] succeeds.
    Settings at "", |settings| settings, |settings| settings;

    /// Directory for all data of the node, created if missing. A relative path starts at the working
    /// directory.
    data_dir: PathBuf = PathBuf::from("kvnode-data"), SettingKind::Directory, flag "data-dir";
    /// List of directories on further disks, to which complete files of values move: see `docs/disks.md`. In the
    /// environment, commas separate them. With this setting, `cold.age_ms` and `cold.bytes_per_second_max` default to 0, and
    /// `engine.segment_bytes_max` to 512 MiB.
    value_dirs: Vec<PathBuf> = Vec::new(), SettingKind::Directory;
    /// Address for clients and other nodes. Port 0 chooses a free port.
    listen: Address = Address::local(7400), SettingKind::Address, flag "listen";
    /// Address at which clients and other nodes reach this node, if it differs from `listen`.
    advertise: Option<Address> = None, SettingKind::Address, flag "advertise";
    /// Address of the HTTP server with the status page, `/livez`, `/readyz` and `/metrics`. Port 0 chooses a free port.
    http: Address = Address::local(7480), SettingKind::Address, flag "http";
    /// Number of this node in its cluster.
    node_id: u64 = 1, SettingKind::count(1, i64::MAX as u64), flag "node-id";
    /// Members of a new cluster. Start every node with the same list. Not set: a single node. Once the node has data,
    /// the list only supplies addresses, and does not change the members.
    initial_cluster: Option<Cluster> = None, SettingKind::Members, flag "initial-cluster";
    /// Addresses of running nodes of the cluster to join. The first start needs an empty data directory and an unused
    /// `node_id`. Later, the addresses only help to find the other nodes.
    join: Option<Addresses> = None, SettingKind::Addresses, flag "join";
    /// Join without a vote: the node keeps a copy of all data, but does not count for majorities.
    learner: bool = false, SettingKind::Switch, flag "learner";
    /// Allow unencrypted connections without authentication on addresses that other machines can reach.
    insecure_plaintext: bool = false, SettingKind::Switch, flag "insecure-plaintext";
    /// File from `kvadmin key new` with the secret that proves a node to the others. Without TLS, nodes that meet beyond loopback
    /// need the same one. Not set: the cluster makes its own.
    secret_file: Option<PathBuf> = None, SettingKind::File, flag "secret-file";
    /// True: close the store at each start. False: a new store begins open; a closed one stays closed.
    /// Not set: a new store begins closed beyond loopback, or with `s3.access_key`.
    require_tokens: bool = false, SettingKind::Switch;
    /// Serve the status page although the store is closed and other machines can reach `http`. The page needs no
    /// token. It shows addresses, sizes and problems, but no keys and no values.
    public_status_page: bool = false, SettingKind::Switch;
    /// Logging on standard error: off, error, warn, info, debug or trace. The variable RUST_LOG overrides it.
    log_level: LogLevel = LogLevel::Info, SettingKind::Level;

    derived {
        /// True if the operator has not set `require_tokens`, so that the access record decides.
        is_closed_by_default: bool,
    }

    sections {
        /// Certificates for encrypted connections.
        tls: TlsSettings,
        /// Limits of client requests.
        limits: LimitSettings,
        /// HTTP on the client port.
        web: WebSettings,
        /// The S3 API.
        s3: S3Settings,
        /// The storage engine.
        engine: EngineSettings,
        /// Replication with Raft.
        raft: RaftSettings,
        /// Cold values in object storage, or on value disks.
        cold: ColdSettings,
    }
}

section! {
    /// Certificates for encrypted connections of clients, other nodes and HTTP. The first three settings belong
    /// together.
    TlsSettings at "tls.", |settings| &settings.tls, |settings| &mut settings.tls;

    /// Certificate of this node in PEM format, as from `kvadmin certs create`. Turns on TLS for clients, other nodes and
    /// HTTP. It must contain the name `kvnode-ID`, with the node's number. Changed files need no restart.
    cert: Option<PathBuf> = None, SettingKind::File, flag "tls-cert";
    /// Private key of the certificate in `tls.cert`, in PEM format.
    key: Option<PathBuf> = None, SettingKind::File, flag "tls-key";
    /// Certificate of the CA that has issued the certificates of all nodes and clients, in PEM format.
    ca: Option<PathBuf> = None, SettingKind::File, flag "tls-ca";
    /// Certificate chain of a public authority, in PEM format, for browsers and S3 clients that ask for one of its names. It
    /// never identifies a node. Changed files need no restart.
    public_cert: Option<PathBuf> = None, SettingKind::File;
    /// Private key of the certificate in `tls.public_cert`, in PEM format.
    public_key: Option<PathBuf> = None, SettingKind::File;
}

section! {
    /// Limits of client requests. A larger request fails with `KvError::TooLarge`.
    LimitSettings at "limits.", |settings| &settings.limits, |settings| &mut settings.limits;

    /// Maximum size of a key.
    key_bytes_max: u32 = 64 << 10, SettingKind::bytes(1, 64 * KIB);
    /// Maximum size of a value in one put, before compression. A streamed value may be longer: it is stored in parts.
    value_bytes_max: u32 = 64 << 20, SettingKind::bytes(1, 511 * MIB);
    /// Maximum size of a batch: all its keys and values.
    batch_bytes_max: u32 = 65 << 20, SettingKind::bytes(1, 512 * MIB);
    /// Maximum number of operations in a batch, conditions included.
    batch_ops_max: u32 = 65_535, SettingKind::count(1, 65_535);
    /// Maximum size of one page of a scan, keys and values. A single larger item gets a page of its own.
    page_bytes_max: u32 = 4 << 20, SettingKind::bytes(1, 512 * MIB);
    /// Time after which the parts of an unfinished upload expire. No upload can take longer.
    upload_ttl_ms: u64 = 7 * 86_400_000, SettingKind::millis(1_000, 30 * 86_400_000);
    /// Maximum stored size of a user's unfinished uploads. 0: half of the disk space that is free for puts.
    upload_bytes_max: u64 = 0, SettingKind::bytes(0, 1 << 50);
    /// Maximum number of a user's open multipart uploads, and separately of its staged uploads. Puts do not count.
    multipart_uploads_max: u32 = kv_api::multipart::MULTIPARTS_MAX_DEFAULT, SettingKind::count(1, 1_000_000);
    /// Maximum number of client connections. A further client replaces the connection that has been idle
    /// longest. Connections of `kvadmin` and of other nodes are counted separately.
    connections_max: u32 = 1_024, SettingKind::count(1, 1 << 20);
    /// Memory for client requests in progress. Replies get the same amount again. One connection uses at most
    /// a quarter of each amount, unless it has a single larger request or reply.
    /// HTTP and S3 together get three times the amount.
    in_flight_bytes_max: u64 = 64 * MIB, SettingKind::bytes(1, TIB);
}

section! {
    /// HTTP on the client port: see `docs/http.md`.
    WebSettings at "web.", |settings| &settings.web, |settings| &mut settings.web;

    /// Answer HTTP requests for keys at the address `listen`.
    enabled: bool = true, SettingKind::Switch;
    /// Serve the data browser at `/?browse`. It has no rights but those of the token that is entered.
    browser: bool = true, SettingKind::Switch;
    /// Host names that the node accepts in HTTP requests without TLS and without a token. It always accepts IP addresses,
    /// `localhost` and the hosts of the members.
    hosts: Option<WebHosts> = None, SettingKind::Hosts;
    /// Web sites whose pages may use this node, such as `https://app.example`. Without tokens, they can read and change all
    /// keys.
    origins: Option<WebOrigins> = None, SettingKind::Origins;
}

section! {
    /// The S3 API on the client port: see `docs/s3.md`.
    S3Settings at "s3.", |settings| &settings.s3, |settings| &mut settings.s3;

    /// Answer HTTP requests with an AWS signature as S3 does. Needs `web.enabled`.
    enabled: bool = true, SettingKind::Switch;
    /// Name of an S3 user to create, who may write all keys.
    access_key: Option<AccessKey> = None, SettingKind::Name;
    /// Password of that user, with 8 to 1,024 characters. It is applied only when it or `s3.access_key` has changed.
    secret_key: Option<Password> = None, SettingKind::Secret;
    /// File with that password, in place of `s3.secret_key`. It is read at the start.
    secret_key_file: Option<PathBuf> = None, SettingKind::File;
    /// Make that user objects-only at each start: it can neither remove versions nor change the settings of buckets. Only
    /// `kvadmin user set --no-objects-only` ends that.
    objects_only: bool = false, SettingKind::Switch;
    /// Buckets to create, at most 100. Each is created only once, so a deleted one stays deleted.
    buckets: Option<BucketNames> = None, SettingKind::Names;
    /// Host names whose subdomains name buckets: with `s3.example`, the host `photos.s3.example` is the bucket `photos`.
    domains: Option<WebHosts> = None, SettingKind::Hosts;
    /// Let users with the role `write` for a whole bucket make it public. If false, existing policies and ACLs have no effect either.
    public_buckets: bool = true, SettingKind::Switch;
    /// Your statement that all data directories, cold files and backups are encrypted, by dm-crypt and key files. The node then
    /// accepts and repeats `x-amz-server-side-encryption: AES256`. This setting encrypts nothing.
    disks_are_encrypted: bool = false, SettingKind::Switch;
    /// Receivers of bucket notifications, as `NAME=URL`, at most 32: see `docs/notifications.md`. Give all nodes the same.
    webhooks: WebhookSecrets = WebhookSecrets::default(), SettingKind::Names;
    /// File with these entries, in place of `s3.webhooks`. It is read at the start.
    webhooks_file: Option<PathBuf> = None, SettingKind::File;
    /// Tokens for those receivers, as `NAME=TOKEN`. Each is sent as `Authorization: Bearer TOKEN`.
    webhook_tokens: WebhookSecrets = WebhookSecrets::default(), SettingKind::Names;
    /// File with these entries, in place of `s3.webhook_tokens`. It is read at the start.
    webhook_tokens_file: Option<PathBuf> = None, SettingKind::File;
    /// Time for which a receiver may work on an event. Without an answer by then, it gets the event again.
    webhook_timeout_ms: u64 = 10_000, SettingKind::millis(100, 3_600_000);
    /// Length of a day in lifecycle rules, in whole seconds. Only for tests: a shorter day deletes objects sooner.
    lifecycle_day_ms: u64 = 86_400_000, SettingKind::millis(1_000, 86_400_000);
}

section! {
    /// The storage engine.
    EngineSettings at "engine.", |settings| &settings.engine, |settings| &mut settings.engine;

    /// Values of at least this size stay in the value log. The LSM tree stores smaller values, and all below 32 bytes,
    /// which may be counters.
    separate_values_from_bytes: u64 = KIB, SettingKind::bytes(1, MIB);
    /// Size at which a memtable is flushed.
    memtable_flush_bytes: u64 = 64 * MIB, SettingKind::bytes(4 * KIB, 16 * GIB);
    /// Number of entries at which a memtable is flushed.
    memtable_flush_entries: u64 = 1_000_000, SettingKind::count(1, 1_000_000_000);
    /// Amount of new log that starts a flush. Limits how much log a restart reads.
    log_flush_bytes: u64 = 128 * MIB, SettingKind::bytes(4 * KIB, TIB);
    /// Minimum size of a segment file. The size grows with the live data and in bursts, up to `segment_bytes_max`.
    segment_bytes_min: u64 = 8 * MIB, SettingKind::bytes(64 * KIB, 2 * GIB);
    /// Maximum size of a segment file. A single larger entry gets a larger file.
    segment_bytes_max: u64 = 128 * MIB, SettingKind::bytes(64 * KIB, 2 * GIB);
    /// Total size of obsolete segment files that are kept for reuse, which makes log writes faster. The node may keep more:
    /// up to 1/16 of the stored data, and some for clients that write small values one by one. It deletes them when disk
    /// space is low. 0: no reuse.
    recycled_bytes_max: u64 = 32 * MIB, SettingKind::bytes(0, TIB);
    /// Disk space reserved in the data directory, at most 1/32 of the disk. On a full disk, the node uses it
    /// to start, to delete keys and to collect garbage.
    full_disk_reserve_bytes: u64 = 32 * MIB, SettingKind::bytes(0, GIB);
    /// Maximum number of log bytes per write. A single larger entry is written alone. On slow disks, a smaller
    /// value delays heartbeats less.
    group_bytes_max: u64 = 4 * MIB, SettingKind::bytes(4 * KIB, 512 * MIB);
    /// Cache size for the newest log entries. Replication and the state machine read from it.
    tail_cache_bytes: u64 = 32 * MIB, SettingKind::bytes(0, TIB);
    /// Cache size for decompressed table blocks: keys, pointers and small values.
    block_cache_bytes: u64 = 64 * MIB, SettingKind::bytes(0, TIB);
    /// Cache size for decompressed values of the value log. Largest cached value: `min(cache size / 64, 1
    /// MiB)`. 0: off; the page cache of the system still holds the files.
    value_cache_bytes: u64 = 64 * MIB, SettingKind::bytes(0, TIB);
    /// The first download of a value above 256 KiB (Rust client: 1 MiB) bypasses the page cache, and only a second one
    /// fills it. GC bypasses it, too. Turn this off if the disk is slow and most values are read twice. A file system
    /// without direct I/O always uses the page cache.
    direct_reads: bool = true, SettingKind::Switch;
    /// Memory for the newest changes, from which watchers read. A change takes its key and 28 bytes. A watcher that is
    /// further behind reads from the disk. 0: watching is off.
    change_list_bytes: u64 = 32 * MIB, SettingKind::bytes(0, 16 * GIB);
    /// Disk space for older changes, at most 1/50 of the disk. A watcher or feed that is further behind gets a gap.
    /// 0: none are kept, so a crash causes a gap, too.
    change_log_bytes: u64 = GIB, SettingKind::bytes(0, 64 * GIB);
    /// Time for which changes stay on the disk, and with them the names of deleted keys.
    change_log_age_ms: u64 = 7 * 86_400_000, SettingKind::millis(1_000, 365 * 86_400_000);
    /// Maximum number of open table files.
    open_tables_max: u64 = 512, SettingKind::count(1, 1 << 20);
    /// Maximum number of segment files that are open for reading. A file with direct reads counts twice.
    open_segments_max: u64 = 512, SettingKind::count(1, 1 << 20);
    /// Maximum number of parallel compactions, each on its own thread.
    compactions_max: u64 = 2, SettingKind::count(1, 64);
    /// Target size, values included, of the first non-empty level after level 0. Beyond it, compaction inserts a smaller
    /// level. To change it later, see `engine.accept_level_options`.
    base_bytes: u64 = 256 * MIB, SettingKind::bytes(1, TIB);
    /// Size ratio of a level to the next smaller one. To change it later, see `engine.accept_level_options`.
    level_multiplier: u64 = 10, SettingKind::count(2, 1_000);
    /// Allow a start with another `engine.base_bytes` or `engine.level_multiplier` than the data directory has stored.
    /// The node stores the new values, and compaction rewrites tables to fit.
    accept_level_options: bool = false, SettingKind::Switch;
    /// Number of newest log entries whose revisions stay readable, for the whole store and not per key.
    /// Overwritten and deleted values stay on the disk for as long. 0: none, unless `engine.keep_age_ms` is
    /// set. It has no effect on the versions of buckets, which `kvadmin bucket set --keep-versions` keeps.
    keep_versions: u64 = 0, SettingKind::count(0, i64::MAX as u64);
    /// Time for which past revisions stay readable, rounded up to whole seconds and measured in log time.
    /// Overwritten and deleted values stay on the disk for as long. If `engine.keep_versions` is also set, a
    /// revision is readable while either setting keeps it. 0: none.
    keep_age_ms: u64 = 0, SettingKind::millis(0, 7 * 86_400_000);
    /// Number of days for which the change-sets of the manifest stay, with the figures of each flush, compaction and GC
    /// job. `kvadmin manifest history` shows them. 0: only those of the manifest in use, without figures.
    manifest_history_days: u64 = 7, SettingKind::count(0, 3_650);
    /// Limit for that history, in percent of the disk. Above it, and if the disk runs low, the oldest part is deleted early.
    manifest_history_percent: u64 = 1, SettingKind::count(1, 100);
    /// Number of days in which the node reads each of its files once, to find damage. It repairs damage with copies from
    /// other nodes. 0: never.
    scrub_days: u64 = 14, SettingKind::count(0, 3_650);
    /// Compress values and table blocks with zstd, except where that saves nothing.
    compression: bool = true, SettingKind::Switch;
    /// Run garbage collection automatically. It frees the disk space of overwritten, deleted and expired
    /// values.
    gc: bool = true, SettingKind::Switch;
    /// Minimum percentage of garbage in a file before garbage collection rewrites it.
    gc_garbage_percent_min: u64 = 25, SettingKind::count(1, 99);
    /// Minimum age of a complete file before garbage collection may rewrite it. New values are overwritten
    /// most often, so waiting avoids copies.
    gc_age_ms: u64 = 10_000, SettingKind::millis(0, 86_400_000);
    /// Maximum copy rate of garbage collection, in bytes per second. Ignored when disk space is low. 0:
    /// unlimited.
    gc_bytes_per_second_max: u64 = 128 * MIB, SettingKind::bytes(0, TIB);
}

section! {
    /// Replication with Raft.
    RaftSettings at "raft.", |settings| &settings.raft, |settings| &mut settings.raft;

    /// Time between two heartbeats of the leader.
    heartbeat_ms: u64 = 100, SettingKind::millis(10, 60_000);
    /// Without a heartbeat, a follower starts an election after `raft.election_timeout_ms_max`, plus a random time
    /// between this minimum and that maximum: 1.5 to 2 s by default.
    election_timeout_ms_min: u64 = 500, SettingKind::millis(20, 600_000);
    /// Duration of the leader lease, and maximum of the random part of the election timeout.
    election_timeout_ms_max: u64 = 1_000, SettingKind::millis(20, 600_000);
    /// Answer linearizable reads without asking the followers, if a majority has confirmed the leader within 0.9 ×
    /// `raft.election_timeout_ms_max`, which must be equal on all nodes. Reads are faster, but may be stale if a clock
    /// stops or slows by more than 10 %, as in a suspended or migrated machine.
    lease_reads: bool = false, SettingKind::Switch;
    /// Limit of the log that is kept for slow or offline followers; one that needs older entries receives a transfer. With
    /// the default, the log may have any length while its garbage is below `max(1 GiB, min(live data / 20, free space / 4))`:
    /// its live values take no extra space. Any other value limits its length.
    retained_log_bytes: u64 = kv_replica::RETAINED_BYTES_DEFAULT, SettingKind::bytes(64 * KIB, TIB);
    /// Maximum rate at which a leader sends transfers, in bytes per second. 0: unlimited.
    snapshot_bytes_per_second_max: u64 = 128 * MIB, SettingKind::bytes(0, TIB);
}

section! {
    /// Cold values in object storage, or on value disks: see `docs/cold.md` and `docs/disks.md`.
    ColdSettings at "cold.", |settings| &settings.cold, |settings| &mut settings.cold;

    /// Object storage for files whose values are rarely read: `s3://bucket/path`, `gs://`, `az://`, or the absolute path
    /// of a directory. Credentials come from the environment: see `docs/cold.md`. Not set: no file moves.
    url: Option<StorageUrl> = None, SettingKind::Storage;
    /// File from `kvadmin key new` whose keys encrypt the objects; read at the start. If you lose it, you lose all cold values.
    /// A `cold.url` is either encrypted or plain. Not set: objects are plain, also the secret keys of S3 users in them.
    key_file: Option<PathBuf> = None, SettingKind::File;
    /// Files move while more than this percentage of the disk is used, or it is nearly full. 0: always.
    disk_percent: u64 = 70, SettingKind::count(0, 100);
    /// Minimum age of a file that moves. At most one hour while the disk is nearly full.
    age_ms: u64 = 7 * 86_400_000, SettingKind::millis(0, 3_650 * 86_400_000);
    /// Keeps files of shorter values on the disk, because each read of a cold value costs a request. A file moves if its mean
    /// value has this size, or if half of its live bytes are in values of this size or more.
    value_bytes_min: u64 = 16 * KIB, SettingKind::bytes(0, GIB);
    /// Disk space for cold values that were read. 0: a tenth of the disk. Value disks have no cache.
    cache_bytes: u64 = 0, SettingKind::bytes(0, 1 << 50);
    /// Maximum rate of uploads, in bytes per second. It is reached only on a nearly full disk. 0: unlimited.
    bytes_per_second_max: u64 = 64 * MIB, SettingKind::bytes(0, TIB);
    /// Time for which an unused object stays in `cold.url`. A copy of the data directory is usable for as long. Value disks
    /// delete such an object at once; there, this is the time for objects that the data directory does not know.
    deletion_delay_ms: u64 = 7 * 86_400_000, SettingKind::millis(1_000, 3_650 * 86_400_000);
    /// Time for which files are missing before the node fetches their values from other nodes. `kvadmin disk add`,
    /// `disk retire` and `scrub run` end the wait.
    refill_after_ms: u64 = 30 * 60_000, SettingKind::millis(0, 3_650 * 86_400_000);
    /// Time after which a value disk that does not answer counts as absent.
    disk_absent_after_ms: u64 = 60_000, SettingKind::millis(1_000, 86_400_000);
}

/// Returns all settings in the order of their declaration: first those without a section.
pub fn all() -> impl Iterator<Item = &'static Spec> {
    let sections = [
        TlsSettings::SPECS,
        LimitSettings::SPECS,
        WebSettings::SPECS,
        S3Settings::SPECS,
        EngineSettings::SPECS,
        RaftSettings::SPECS,
        ColdSettings::SPECS,
    ];
    Settings::SPECS.iter().chain(sections.into_iter().flatten())
}

impl Settings {
    /// Gives some settings the defaults for value disks, if there are any. `is_default` tells which keys are not set.
    pub(super) fn apply_defaults_of_value_disks(&mut self, is_default: &dyn Fn(&str) -> bool) {
        if self.value_dirs.is_empty() {
            return;
        }
        for (key, value, default) in [
            ("cold.age_ms", &mut self.cold.age_ms, 0),
            ("cold.bytes_per_second_max", &mut self.cold.bytes_per_second_max, 0),
            ("engine.segment_bytes_max", &mut self.engine.segment_bytes_max, 512 * MIB),
        ] {
            if is_default(key) {
                *value = default;
            }
        }
    }
}

impl TlsSettings {
    /// Returns true if the node uses TLS.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.cert.is_some()
    }
}

impl LimitSettings {
    /// Returns the limits in the form that is sent to clients.
    #[must_use]
    pub fn wire(&self) -> kv_api::Limits {
        kv_api::Limits {
            key_bytes_max: self.key_bytes_max,
            value_bytes_max: self.value_bytes_max,
            batch_bytes_max: self.batch_bytes_max,
            batch_ops_max: self.batch_ops_max,
            page_bytes_max: self.page_bytes_max,
            // For replies. `request_bytes_max` is the limit of requests.
            frame_bytes_max: REPLY_BYTES_MAX,
        }
    }

    /// Returns the maximum size of the frame of a request within these limits.
    #[must_use]
    pub fn request_bytes_max(&self) -> u32 {
        u32::try_from(self.wire().frame_bytes_needed().next_multiple_of(MIB)).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_limits_equal_those_of_the_protocol() {
        let (settings, wire) = (LimitSettings::default(), kv_api::Limits::default());
        assert_eq!(settings.request_bytes_max(), wire.frame_bytes_max);
        assert_eq!(settings.wire(), kv_api::Limits { frame_bytes_max: REPLY_BYTES_MAX, ..wire });
    }

    #[test]
    fn requests_within_the_largest_limits_fit_into_a_frame() {
        let limits = LimitSettings {
            value_bytes_max: 511 << 20,
            batch_bytes_max: 512 << 20,
            page_bytes_max: 512 << 20,
            ..LimitSettings::default()
        };
        Settings { limits: limits.clone(), ..Settings::default() }.validate().unwrap();
        limits.wire().validate().unwrap();
        assert_eq!(limits.request_bytes_max(), REPLY_BYTES_MAX);
    }
}
