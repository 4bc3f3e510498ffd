//! Tests of layers, sources and all error messages.

use std::collections::BTreeMap;

use super::*;

/// Loads settings from the text of a file, variables and flags. Does not use the environment of the process.
fn try_load(file: &str, env: &[(&str, &str)], flags: &[&str]) -> Result<Loaded, ConfigError> {
    let args = Args::parse(std::iter::once(&"kvnode").chain(flags)).unwrap();
    let env = env.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
    merge_layers(&args, env, Some(&ConfigFile::in_memory("kvnode.toml", file)))
}

fn loaded(file: &str, env: &[(&str, &str)], flags: &[&str]) -> Loaded {
    try_load(file, env, flags).unwrap()
}

/// Returns the error of loading or validating these settings.
fn error_of(file: &str, env: &[(&str, &str)], flags: &[&str]) -> String {
    match try_load(file, env, flags) {
        Ok(loaded) => loaded.validate().unwrap_err().to_string(),
        Err(e) => e.to_string(),
    }
}

/// Returns the error of a file with this text.
fn file_error(text: &str) -> String {
    error_of(text, &[], &[])
}

/// Returns the error of these flags.
fn flags_error(flags: &[&str]) -> String {
    error_of("", &[], flags)
}

#[test]
fn without_any_setting_the_defaults_apply() {
    let loaded = loaded("", &[("PATH", "/bin"), ("KVADMIN_ENDPOINTS", "x")], &[]);
    assert_eq!(loaded.settings, Settings::default());
    assert!(all().all(|spec| *loaded.origins.of(spec.key) == Origin::Default));
    loaded.validate().unwrap();
}

#[test]
fn defaults_that_scripts_rely_on_stay_as_they_are() {
    let settings = Settings::default();
    assert_eq!(settings.data_dir.to_str(), Some("kvnode-data"));
    assert_eq!(settings.listen.to_string(), "127.0.0.1:7400");
    assert_eq!(settings.http.to_string(), "127.0.0.1:7480");
    assert_eq!(settings.node_id, 1);
}

#[test]
fn each_layer_overrides_the_one_before_and_the_source_is_remembered() {
    // The file sets ports and node number to 2, the environment to 3, and the flag to 4.
    let file = "\nhttp = '127.0.0.1:2'\nlisten = '127.0.0.1:2'\nnode_id = 2\n[raft]\nheartbeat_ms = 50\n";
    let env = [("KVNODE_LISTEN", "127.0.0.1:3"), ("KVNODE_NODE_ID", "3")];
    let loaded = loaded(file, &env, &["--node-id", "4"]);
    let settings = &loaded.settings;
    assert_eq!(settings.http.port(), 2);
    assert_eq!(settings.listen.port(), 3);
    assert_eq!(settings.node_id, 4);
    assert_eq!(settings.raft.heartbeat_ms, 50);
    let origin = |key| loaded.origins.of(key).to_string();
    assert_eq!(origin("http"), "kvnode.toml:2");
    assert_eq!(origin("listen"), "environment KVNODE_LISTEN");
    assert_eq!(origin("node_id"), "flag --node-id");
    assert_eq!(origin("raft.heartbeat_ms"), "kvnode.toml:6");
    assert_eq!(origin("data_dir"), "default");
}

