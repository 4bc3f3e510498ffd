//! Settings of a node, and the source of each value.
//!
//! Values come from four layers: built-in defaults, the file of `--config`, the environment (`KVNODE_*`),
//! flags. Each layer overrides the previous ones. All layers pass raw values to the same typed setters, so
//! the same rules apply to all. An error names the source: file and line, variable or flag.
//!
//! Each setting is declared once, in `settings.rs`. Parsing, printing, suggestions, `--help` and
//! `docs/config.md` use this declaration.

mod address;
mod layers;
mod s3_key;
mod settings;
mod source;
mod user_text;
mod validate;
mod value;
mod webhooks;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use kv_vfs::{RealVfs, Vfs as _};

pub use address::{
    Address, AddressError, Addresses, Cluster, ClusterError, ConfiguredMember, WebHosts, WebOrigins,
};
pub use kv_api::units::{parse_size, show_size};
pub use layers::{Args, ConfigFile, Task, manual};
pub use s3_key::{AccessKey, BucketNames, Password};
pub use settings::{
    ColdSettings, EngineSettings, LimitSettings, RaftSettings, S3Settings, Settings, Spec, TlsSettings,
    WebSettings, all,
};
pub use source::{ConfigError, Origin, Origins};
pub use validate::Invalid;
pub use value::{LogLevel, SettingKind};
pub use webhooks::WebhookSecrets;

use value::{Raw, SettingValue};

/// Variables that give MinIO its access key. An operator who has only changed the image still has them.
const MINIO_KEYS: [&str; 4] =
    ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD", "MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];

/// Settings with the origin of each value. Not yet validated: see [`Loaded::validate`].
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The values.
    pub settings: Settings,
    /// Source of each setting.
    pub origins: Origins,
    /// Warning if `data_dir` is used exactly as typed, although it has quotes, blanks, `~` or a pattern. Also if it
    /// overrides another directory.
    pub warning: Option<String>,
}

impl Loaded {
    /// Checks the ranges, and that the values fit together. The error names the source of the wrong value.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.settings.validate().map_err(|Invalid { key, why }| ConfigError::Invalid {
            key,
            at: self.origins.of(key).clone(),
            why,
        })
    }

    /// Returns the settings as a TOML file, with the effect and the source of each in comments. Loading this file
    /// gives the same settings, except for secrets.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut out = String::from("# Effective settings, and the source of each.\n");
        let mut last_section = "";
        for spec in all() {
            let (section, name) = spec.section_and_name();
            if section != last_section {
                last_section = section;
                let _ = writeln!(out, "\n[{section}]");
            }
            let origin = printable(&self.origins.of(spec.key).label());
            let _ = writeln!(out, "\n# {}", spec.effect());
            let _ = match spec.show(&self.settings) {
                // In a settings file, either value would mean more than this default.
                Some(value)
                    if spec.key == "require_tokens" && *self.origins.of(spec.key) == Origin::Default =>
                {
                    writeln!(out, "#{name} = {value}  # {origin}")
                }
                Some(value) => writeln!(out, "{name} = {value}  # {origin}"),
                None if (spec.field)(&self.settings).has_secret() => {
                    writeln!(out, "# {name} is set, and never shown  # {origin}")
                }
                None => writeln!(out, "# {name} is not set  # {origin}"),
            };
        }
        out
    }
}

