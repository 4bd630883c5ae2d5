//! `generate kubernetes`: the manifests of a secured cluster.
//!
//! They are templates, so that the output keeps its comments. The parsers of the options admit no character that has a
//! meaning within YAML's double quotes, so no value needs escaping.
//!
//! The nodes share one certificate, because the pods of a `StatefulSet` mount the same Secrets. The command never
//! creates a CA: a new one would lock out the clients of a running cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::Caller;
use crate::cli::application::variable_prefix;
use crate::cli::cert::{self, Files};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::program_name::program_name;

const PORT: u16 = 7101;
const METRICS_PORT: u16 = 7102;
const NODES_MAX: u64 = 9;
/// The longest label of a DNS name.
const LABEL_BYTES_MAX: usize = 63;
/// The name of a `CronJob` has at most 52 bytes, and ours ends with `-backup`.
const NAME_BYTES_MAX: usize = 45;
/// The value of `--restore` that names no file.
const NEWEST: &str = "newest";

const SCHEDULE_NAMES: [&str; 7] = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"];
/// The numbers and the names that each field of a schedule allows.
const CRON_FIELDS: [(RangeInclusive<u8>, &str); 5] = [
    (0..=59, ""),
    (0..=23, ""),
    (1..=31, ""),
    (1..=12, "jan feb mar apr may jun jul aug sep oct nov dec"),
    (0..=6, "sun mon tue wed thu fri sat"),
];

const POD_SECURITY: &str = "\
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }";

/// There is no CPU limit, because a throttled leader misses its heartbeats.
const CONTAINER: &str = r#"image: "<image>"
resources:
  requests: { cpu: 250m, memory: <memory> }
  limits: { memory: <memory> }
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }"#;

/// The keys are those that cert-manager writes.
const SECRET: &str = r#"---
apiVersion: v1
kind: Secret
metadata:
  name: "<name>-<role>-tls"
  namespace: "<namespace>"
  labels: { <labels> }
type: kubernetes.io/tls
data:
  ca.crt: <ca>
  tls.crt: <certificate>
  tls.key: <key>
"#;

/// What replaces each placeholder of a template.
type Values = BTreeMap<&'static str, String>;

/// Print the manifests of a secured cluster for Kubernetes.
///
/// They describe the nodes with their volumes, a Service for clients, and scheduled backups. After `traitwire cert ca`:
///
/// traitwire generate kubernetes --image IMAGE --certs traitwire-certs | kubectl apply -f -
///
/// Exit codes: 0 printed; 1 the certificates cannot be issued; 2 wrong usage.
#[derive(clap::Args)]
pub(in crate::cli) struct Kubernetes {
    /// The container image. Its entry point must be this binary.
    #[arg(long, value_parser = image)]
    image: String,
    /// Issue new certificates from the CA in this directory, and print them and their keys as the Secrets NAME-node-tls
    /// and NAME-backup-tls. They replace their earlier files there. Give each cluster its own CA, since its nodes trust
    /// every node of that CA. Without this option, you provide these Secrets.
    #[arg(long, value_name = "DIR")]
    certs: Option<PathBuf>,
    /// The name of the Service for clients, with which the other names begin. The default is that of this binary.
    #[arg(long, value_parser = name)]
    name: Option<String>,
    /// The namespace, which is part of the host names.
    #[arg(long, default_value = "default", value_parser = label)]
    namespace: String,
    /// The number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=NODES_MAX))]
    nodes: u64,
    /// The memory of each pod. The default quota of the state follows it.
    #[arg(long, value_name = "SIZE", default_value = "1Gi", value_parser = size)]
    memory: String,
    /// The size of each node's volume.
    #[arg(long, value_name = "SIZE", default_value = "10Gi", value_parser = size)]
    storage: String,
    /// The storage class of all volumes, instead of the default one.
    #[arg(long, value_name = "NAME", value_parser = object_name)]
    storage_class: Option<String>,
    /// When to take backups, in the format of cron and in UTC.
    #[arg(long, value_name = "CRON", default_value = "0 3 * * *", value_parser = schedule)]
    backup_schedule: String,
    /// How many backups to keep.
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    backup_keep: u16,
    /// The size of the volume for backups.
    #[arg(long, value_name = "SIZE", default_value = "10Gi", value_parser = size)]
    backup_storage: String,
    /// Print only the first node's volume and a Job that restores a backup to it. Name a file on the volume for
    /// backups, or `newest`.
    #[arg(long, value_name = "FILE", value_parser = plain_name)]
    restore: Option<String>,
}