#[test]
fn every_setting_can_be_set_by_its_variable_and_in_the_file() {
    // For each setting, a value other than its default.
    let values: BTreeMap<&str, &str> = all()
        .map(|spec| {
            let value = match spec.kind {
                SettingKind::Directory | SettingKind::File => "elsewhere",
                SettingKind::Address | SettingKind::Addresses => "localhost:99",
                SettingKind::Members => "1=localhost:99",
                SettingKind::Hosts => "kv.example",
                SettingKind::Origins => "http://localhost:99",
                SettingKind::Switch if spec.show(&Settings::default()).as_deref() == Some("false") => "true",
                SettingKind::Switch => "false",
                SettingKind::Storage => "/mnt/cold",
                SettingKind::Level => "debug",
                SettingKind::Count { .. } => "9",
                SettingKind::Bytes { .. } => "300KiB",
                SettingKind::Millis { .. } => "1777",
                SettingKind::Name | SettingKind::Names | SettingKind::Secret => "some-name",
            };
            // 300 KiB is more than the maximum of this setting.
            (spec.key, if spec.key == "limits.key_bytes_max" { "3 KB" } else { value })
        })
        .collect();
    let defaults = Settings::default();
    // Secrets are never shown, and their files must exist.
    for spec in
        all().filter(|spec| !["s3.secret_key", "s3.webhook"].iter().any(|key| spec.key.starts_with(key)))
    {
        let value = values[spec.key];
        let by_env = loaded("", &[(&spec.variable(), value)], &[]);
        assert_ne!(spec.show(&by_env.settings), spec.show(&defaults), "{}", spec.key);
        assert_eq!(by_env.origins.of(spec.key), &Origin::Environment(spec.variable()));
        let shown = spec.show(&by_env.settings).unwrap();
        let by_file = loaded(&format!("{} = {shown}", spec.key), &[], &[]);
        assert_eq!(by_file.settings, by_env.settings, "{}", spec.key);
        assert_eq!(by_file.origins.of(spec.key).to_string(), "kvnode.toml:1");
    }
}

const KEY: [(&str, &str); 2] = [("KVNODE_S3_ACCESS_KEY", "app"), ("KVNODE_S3_SECRET_KEY", "12345678")];

#[test]
fn key_requires_tokens_unless_the_operator_says_otherwise() {
    assert!(loaded("", &KEY, &[]).settings.require_tokens);
    assert!(!loaded("require_tokens = false", &KEY, &[]).settings.require_tokens);
    assert!(!loaded("s3.buckets = ['shop']", &[], &[]).settings.require_tokens);
}

/// Catches: a password in the output of `--print-config`, or in the message about a typing error.
#[test]
fn secret_key_is_never_shown() {
    let loaded = loaded("", &KEY, &[]);
    assert!(loaded.to_toml().contains("# secret_key is set, and never shown"));
    let mistakes = [
        "= 12345678",
        "= 1234567x",
        "= '1234567'",
        "= '12345678",
        ": 12345678",
        "_file = '12345678'",
        "x = '12345678'",
    ];
    let errors = mistakes.map(|rest| file_error(&format!("[s3]\nsecret_key{rest}")));
    let shown = format!("{} {loaded:?} {errors:?}", loaded.to_toml());
    assert!(!shown.contains("1234567"), "{shown}");
}

/// Catches: a URL or a token in the output of `--print-config`, or in the message about a typing error.
#[test]
fn webhooks_and_their_tokens_are_never_shown() {
    let loaded =
        loaded("[s3]\nwebhooks = ['a=http://h/1234567?b=c']\nwebhook_tokens = 'a=1234567=='", &[], &[]);
    loaded.validate().unwrap();
    assert_eq!(loaded.settings.s3.webhook_tokens.0["a"], "1234567==");
    assert!(loaded.to_toml().contains("# webhooks is set, and never shown"));
    assert!(loaded.to_toml().contains("# secret_key is not set"));
    let mistakes = [
        ("s = http://h/1234567", "quotes"),
        ("s = 1234567", "quotes"),
        ("s = 'http://h/1234567?b=c'", "entry 1 is not NAME=VALUE"),
        ("s = 'a=h:80/1234567'", "a needs a URL"),
        ("s = 'a=http://h/1234567,a=http://h'", "entry 2 repeats a name"),
        ("s_file = 'a=http://h/1234567'", "cannot read this file"),
        ("_tokens = '1234567=='", "a name that s3.webhooks lacks"),
        ("_tokens = 'a=1234567ä'\nwebhooks = 'a=http://h'", "printable ASCII"),
        ("_tokens = 'a=b'\nwebhooks = 'a=http://u:1234567@h'", "remove one of them"),
    ];
    let mut shown = format!("{} {loaded:?}", loaded.to_toml());
    for (rest, expected) in mistakes {
        let error = file_error(&format!("[s3]\nwebhook{rest}"));
        assert!(error.contains(expected), "{error}");
        shown += &error;
    }
    assert!(!shown.contains("1234567"), "{shown}");
}

