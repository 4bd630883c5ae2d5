//! The options that describe a cluster, and the file that keeps them between runs of the command.

use std::path::Path;

use clap::Parser;
use serde::Serialize;
use serde_json::{Map, Value};

use super::values::{image, kept_time, label, memory, name, object_name, schedule, size};
use crate::cli::failure::Failure;
use crate::cli::files::{cannot_write, replace};

pub(super) const NODES_MAX: u64 = 9;

/// Each is `None` unless it was given, so that the command line overrides only what it names.
#[derive(clap::Args, Clone, Debug, PartialEq, Serialize)]
#[command(about = None, long_about = None)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Settings {
    /// The container image. Its entry point must be this binary.
    #[arg(long, value_parser = image)]
    pub(super) image: Option<String>,
    /// The Secret with the credentials for the registry of the image.
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub(super) pull_secret: Option<String>,
    /// The name of the Service for clients, with which the other names begin. The default is that of this binary.
    #[arg(long, value_parser = name)]
    pub(super) name: Option<String>,
    /// The namespace, which is part of the host names. The default is `default`.
    #[arg(long, short = 'n', value_parser = label)]
    pub(super) namespace: Option<String>,
    /// The number of nodes. The default is 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=NODES_MAX))]
    pub(super) nodes: Option<u64>,
    /// How many machines can run the nodes. While fewer are available, a pod waits for a machine of its own. Without
    /// this option, it joins another pod on its machine, and stays there.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) machines: Option<u64>,
    /// The memory of each pod, by default 1Gi. The default quota of the state follows it.
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    pub(super) memory: Option<String>,
    /// The size of each node's volume. The default is 10Gi.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(super) storage: Option<String>,
    /// The storage class of all volumes, instead of the default one.
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub(super) storage_class: Option<String>,
    /// Accept the bearer tokens in `tokens.json` of this Secret. A browser then needs no certificate for the console.
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    pub(super) token_secret: Option<String>,
    /// When to take backups, in the format of cron and in UTC. The default is '0 3 * * *'.
    #[arg(long, value_name = "CRON", value_parser = schedule)]
    pub(super) backup_schedule: Option<String>,
    /// How many backups to keep. The default is 7.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) backup_keep: Option<u16>,
    /// Keep an archive of every call for this time, such as 7d, in place of scheduled backups.
    #[arg(long, value_name = "TIME", value_parser = kept_time)]
    pub(super) archive: Option<String>,
    /// The size of the volume for backups. The default is 10Gi.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(super) backup_storage: Option<String>,
}

/// The members of a file become options, so that the same rules check both.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct FileAsOptions {
    #[command(flatten)]
    settings: Settings,
}

impl Settings {
    /// Reads a file, which must exist: with a misspelt name, all settings would fall back to their defaults.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = traitwire_schema::text::read(path).map_err(|error| error.to_string());
        let settings = text.and_then(|text| Self::parse(&text));
        settings.map_err(|problem| Failure::usage(format!("--settings {}: {problem}", path.display())))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let members: Map<String, Value> = serde_json::from_str(text)
            .map_err(|error| format!(r#"{error}: write a JSON object of options, such as {{ "nodes": 3 }}"#))?;
        let mut options = Vec::new();
        for (name, value) in members {
            let name = name.replace('_', "-");
            match value {
                Value::Null => {}
                Value::String(text) => options.push(format!("--{name}={text}")),
                other => options.push(format!("--{name}={other}")),
            }
        }
        let parsed = FileAsOptions::try_parse_from(options).map_err(|error| {
            // The lines after the first are about a command line.
            let error = error.to_string();
            error.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
        })?;
        Ok(parsed.settings)
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        let mut members = serde_json::to_value(self).map_err(Failure::new)?;
        if let Value::Object(members) = &mut members {
            members.retain(|_, value| !value.is_null());
        }
        // A symbolic link keeps leading to the file.
        let path = path.canonicalize().map_err(|error| cannot_write(path, &error))?;
        replace(&path, 0o644, &format!("{members:#}\n"))
    }

    /// These settings, and those of `stored` where one is missing.
    pub(super) fn or(self, stored: Self) -> Self {
        Self {
            image: self.image.or(stored.image),
            pull_secret: self.pull_secret.or(stored.pull_secret),
            name: self.name.or(stored.name),
            namespace: self.namespace.or(stored.namespace),
            nodes: self.nodes.or(stored.nodes),
            machines: self.machines.or(stored.machines),
            memory: self.memory.or(stored.memory),
            storage: self.storage.or(stored.storage),
            storage_class: self.storage_class.or(stored.storage_class),
            token_secret: self.token_secret.or(stored.token_secret),
            backup_schedule: self.backup_schedule.or(stored.backup_schedule),
            backup_keep: self.backup_keep.or(stored.backup_keep),
            archive: self.archive.or(stored.archive),
            backup_storage: self.backup_storage.or(stored.backup_storage),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_checked_like_a_command_line() {
        let settings = Settings::parse(r#"{ "nodes": "5", "backup_keep": 2, "name": null }"#).unwrap();
        assert_eq!((settings.nodes, settings.backup_keep, settings.name), (Some(5), Some(2), None));
        for (text, expected) in [
            (r#"{ "node": 5 }"#, "unexpected argument '--node'"),
            (r#"{ "nodes": 0 }"#, "invalid value '0'"),
            (r#"{ "image": "a\"b" }"#, "write the name of an image"),
            (r#"{ "certs": "here" }"#, "unexpected argument '--certs'"),
            ("nodes: 5", "write a JSON object"),
        ] {
            let error = Settings::parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