impl Kubernetes {
    /// The YAML of the cluster, or with `--restore` that of the restore. For a cluster, `--certs` also makes this write
    /// new certificates to that directory.
    pub(super) fn manifests(&self) -> Result<String, Failure> {
        let mut values = self.values();
        if let Some(file) = &self.restore {
            // Without a file name, the Job passes `restore` the directory of backups, which means the newest one.
            values.insert("backup", if file == NEWEST { String::new() } else { file.clone() });
            return Ok(fill(include_str!("restore.yaml"), &values));
        }
        if self.nodes < 3 {
            note("traitwire: with fewer than three nodes, the cluster is unavailable whenever a pod restarts");
        }
        let secrets = match &self.certs {
            Some(directory) => self.secrets(directory)?,
            None => String::new(),
        };
        Ok(secrets + &fill(include_str!("cluster.yaml"), &values))
    }

    fn name(&self) -> String {
        self.name.clone().unwrap_or_else(|| to_name(program_name()))
    }

    /// The values for the placeholders that the templates share. Pods count from 0, and the ids of their nodes from 1.
    fn values(&self) -> Values {
        let name = self.name();
        let namespace = &self.namespace;
        let program = to_name(program_name());
        // The search path of a pod adds the cluster's domain, which is not always `cluster.local`.
        let url = |ordinal| format!("https://{name}-{ordinal}.{name}-peers.{namespace}.svc:{PORT}");
        let urls: Vec<_> = (0..self.nodes).map(url).collect();
        let peers: Vec<_> = (1..).zip(&urls).map(|(id, url)| format!("{id}={url}")).collect();
        let container = Values::from([("image", self.image.clone()), ("memory", self.memory.clone())]);
        Values::from([
            ("labels", format!(r#"app.kubernetes.io/name: "{program}", app.kubernetes.io/instance: "{name}""#)),
            ("name", name),
            ("namespace", namespace.clone()),
            ("program", program),
            ("prefix", variable_prefix()),
            ("nodes", self.nodes.to_string()),
            ("port", PORT.to_string()),
            ("metrics_port", METRICS_PORT.to_string()),
            ("peers", peers.join(",")),
            ("endpoints", urls.join(",")),
            ("pod_security", POD_SECURITY.to_owned()),
            ("container", fill(CONTAINER, &container)),
            ("data_claim", self.claim(&self.storage)),
            ("backup_claim", self.claim(&self.backup_storage)),
            ("backup_schedule", self.backup_schedule.clone()),
            ("backup_keep", self.backup_keep.to_string()),
        ])
    }

    /// The specification of a claim for a volume.
    fn claim(&self, size: &str) -> String {
        let class = self.storage_class.as_ref().map(|class| format!("\nstorageClassName: \"{class}\""));
        let class = class.unwrap_or_default();
        format!("accessModes: [ReadWriteOnce]\nresources:\n  requests: {{ storage: {size} }}{class}")
    }

    /// Issues the certificates of the nodes and of the backup job, writes them to `directory`, and returns their
    /// Secrets as YAML. All pods of a template mount the same Secrets, so the nodes share one certificate.
    fn secrets(&self, directory: &Path) -> Result<String, Failure> {
        let name = self.name();
        let namespace = &self.namespace;
        let cluster = cert::cluster_in(directory)?;
        let hosts = [
            format!("*.{name}-peers.{namespace}.svc"),
            format!("{name}.{namespace}.svc.cluster.local"),
            format!("{name}.{namespace}.svc"),
            format!("{name}.{namespace}"),
            name.clone(),
            // For `kubectl port-forward`.
            "localhost".to_owned(),
            "127.0.0.1".to_owned(),
        ];
        let nodes = cert::create_for_nodes(directory, &cluster, &(1..=self.nodes).collect(), &hosts, cert::DAYS)?;
        let backup = cert::create(directory, &cluster, &Caller::Admin(format!("{name}-backup")), &[], cert::DAYS)?;
        let node_secret = self.secret(directory, "node", nodes)?;
        let backup_secret = self.secret(directory, "backup", backup)?;
        Ok(node_secret + &backup_secret)
    }

    /// The Secret with a certificate, its key, and the CA in `directory`.
    fn secret(&self, directory: &Path, role: &str, files: Files) -> Result<String, Failure> {
        let mut values = self.values();
        values.insert("role", role.to_owned());
        let ca = Files::for_authority(directory).certificate;
        for (key, path) in [("ca", ca), ("certificate", files.certificate), ("key", files.key)] {
            let cannot = |error| Failure::new(format!("cannot read {}: {error}", path.display()));
            values.insert(key, STANDARD.encode(std::fs::read(&path).map_err(cannot)?));
        }
        Ok(fill(SECRET, &values))
    }
}

/// Replaces each `<key>` by its value. All lines of a value get the indentation of the first.
fn fill(template: &str, values: &Values) -> String {
    let mut filled = String::new();
    for mut line in template.split_inclusive('\n') {
        let indentation = line.len() - line.trim_start().len();
        let line_break = format!("\n{}", " ".repeat(indentation));
        while let Some((before, rest)) = line.split_once('<') {
            let (key, after) = rest.split_once('>').expect("the templates close each placeholder");
            filled.push_str(before);
            filled.push_str(&values[key].replace('\n', &line_break));
            line = after;
        }
        filled.push_str(line);
    }
    filled
}

/// Turns the name of a binary into one that Kubernetes accepts.
fn to_name(program: &str) -> String {
    let dashed = program.to_ascii_lowercase().replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    let from_first_letter = dashed.chars().skip_while(|character| !character.is_ascii_alphabetic());
    let kept: String = from_first_letter.take(NAME_BYTES_MAX).collect();
    // `name` only checks the result. It fails if the name of the binary has no letter.
    name(kept.trim_end_matches('-')).unwrap_or_else(|_| "node".to_owned())
}

/// Whether a text is not empty, and has only letters, digits and these signs.
fn consists_of(text: &str, signs: &str) -> bool {
    !text.is_empty() && text.chars().all(|character| character.is_ascii_alphanumeric() || signs.contains(character))
}

/// Checks one label of a DNS name.
fn label(text: &str) -> Result<String, String> {
    let has_valid_characters = consists_of(text, "-") && text.to_ascii_lowercase() == text;
    let has_outer_dash = text.starts_with('-') || text.ends_with('-');
    if !has_valid_characters || has_outer_dash || text.len() > LABEL_BYTES_MAX {
        return Err(format!("write up to {LABEL_BYTES_MAX} lowercase letters and digits, with `-` between them"));
    }
    Ok(text.to_owned())
}

/// Checks the name of the Service, with which all other names begin.
fn name(text: &str) -> Result<String, String> {
    if label(text).is_err() || text.len() > NAME_BYTES_MAX || !text.starts_with(char::is_alphabetic) {
        return Err(format!(
            "write up to {NAME_BYTES_MAX} lowercase letters and digits, with `-` between them and a letter first"
        ));
    }
    Ok(text.to_owned())
}

/// Checks the name of a Kubernetes object: labels with dots between them.
fn object_name(text: &str) -> Result<String, String> {
    for part in text.split('.') {
        label(part)?;
    }
    Ok(text.to_owned())
}

/// Checks the name of a file, without a directory.
fn plain_name(text: &str) -> Result<String, &'static str> {
    if !consists_of(text, "._-:") || text.starts_with('.') {
        return Err("write a name of letters, digits, `.`, `_`, `-` and `:`, not a path");
    }
    Ok(text.to_owned())
}

fn image(text: &str) -> Result<String, &'static str> {
    if !consists_of(text, "._-:/@[]") || text.contains("://") {
        return Err("write the name of an image, such as example.com/shop:1.0");
    }
    Ok(text.to_owned())
}