#[test]
fn number_and_names_of_webhooks_are_limited() {
    let is_valid = |text: String| text.parse::<WebhookSecrets>().is_ok();
    assert_eq!(
        [32, 33].map(|count| is_valid((0..count).map(|n| format!("{n}=x\n")).collect::<Vec<_>>().concat())),
        [true, false]
    );
    assert_eq!([0, 64, 65].map(|bytes| is_valid("a".repeat(bytes) + "=x")), [false, true, false]);
}

/// Catches: a node that starts open, or without encryption, because a template has an unset variable.
#[test]
fn empty_protection_is_refused_in_each_layer() {
    let protects = |key: &str| key.starts_with("tls.") || key.contains("_key") || key.ends_with("key_file");
    for spec in all().filter(|spec| protects(spec.key) && spec.kind.value_name() != "SIZE") {
        let mut errors =
            vec![error_of("", &[(&spec.variable(), "")], &[]), file_error(&format!("{} = ''", spec.key))];
        errors.extend(spec.flag.map(|flag| error_of("", &[], &[&format!("--{flag}=")])));
        assert!(errors.iter().all(|error| error.contains(&format!("{}: is empty", spec.key))), "{errors:?}");
    }
}

/// Catches: an open store for an operator who has only changed the image.
#[test]
fn variable_of_minio_needs_a_key_or_a_decision() {
    for name in ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD_FILE", "MINIO_SECRET_KEY"] {
        let minio = [(name, "app")];
        assert!(
            error_of("", &minio, &[]).starts_with(&format!("environment {name}: s3.access_key: is not set"))
        );
        loaded("", &[&minio[..], &KEY].concat(), &[]);
        loaded("require_tokens = false", &minio, &[]);
    }
}

#[test]
fn incomplete_key_and_invalid_names_are_refused() {
    assert!(error_of("", &KEY[..1], &[]).starts_with("s3.secret_key (default): is not set"));
    assert!(error_of("", &KEY[1..], &[]).starts_with("s3.access_key (default): is not set"));
    assert!(error_of("s3.secret_key_file = 'f'", &KEY, &[]).contains("remove one of them"));
    assert!(file_error("s3.access_key = 'anonymous'").contains("choose another name"));
    assert!(file_error("s3.buckets = 'shop,Logs'").contains("\"Logs\": the name of a bucket"));
    assert_eq!(
        [7, 8, 1024, 1025].map(|count| "ä".repeat(count).parse::<Password>().is_ok()),
        [false, true, true, false]
    );
    assert_eq!([100, 101].map(|count| "shop,".repeat(count).parse::<BucketNames>().is_ok()), [true, false]);
}

/// Catches: a cache of 64 bytes that was meant to have 64 MiB.
#[test]
fn size_that_seems_to_lack_its_unit_gets_a_warning() {
    let warning = |file| loaded(file, &[], &[]).warning;
    assert!(warning("engine.block_cache_bytes = 64").unwrap().contains("block_cache_bytes: 64 has no unit"));
    for file in
        ["engine.block_cache_bytes = '64Mi'", "engine.block_cache_bytes = 0", "limits.key_bytes_max = 64"]
    {
        assert_eq!(warning(file), None, "{file}");
    }
}

#[test]
fn long_time_and_pattern_of_disks_are_explained() {
    assert!(file_error("engine.keep_age_ms = '30d'").ends_with("milliseconds, so at most 7days"));
    assert!(file_error("data_dir = 'disk{1...2}'").contains("is one folder"));
    assert_eq!(loaded("data_dir = '{data}'", &[], &[]).warning, None);
}

#[test]
fn sizes_are_numbers_or_texts() {
    for text in ["65536", "'64KiB'", "'65536'", "'64 kib'", "0x10000", "65_536"] {
        let loaded = loaded(&format!("engine.group_bytes_max = {text}"), &[], &[]);
        assert_eq!(loaded.settings.engine.group_bytes_max, 65536, "{text}");
    }
}