/// Loads the settings: defaults, overridden by the file of `--config`, then by `env`, then by the flags in
/// `args`.
pub fn load(args: &Args, env: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Loaded, ConfigError> {
    let file = args.config.as_deref().map(|path: &Path| ConfigFile::read(path)).transpose()?;
    merge_layers(args, env, file.as_ref())
}

/// Loads the settings like [`load`], from a file that was already read.
fn merge_layers(
    args: &Args,
    env: impl IntoIterator<Item = (OsString, OsString)>,
    file: Option<&ConfigFile>,
) -> Result<Loaded, ConfigError> {
    let env: Vec<_> = env.into_iter().collect();
    let home = env.iter().find(|(name, _)| name == "HOME").map(|(_, home)| PathBuf::from(home));
    let minio_key = env
        .iter()
        .filter_map(|(name, _)| name.to_str())
        .find(|name| MINIO_KEYS.contains(&name.trim_end_matches("_FILE")))
        .map(String::from);
    let mut assignments = match file {
        Some(file) => file.assignments()?,
        None => Vec::new(),
    };
    assignments.extend(layers::from_environment(env)?);
    assignments.extend(args.assignments());
    let (mut settings, mut origins) = (Settings::default(), Origins::default());
    let mut missing_units = BTreeMap::new();
    let mut former_dirs = Vec::new();
    for assignment in assignments {
        missing_units.insert(assignment.spec.key, assignment.missing_unit());
        let former_origin = origins.of("data_dir").clone();
        let former_dir = settings.data_dir.clone();
        assignment.apply(&mut settings, &mut origins)?;
        if former_dir != settings.data_dir {
            former_dirs.push((former_origin, former_dir));
        }
    }
    settings.apply_defaults_of_value_disks(&|key| *origins.of(key) == Origin::Default);
    // Remove quotes and blanks around the path, and replace `~`, unless the path as typed holds a store.
    let resolve = |typed: &Path| user_text::directory(typed, home.as_deref(), user_text::holds_store);
    let origin = origins.of("data_dir");
    let invalid = |why| ConfigError::Value { key: "data_dir", at: origin.clone(), why };
    let (data_dir, warning) = resolve(&settings.data_dir).map_err(invalid)?;
    let is_new = !user_text::holds_store(&data_dir);
    let warning = match user_text::several_disks(&data_dir) {
        Some(why) if is_new => return Err(invalid(why)),
        several => warning.or(several),
    };
    let mut overridden = None;
    for (former_origin, typed) in former_dirs {
        let former = resolve(&typed).map_or(typed, |(former, _)| former);
        if former == data_dir {
            continue;
        }
        if is_new {
            check_nothing_is_hidden(&former_origin, &former, origin, &data_dir).map_err(invalid)?;
        }
        overridden = override_warning(&former_origin, &former, origin, &data_dir).or(overridden);
    }
    settings.data_dir = data_dir;
    let s3 = &mut settings.s3;
    let secrets: [(_, _, &mut dyn SettingValue); 3] = [
        ("s3.secret_key_file", &s3.secret_key_file, &mut s3.secret_key),
        ("s3.webhooks_file", &s3.webhooks_file, &mut s3.webhooks),
        ("s3.webhook_tokens_file", &s3.webhook_tokens_file, &mut s3.webhook_tokens),
    ];
    for (key, file, secret) in secrets {
        let Some(file) = file else { continue };
        let invalid = |why| ConfigError::Value { key, at: origins.of(key).clone(), why };
        read_secret(key, file, secret).map_err(invalid)?;
    }
    if *origins.of("require_tokens") == Origin::Default {
        if let Some(name) = minio_key.filter(|_| settings.s3.access_key.is_none()) {
            let why = "is not set, and this variable of MinIO has no effect, so the store would lack this key: set \
                       KVNODE_S3_ACCESS_KEY and KVNODE_S3_SECRET_KEY, or unset the variables of MinIO";
            return Err(ConfigError::Value {
                key: "s3.access_key",
                at: Origin::Environment(name),
                why: why.into(),
            });
        }
        settings.require_tokens = settings.s3.access_key.is_some() || !settings.listen.is_loopback();
        settings.is_closed_by_default = settings.require_tokens;
    }
    let warning = [warning, overridden]
        .into_iter()
        .chain(missing_units.into_values())
        .flatten()
        .reduce(|first, second| format!("{first}. {second}"));
    Ok(Loaded { settings, origins, warning })
}

/// Fails if the variable for `data_dir` leads to a new store in `dir`, although the data is or belongs in `former`.
fn check_nothing_is_hidden(
    former_origin: &Origin,
    former: &Path,
    origin: &Origin,
    dir: &Path,
) -> Result<(), String> {
    let (name, unwanted) = match (former_origin, origin) {
        // An empty directory is probably the volume for the data, and `dir` is lost with the container.
        (Origin::File { .. }, Origin::Environment(name)) if RealVfs.exists(former).unwrap_or(true) => {
            (name, "data_dir from the file")
        }
        (Origin::Environment(name), Origin::Flag(_)) if user_text::holds_store(former) => (name, "the flag"),
        _ => return Ok(()),
    };
    let dir = dir.display();
    let former = former.display();
    Err(format!(
        "{dir} has no store, and would hide {former} from {former_origin}: remove {unwanted}, and set {name} to the \
         directory that you mean. The container image sets this variable"
    ))
}

/// Returns a warning if the variable for `data_dir` disagrees with a file or a flag. The container image sets it unseen.
fn override_warning(former_origin: &Origin, former: &Path, origin: &Origin, dir: &Path) -> Option<String> {
    let former = former.display();
    let dir = dir.display();
    match (former_origin, origin) {
        (Origin::File { .. }, Origin::Environment(name)) => Some(format!(
            "data_dir is {dir} from the variable {name}, not {former} from {former_origin}: to use that one, set {name} to \
             it. The container image has this variable"
        )),
        (Origin::Environment(name), Origin::Flag(flag)) => Some(format!(
            "data_dir is {dir} from --{flag}, but kvadmin looks for node-admin.token in {former}, which the variable {name} \
             names: set the variable in place of the flag. In a container, the directory must be on a volume"
        )),
        _ => None,
    }
}

/// Sets `secret` from the file that the setting `key` names.
fn read_secret(key: &str, file: &Path, secret: &mut dyn SettingValue) -> Result<(), String> {
    if secret.has_secret() {
        return Err(format!("{} is set, too: remove one of them", key.trim_end_matches("_file")));
    }
    // The error leaves out the path, which may be the secret in the wrong setting.
    let text = layers::read_text(file).map_err(|why| format!("cannot read this file: {why}"))?;
    // With the line break, an empty file is a password that is too short, not one that is unset.
    secret.set(SettingKind::Secret, Raw::Word(text + "\n"))
}

/// Replaces control characters. A file name may contain a line feed, which would end the TOML comment.
fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

const INTRODUCTION: &str = "\
# Settings of kvnode

A setting gets its value from four sources. Each one overrides those before it:

1. the default below;
2. the TOML file that `--config FILE` names;
3. the environment: `KVNODE_` and the name in capitals, with `_` for the dot (`engine.compression` is
   `KVNODE_ENGINE_COMPRESSION`);
4. the flag, if the setting has one.

`kvnode --print-config` prints the current settings as a TOML file, with the source of each value.
`kvnode --check-config` only checks them. An invalid value or an unknown name ends the program with exit code 2.
Variables that Kubernetes creates for a service called `kvnode` are ignored.

Names contain their unit. `_bytes` takes a number, or a text such as `\"64KiB\"` or `\"1.5G\"`. KB, MB, GB and TB are powers
of 1000; K, Ki, KiB and the like are powers of 1024. `_ms` takes milliseconds, or a text such as `\"5s\"`. Ranges are inclusive.
Where the default is *not set*, an empty text unsets the setting; for the access key, TLS and key files, it is an error.

Without [TLS](security.md), a node listens only on loopback addresses, unless `insecure_plaintext` is set.
";

const NOTE_FOR_MAINTAINERS: &str =
    "\n<!-- Generated from node/src/config/settings.rs: see CONTRIBUTING.md. -->\n";

/// Returns the contents of `docs/config.md`.
#[must_use]
pub fn reference() -> String {
    let defaults = Settings::default();
    let mut out = String::from(INTRODUCTION);
    let mut last_section = None;
    for spec in all() {
        let (section, _) = spec.section_and_name();
        if last_section != Some(section) {
            last_section = Some(section);
            let title = if section.is_empty() { "Node".into() } else { format!("`[{section}]`") };
            let _ =
                write!(out, "\n## {title}\n\n| Setting | Default | Takes | Effect |\n|---|---|---|---|\n");
        }
        out.push_str(&row(spec, &defaults));
    }
    out + NOTE_FOR_MAINTAINERS
}

fn row(spec: &Spec, defaults: &Settings) -> String {
    let flag = spec.flag.map_or(String::new(), |flag| format!(", `--{flag}`"));
    let default = spec.show(defaults).map_or("not set".into(), |value| format!("`{value}`"));
    let takes = match (spec.kind, spec.kind.range()) {
        // `i64::MAX` stands for "no limit".
        (_, Some((min, max))) if max == i64::MAX as u64 => format!("{min} or more"),
        (kind, Some((min, max))) => format!("{} to {}", kind.show_number(min), kind.show_number(max)),
        (kind, None) => format!("`{}`", (spec.field)(defaults).value_name(kind).replace('|', "\\|")),
    };
    format!("| `{}`{flag} | {default} | {takes} | {} |\n", spec.key, spec.effect())
}

#[cfg(test)]
mod tests;
