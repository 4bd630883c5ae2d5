//! The options that describe a cluster.

use serde::Serialize;
use serde_json::{Map, Value};

use super::schedule::schedule;
use super::values::{backups, image, kept_time, label, machines, memory, name, nodes, object_name, size};

/// Each is `None` unless it was given, so that the command line overrides only what it names.
#[derive(clap::Args, Clone, Debug, Default, Serialize)]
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
    #[arg(long, value_name = "N", value_parser = nodes)]
    pub(super) nodes: Option<u64>,
    /// How many machines can run the nodes. While fewer are available, a pod waits for a machine of its own. Without
    /// this option, it joins another pod on its machine, and stays there.
    #[arg(long, value_name = "N", value_parser = machines)]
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
    #[arg(long, value_name = "N", value_parser = backups)]
    pub(super) backup_keep: Option<u16>,
    /// Keep an archive of every call for this time, such as 7d, in place of scheduled backups.
    #[arg(long, value_name = "TIME", value_parser = kept_time)]
    pub(super) archive: Option<String>,
    /// The size of the volume for backups. The default is 10Gi.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(super) backup_storage: Option<String>,
}

impl Settings {
    /// The values of the settings that were given, by the names of their options.
    pub(super) fn values(&self) -> impl Iterator<Item = (String, Value)> {
        let all = serde_json::to_value(self).and_then(serde_json::from_value::<Map<String, Value>>);
        all.expect("a struct of texts and numbers is a JSON object").into_iter().filter(|(_, value)| !value.is_null())
    }

    /// The values that were given, and that `stored` does not have.
    pub(super) fn changes_to(&self, stored: &Self) -> Vec<(String, Value)> {
        let stored: Vec<_> = stored.values().collect();
        self.values().filter(|given| !stored.contains(given)).collect()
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