#[test]
fn a_cluster_is_a_text_or_an_array_and_an_empty_text_unsets_it() {
    let text = loaded("initial_cluster = '1=a:1,2=b:2'", &[], &[]).settings;
    let array = loaded("initial_cluster = ['1=a:1', '2=b:2']", &[], &[]).settings;
    assert_eq!(text, array);
    assert_eq!(text.initial_cluster.unwrap().members().len(), 2);
    let unset = loaded("initial_cluster = '1=a:1'", &[("KVNODE_INITIAL_CLUSTER", "")], &[]);
    assert_eq!(unset.settings.initial_cluster, None);
    assert_eq!(unset.origins.of("initial_cluster").to_string(), "environment KVNODE_INITIAL_CLUSTER");
}

#[test]
fn a_printed_configuration_gives_the_same_settings_again() {
    let env = [
        ("KVNODE_DATA_DIR", "a \"strange\\\" näme\n#"),
        ("KVNODE_ENGINE_MEMTABLE_FLUSH_BYTES", "123456789"),
        ("KVNODE_ENGINE_COMPRESSION", "false"),
        ("KVNODE_LOG_LEVEL", "trace"),
        ("KVNODE_LIMITS_PAGE_BYTES_MAX", "1MiB"),
    ];
    for (env, flags) in [
        (&[][..], &[][..]),
        (&env[..], &["--initial-cluster", "1=[::1]:1,2=b:2", "--join", "h:1", "--insecure-plaintext"][..]),
    ] {
        let first = loaded("", env, flags);
        let second = loaded(&first.to_toml(), &[], &[]);
        assert_eq!(first.settings, second.settings);
    }
}

/// Catches: a printed file that turns a default into a choice of the operator, or that loses such a choice.
#[test]
fn a_store_begins_closed_beyond_loopback_also_from_a_printed_configuration() {
    for (file, is_required, is_by_default) in [
        ("", false, false),
        ("require_tokens = true", true, false),
        ("listen = '0.0.0.0:1'", true, true),
        ("listen = '0.0.0.0:1'\nrequire_tokens = false", false, false),
    ] {
        let settings = loaded(&loaded(file, &[], &[]).to_toml(), &[], &[]).settings;
        assert_eq!(
            (settings.require_tokens, settings.is_closed_by_default),
            (is_required, is_by_default),
            "{file}"
        );
    }
}

#[test]
fn a_printed_configuration_says_where_each_value_comes_from() {
    let file = "[engine]\ncompression = false\n";
    let text = loaded(file, &[("KVNODE_HTTP", "localhost:0")], &["--node-id=7"]).to_toml();
    for line in [
        r#"data_dir = "kvnode-data"  # default"#,
        r#"http = "localhost:0"  # environment KVNODE_HTTP"#,
        "node_id = 7  # flag --node-id",
        "# join is not set  # default",
        "[engine]",
        r#"memtable_flush_bytes = "64MiB"  # default"#,
        "compression = false  # file kvnode.toml",
    ] {
        assert!(text.lines().any(|other| other == line), "{line}\nis not in\n{text}");
    }
}

#[test]
fn a_file_name_cannot_break_out_of_its_comment() {
    let args = Args::parse(["kvnode"]).unwrap();
    let file = ConfigFile::in_memory("a\nnode_id = 9", "node_id = 2");
    let first = merge_layers(&args, [], Some(&file)).unwrap();
    assert_eq!(loaded(&first.to_toml(), &[], &[]).settings.node_id, 2);
}