/// Checks a positive size with the unit `M`, `G`, `T`, `Mi`, `Gi` or `Ti`.
fn size(text: &str) -> Result<String, &'static str> {
    let without_i = text.strip_suffix('i').unwrap_or(text);
    let number = without_i.strip_suffix(['M', 'G', 'T']).unwrap_or_default();
    let is_decimal = number.chars().all(|character| character.is_ascii_digit() || character == '.');
    let is_positive = number.parse().is_ok_and(|number: f64| number > 0.0);
    if !is_decimal || !is_positive {
        return Err("write a size as Kubernetes does, such as 512Mi or 10Gi");
    }
    Ok(text.to_owned())
}

/// Checks the schedule of a `CronJob`.
fn schedule(text: &str) -> Result<String, &'static str> {
    let fields: Vec<_> = text.split_whitespace().collect();
    let is_valid = match fields[..] {
        [name] => SCHEDULE_NAMES.contains(&name),
        ["@every", interval] => interval.starts_with(|character: char| character.is_ascii_digit()),
        _ if fields.len() != CRON_FIELDS.len() => false,
        _ => fields.iter().zip(CRON_FIELDS).all(|(field, (numbers, names))| is_cron_field(field, &numbers, names)),
    };
    if !is_valid || !consists_of(text, " *,-/?@") {
        return Err("write minute, hour, day, month and weekday, such as '0 3 * * *', or a name such as @hourly");
    }
    Ok(text.to_owned())
}