#[test]
fn an_unknown_name_in_the_file_is_an_error_that_suggests_another() {
    assert_eq!(
        file_error("\n\nlistn = 'x'"),
        r#"kvnode.toml:3: unknown setting "listn"; did you mean listen?"#
    );
    assert_eq!(
        file_error("[engine]\n\nmemtable_flush_byts = 1"),
        r#"kvnode.toml:3: unknown setting "engine.memtable_flush_byts"; did you mean engine.memtable_flush_bytes?"#
    );
    assert_eq!(
        file_error("memtable_flush_bytes = 1"),
        r#"kvnode.toml:1: unknown setting "memtable_flush_bytes"; did you mean engine.memtable_flush_bytes?"#
    );
    assert_eq!(
        file_error("node_id = 1\n[enginee]\nx = 1"),
        r#"kvnode.toml:2: unknown section "enginee"; did you mean engine?"#
    );
    assert_eq!(
        file_error("colour = 1"),
        r#"kvnode.toml:1: unknown setting "colour"; `kvnode --print-config` lists all settings"#
    );
    assert_eq!(
        file_error("raft = 3"),
        r#"kvnode.toml:1: unknown setting "raft": it is a section, to be written as [raft]"#
    );
}

/// Catches: "did you mean require_tokens?" for a line that says `require_tokens`.
#[test]
fn a_setting_in_a_wrong_section_is_an_error_that_names_its_place() {
    for (line, key, place) in [
        ("require_tokens = true", "tls.require_tokens", "above the first section"),
        ("gc = false", "tls.gc", "below [engine]"),
        ("engine.gc = false", "tls.engine", "above the first section"),
    ] {
        assert_eq!(
            file_error(&format!("[tls]\n{line}")),
            format!(
                "kvnode.toml:2: unknown setting {key:?}; the line is in the section [tls]: move it {place}"
            )
        );
    }
}

/// Catches: a number or a switch that is refused because a template has put it in quotes.
#[test]
fn numbers_and_switches_may_be_in_quotes() {
    let quoted = "node_id = '2'\nlearner = 'true'\n[engine]\nkeep_age_ms = '60000'\ngc = 'false'";
    assert_eq!(loaded(quoted, &[], &[]).settings, loaded(&quoted.replace('\'', ""), &[], &[]).settings);
}

#[test]
fn a_malformed_file_is_an_error_with_its_line() {
    assert!(file_error("node_id = 1\nlisten = \n").starts_with("kvnode.toml:2: "));
    let twice = file_error("node_id = 1\nnode_id = 2\n");
    assert!(twice.starts_with("kvnode.toml:2: ") && twice.contains("duplicate key"), "{twice}");
    assert!(!file_error("a = [1,\n{").contains('\n'));
}

#[test]
fn a_wrong_type_in_the_file_is_an_error_that_names_line_and_key() {
    for (text, why) in [
        ("node_id = 'x'", r#"node_id: expected a whole number, found the string "x""#),
        ("node_id = '-1'", r#"node_id: expected a whole number, found the string "-1""#),
        ("node_id = -1", "node_id: expected a whole number, found the integer -1"),
        ("node_id = 1.5", "node_id: expected a whole number, found the number 1.5"),
        ("node_id = true", "node_id: expected a whole number, found the boolean true"),
        ("node_id = []", "node_id: expected a whole number, found an array"),
        ("node_id = [1]", "node_id: expected a whole number, found an array"),
        ("node_id = {}", "node_id: expected a whole number, found a table"),
        ("node_id = 1979-05-27", "node_id: expected a whole number, found a date"),
        (
            "node_id = 99999999999999999999",
            "node_id: expected a whole number, found the integer 99999999999999999999, which is too large",
        ),
        ("listen = 7400", "listen: expected HOST:PORT, found the integer 7400"),
        ("listen = '7400'", r#"listen: expected HOST:PORT, found "7400""#),
        ("data_dir = ''", r#"data_dir: expected a path, found """#),
        (
            "insecure_plaintext = 'yes'",
            r#"insecure_plaintext: expected true or false, found the string "yes""#,
        ),
        (
            "log_level = 'loud'",
            r#"log_level: expected one of off, error, warn, info, debug, trace, found "loud""#,
        ),
        ("advertise = ['a:1']", "advertise: expected HOST:PORT, found an array"),
        ("join = 1", "join: expected HOST:PORT,..., found the integer 1"),
        ("initial_cluster = 1", "initial_cluster: expected ID=HOST:PORT,..., found the integer 1"),
        ("initial_cluster = ['1']", r#"initial_cluster: expected a list of ID=HOST:PORT, found "1""#),
        (
            "raft.heartbeat_ms = '0.5'",
            r#"raft.heartbeat_ms: expected a whole number of milliseconds, or a time such as "5s", found the string "0.5""#,
        ),
        (
            "engine.log_flush_bytes = false",
            r#"engine.log_flush_bytes: expected a number of bytes such as 65536 or "64MiB", found the boolean false"#,
        ),
    ] {
        assert_eq!(file_error(text), format!("kvnode.toml:1: {why}"), "{text}");
    }
}

#[test]
fn a_value_out_of_range_is_refused_with_the_range() {
    assert_eq!(
        file_error("raft.heartbeat_ms = 5"),
        "kvnode.toml:1: raft.heartbeat_ms: 5 is out of range: 10 to 60000 milliseconds"
    );
    assert_eq!(
        file_error("limits.key_bytes_max = '65KiB'"),
        "kvnode.toml:1: limits.key_bytes_max: 65KiB is out of range: 1 to 64KiB"
    );
    assert!(flags_error(&["--node-id=0"]).starts_with("flag --node-id: node_id: 0 is out of range: 1 to "));
    let mut settings = Settings::default();
    settings.limits.batch_ops_max = 70_000;
    assert_eq!(
        settings.validate(),
        Err(Invalid { key: "limits.batch_ops_max", why: "70000 is out of range: 1 to 65535".into() })
    );
}

#[test]
fn variables_are_checked_like_settings_in_the_file() {
    let env_error = |name, value| error_of("", &[(name, value)], &[]);
    assert_eq!(
        env_error("KVNODE_LISTN", "x"),
        "environment KVNODE_LISTN: unknown setting; did you mean KVNODE_LISTEN?"
    );
    assert_eq!(
        env_error("KVNODE_MEMTABLE", "x"),
        "environment KVNODE_MEMTABLE: unknown setting; `kvnode --print-config` lists all settings"
    );
    assert_eq!(
        env_error("KVNODE_NODE_ID", "x"),
        r#"environment KVNODE_NODE_ID: node_id: expected a whole number, found "x""#
    );
    assert_eq!(
        env_error("KVNODE_ENGINE_COMPRESSION", "yes"),
        r#"environment KVNODE_ENGINE_COMPRESSION: engine.compression: expected true or false, found "yes""#
    );
    assert_eq!(
        env_error("KVNODE_NODE_ID", "99999999999999999999"),
        r#"environment KVNODE_NODE_ID: node_id: "99999999999999999999" is too large"#
    );
}

#[test]
fn a_service_link_of_kubernetes_is_no_setting() {
    loaded("", &[("KVNODE_SERVICE_HOST", "10.0.0.1"), ("KVNODE_PORT", "tcp://10.0.0.1:7400")], &[]);
}

#[cfg(unix)]
#[test]
fn a_variable_that_is_not_utf_8_is_refused() {
    use std::os::unix::ffi::OsStringExt;
    let args = Args::parse(["kvnode"]).unwrap();
    let env = [("KVNODE_DATA_DIR".into(), OsString::from_vec(vec![0xff]))];
    let e = merge_layers(&args, env, None).unwrap_err();
    assert_eq!(e.to_string(), "environment KVNODE_DATA_DIR: data_dir: is not UTF-8");
}

#[test]
fn plaintext_on_a_reachable_address_is_refused_with_the_remedies() {
    for (flag, key) in [("--listen", "listen"), ("--http", "http")] {
        for address in ["0.0.0.0:7401", "10.1.2.3:7401", "[::]:7401", "node1:7401"] {
            assert_eq!(
                flags_error(&[flag, address]),
                format!(
                    "{key} (flag {flag}): {address} can be reached from other machines: turn on TLS \
                     (--tls-cert, --tls-key, --tls-ca), bind to loopback (127.0.0.1:7401), or pass \
                     --insecure-plaintext to allow access for everyone on that network"
                )
            );
            loaded("", &[], &[flag, address, "--insecure-plaintext"]).validate().unwrap();
        }
        loaded("", &[], &[flag, "localhost:0"]).validate().unwrap();
        loaded("", &[], &[flag, "[::1]:0"]).validate().unwrap();
    }
}

/// Catches: a node that uses plaintext because one of its settings for TLS is missing.
#[test]
fn tls_needs_all_three_files_and_allows_every_address() {
    let files = ["--tls-cert=c", "--tls-key=k", "--tls-ca=a"];
    loaded("", &[], &[&files[..], &["--listen=0.0.0.0:7400", "--http=0.0.0.0:7480"]].concat())
        .validate()
        .unwrap();
    loaded("[tls]\ncert = 'c'\nkey = 'k'", &[("KVNODE_TLS_CA", "a")], &[]).validate().unwrap();
    for (missing, name) in ["tls.cert", "tls.key", "tls.ca"].into_iter().enumerate() {
        let others: Vec<&str> = (0..3).filter(|n| *n != missing).map(|n| files[n]).collect();
        assert_eq!(
            flags_error(&others),
            format!(
                "{name} (default): is not set: TLS needs tls.cert, tls.key and tls.ca; `kvadmin certs create` \
                 makes the files"
            )
        );
    }
}

#[test]
fn initial_cluster_must_list_this_node_with_its_address() {
    let cluster = |list| flags_error(&["--initial-cluster", list]);
    assert_eq!(
        cluster("2=127.0.0.1:7400"),
        "initial_cluster (flag --initial-cluster): does not contain node_id 1, only 2: change node_id or the list"
    );
    assert_eq!(
        cluster("1=127.0.0.1:7401"),
        "initial_cluster (flag --initial-cluster): lists node 1 at 127.0.0.1:7401, but listen is \
         127.0.0.1:7400: make the addresses equal, or set advertise"
    );
    loaded("", &[], &["--initial-cluster", "1=127.0.0.1:7400"]).validate().unwrap();
    loaded("", &[], &["--initial-cluster", "1=127.0.0.1:7400,2=127.0.0.1:7401"]).validate().unwrap();
    let wildcard = ["--listen=0.0.0.0:7400", "--insecure-plaintext", "--initial-cluster=1=node1:7400"];
    loaded("", &[], &wildcard).validate().unwrap();
    let other_port = ["--listen=0.0.0.0:7400", "--insecure-plaintext", "--initial-cluster=1=node1:7401"];
    assert!(flags_error(&other_port).contains("but listen is 0.0.0.0:7400"));
}

#[test]
fn a_joining_node_needs_an_address_that_the_others_can_reach() {
    loaded("secret_file = 'key'", &[], &["--join", "10.0.0.1:7400,10.0.0.2:7400", "--learner"])
        .validate()
        .unwrap();
    assert!(flags_error(&["--join", "127.0.0.1:1,10.0.0.2:7400"]).contains("--secret-file cluster.key"));
    assert!(flags_error(&["--join", "127.0.0.1:7400"]).contains("contains only this node's own address"));
    assert!(flags_error(&["--learner"]).contains("add join"));
    let wildcard =
        ["--listen=0.0.0.0:7400", "--insecure-plaintext", "--secret-file=key", "--join=10.0.0.1:7400"];
    assert!(flags_error(&wildcard).contains("give HOST:PORT"));
    loaded("", &[], &[&wildcard[..], &["--advertise=10.0.0.2:7400"]].concat()).validate().unwrap();
    assert!(flags_error(&["--advertise=0.0.0.0:7400"]).contains("is a wildcard address"));
    let listed = ["--initial-cluster=1=127.0.0.1:7400", "--advertise=10.0.0.2:7400"];
    assert!(flags_error(&listed).contains("differs from the address of this node"));
    assert!(
        flags_error(&["--initial-cluster=1=127.0.0.1:7400", "--join=127.0.0.1:1"])
            .contains("together with join")
    );
}

#[test]
fn values_that_do_not_go_together_are_refused() {
    assert_eq!(
        flags_error(&["--http", "127.0.0.1:7400"]),
        "http (flag --http): 127.0.0.1:7400 is also the address of listen; they must differ"
    );
    loaded("", &[], &["--http=127.0.0.1:0", "--listen=127.0.0.1:0"]).validate().unwrap();
    assert_eq!(
        file_error("limits.batch_bytes_max = 1000"),
        "limits.batch_bytes_max (kvnode.toml:1): 1000 is too small for one largest key and value: set it to at \
         least 67174400, or lower limits.value_bytes_max"
    );
    assert_eq!(
        file_error("[engine]\nsegment_bytes_min = '256MiB'"),
        "engine.segment_bytes_min (kvnode.toml:2): 268435456 is more than engine.segment_bytes_max, 134217728"
    );
    assert_eq!(
        file_error("raft.election_timeout_ms_max = 500"),
        "raft.election_timeout_ms_min (default): 500 is not less than raft.election_timeout_ms_max, 500"
    );
    assert_eq!(
        file_error("raft.heartbeat_ms = 251"),
        "raft.heartbeat_ms (kvnode.toml:1): 251 is more than half of raft.election_timeout_ms_min, 500: one late \
         heartbeat would start an election"
    );
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let e = ConfigFile::read(Path::new("no-such-directory/kvnode.toml")).unwrap_err();
    let text = e.to_string();
    assert!(text.starts_with("cannot read the configuration file no-such-directory/kvnode.toml: "), "{text}");
}

/// Catches: objects that are lost with the working directory, or fill the disk that they should free.
#[test]
fn a_directory_for_cold_files_is_absolute_and_outside_of_the_data() {
    let validate =
        |url| loaded("", &[("KVNODE_COLD_URL", url)], &["--data-dir=/srv/data"]).settings.validate();
    for url in ["", "s3://bucket/path", "/srv/data-cold", "file:///mnt/cold"] {
        validate(url).unwrap();
    }
    for (url, why) in [
        ("bucket/path", "no absolute path"),
        ("/srv/data/cold", "is in the data directory"),
        ("/srv/other/../data/cold", "is in the data directory"),
    ] {
        let invalid = validate(url).unwrap_err();
        assert!(invalid.key == "cold.url" && invalid.why.contains(why), "{invalid:?}");
    }
}

/// Catches: a list whose environment form differs from the file; a default of object storage on value disks.
#[test]
fn value_disks_change_only_the_defaults() {
    let by_file = loaded("value_dirs = ['/mnt/d1/', '/mnt/d2']\ncold.age_ms = 7", &[], &[]);
    let variables = [("KVNODE_VALUE_DIRS", "\"/mnt/d1, /mnt/d2\""), ("KVNODE_COLD_AGE_MS", "7")];
    assert_eq!(loaded("", &variables, &[]).settings, by_file.settings);
    assert_eq!(loaded(&by_file.to_toml(), &[], &[]).settings, by_file.settings);
    let Settings { cold, engine, .. } = by_file.settings;
    assert_eq!((cold.age_ms, cold.bytes_per_second_max, engine.segment_bytes_max), (7, 0, 512 << 20));
    assert_eq!(loaded("value_dirs = []", &[], &[]).settings, Settings::default());
}

#[test]
fn names_end_in_their_unit() {
    for spec in all() {
        // Words such as `_max` may follow the unit.
        let key = spec.key.replace('.', "_");
        let has = |unit: &str| key.ends_with(unit) || key.contains(&format!("{unit}_"));
        assert_eq!(has("_bytes"), matches!(spec.kind, SettingKind::Bytes { .. }), "{}", spec.key);
        assert_eq!(has("_ms"), matches!(spec.kind, SettingKind::Millis { .. }), "{}", spec.key);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "documentation is no data directory")]
fn committed_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/config.md");
    if std::env::var_os("KV_BLESS").is_some() {
        std::fs::write(path, reference()).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap_or_default();
    let renew = "KV_BLESS=1 cargo test -p kvnode --lib reference";
    assert!(written == reference(), "docs/config.md is out of date: run {renew}");
}