/// Whether a field is a list of values and ranges, each with an optional step, such as `1,10-20/2`. A value is one of
/// `numbers`, or one of the words in `names`, which are the names of months or weekdays with spaces between them.
fn is_cron_field(field: &str, numbers: &RangeInclusive<u8>, names: &str) -> bool {
    let is_value = |value: &str| match value.parse() {
        Ok(number) => numbers.contains(&number),
        Err(_) => names.split_whitespace().any(|name| name.eq_ignore_ascii_case(value)),
    };
    field.split(',').all(|item| {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let is_valid_step = step.parse().is_ok_and(|step: u8| step > 0);
        let is_valid_range = matches!(range, "*" | "?") || range.splitn(2, '-').all(is_value);
        is_valid_step && is_valid_range
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_indented_and_not_filled_again() {
        let values = Values::from([("a", "b: <c>\nd: 1".to_owned()), ("c", "2".to_owned())]);
        assert_eq!(fill("x:\n  <a>\ny: <c><c>\n", &values), "x:\n  b: <c>\n  d: 1\ny: 22\n");
    }

    #[test]
    fn a_schedule_is_one_that_kubernetes_accepts() {
        for valid in ["0 3 * * *", "*/15 0-6,22 ? Jan-mar SUN", "59 23 31 12 6", "@daily", "@every 6h"] {
            assert_eq!(schedule(valid).as_deref(), Ok(valid));
        }
        for invalid in ["61 3 * * *", "0 24 * * *", "0 3 0 * *", "a b c d e", "*/0 * * * *", "0 3 * *", "@nightly"] {
            assert!(schedule(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn every_binary_gets_a_valid_name() {
        for (program, expected) in [("jobs", "jobs"), ("Job_Queue_", "job-queue"), ("2fa", "fa"), ("é", "node")] {
            assert_eq!(to_name(program), expected);
        }
        assert_eq!(to_name(&"a".repeat(99)).len(), NAME_BYTES_MAX);
    }
}
