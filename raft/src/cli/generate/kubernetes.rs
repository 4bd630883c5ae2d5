//! `generate kubernetes`: the manifests of a secured cluster.
//!
//! They are templates, so that the output keeps its comments. The parsers of the options admit no character that has a
//! meaning within YAML's double quotes, so no value needs escaping.
//!
//! The nodes share one certificate, because the pods of a `StatefulSet` mount the same Secrets. The command never
//! creates a CA: a new one would lock out the clients of a running cluster.

mod document;
mod file;
mod schedule;
mod settings;
mod values;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use self::file::SettingsFile;
use self::settings::Settings;
use self::values::{NODES_MAX, plain_name, to_name};
use crate::Caller;
use crate::archive::moment::Point;
use crate::cli::application::variable_prefix;
use crate::cli::archive::point::point;
use crate::cli::backup::STANDARD as STANDARD_INPUT;
use crate::cli::cert::{self, Files};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::program_name::program_name;
use crate::services::raft::ClusterId;

const PORT: u16 = 7101;
const METRICS_PORT: u16 = 7102;
/// The value of `--restore` that names no file.
const NEWEST: &str = "newest";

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

/// What `--token-secret` adds to the pod of a node, by placeholder.
const TOKEN_LINES: [(&str, &str); 3] = [
    ("tokens_variable", "- { name: <prefix>_TOKENS, value: /tokens/tokens.json }"),
    ("tokens_mount", "- { name: tokens, mountPath: /tokens, readOnly: true }"),
    ("tokens_volume", r#"- { name: tokens, secret: { secretName: "<secret>", defaultMode: 288 } }"#),
];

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
/// They describe the nodes with their volumes, a Service for clients, and scheduled backups or an archive.
/// After `traitwire cert ca`:
///
/// traitwire generate kubernetes --image IMAGE --machines 3 --certs traitwire-certs | kubectl apply -f -
///
/// Exit codes: 0 printed; 1 the certificates cannot be issued, or the settings cannot be saved; 2 wrong usage.
#[derive(clap::Args)]
pub(in crate::cli) struct Kubernetes {
    /// Read the options from --image to --backup-storage from this JSON file, such as `{"image":"shop:1","nodes":5}`.
    /// Those on the command line or in variables override them. They are saved in the file, which must exist, unless
    /// the output goes to a terminal.
    #[arg(long = "settings", value_name = "FILE")]
    settings_file: Option<PathBuf>,
    /// Leave the file of --settings as it is, to try an option with `kubectl diff` or a pager.
    #[arg(long)]
    no_save: bool,
    #[command(flatten)]
    given: Settings,
    /// Issue new certificates from the CA in this directory, and print them and their keys as the Secrets NAME-node-tls
    /// and NAME-backup-tls. They replace their earlier files there. Give each cluster its own CA, since its nodes trust
    /// every node of that CA. Without this option, you provide these Secrets.
    #[arg(long, value_name = "DIR")]
    certs: Option<PathBuf>,
    /// Print only those Secrets, so that renewing the certificates changes nothing else.
    #[arg(long, requires = "certs", conflicts_with_all = ["restore", "recover"])]
    only_secrets: bool,
    /// Print only the first node's volume and a Job that restores a backup to it. Name a file on the volume for
    /// backups, `newest`, or `-` for a file that you send with `kubectl attach`.
    #[arg(long, value_name = "FILE", value_parser = plain_name)]
    restore: Option<String>,
    /// With `--restore newest`, restore the archive up to this revision or time.
    #[arg(long, value_name = "MOMENT", requires = "restore", value_parser = point)]
    until: Option<Point>,
    /// With `--restore newest`, the id of the cluster, if the volume has the backups of several.
    #[arg(long, value_name = "ID", requires = "restore")]
    from_cluster: Option<ClusterId>,
    /// Print only a Job that turns the volume of the pod with this number into a new cluster, after the quorum is lost.
    #[arg(long, value_name = "POD", value_parser = clap::value_parser!(u64).range(..NODES_MAX))]
    #[arg(conflicts_with = "restore")]
    recover: Option<u64>,
}

impl Kubernetes {
    /// The YAML that the options ask for. This may also write new certificates, and changed settings.
    pub(super) fn manifests(&self) -> Result<String, Failure> {
        let Some(path) = &self.settings_file else {
            warn_of_unread_settings();
            return self.manifests_for(&Cluster::new(&self.given, None)?);
        };
        let stored = SettingsFile::read(path)?.settings;
        let settings = self.given.clone().or(stored.clone());
        let manifests = self.manifests_for(&Cluster::new(&settings, Some(path))?)?;
        let changes = self.given.changes_to(&stored);
        if changes.is_empty() {
            return Ok(manifests);
        }
        let listed: Vec<_> = changes.iter().map(|(option, value)| format!("\"{option}\": {value}")).collect();
        let listed = listed.join(", ");
        if self.no_save {
            note(format_args!("not saved in {}: {listed}", path.display()));
        } else if io::stdout().is_terminal() {
            // Manifests on a screen are not applied, so a later run must not apply their options either.
            note(format_args!("not saved in {}, because the output is a terminal: {listed}", path.display()));
        } else {
            SettingsFile::save(path, &changes)?;
            note(format_args!("saved the changed options in {}: {listed}", path.display()));
        }
        Ok(manifests)
    }

    fn manifests_for(&self, cluster: &Cluster<'_>) -> Result<String, Failure> {
        let mut values = cluster.values();
        if let Some(file) = &self.restore {
            let backup = match file.as_str() {
                STANDARD_INPUT => file.clone(),
                // For `restore`, the directory of backups means the newest one.
                NEWEST => "/backups/".to_owned(),
                name => format!("/backups/{name}"),
            };
            values.insert("backup", backup);
            values.insert("restore_options", self.restore_options());
            values.insert("reads_stdin", (file == STANDARD_INPUT).to_string());
            return Ok(fill(include_str!("restore.yaml"), &values));
        }
        if let Some(pod) = self.recover {
            if pod >= cluster.nodes {
                return Err(Failure::usage(format!("--recover: the pods are numbered 0 to {}", cluster.nodes - 1)));
            }
            values.insert("ordinal", pod.to_string());
            return Ok(fill(include_str!("recover.yaml"), &values));
        }
        let secrets = match &self.certs {
            Some(directory) => cluster.secrets(directory)?,
            None => String::new(),
        };
        if self.only_secrets {
            return Ok(secrets);
        }
        let program = program_name();
        if cluster.nodes < 3 {
            note(format_args!(
                "{program}: with fewer than three nodes, the cluster is unavailable whenever a pod restarts"
            ));
        } else if cluster.settings.machines.is_none() {
            note(format_args!("{program}: without --machines, a drain can leave two nodes on one machine"));
        }
        let has_archive = cluster.settings.archive.is_some();
        let backups = if has_archive { include_str!("archive.yaml") } else { include_str!("backup.yaml") };
        Ok(secrets + &fill(include_str!("cluster.yaml"), &values) + &fill(backups, &values))
    }

    /// The further arguments of `restore`. A time is in UTC, since the Job runs later and elsewhere.
    fn restore_options(&self) -> String {
        let until = self.until.map(|until| match until {
            Point::Revision(revision) => format!(r#", --until, "{revision}""#),
            Point::Date(_) => format!(r#", --until, "{until}""#),
        });
        let cluster = self.from_cluster.map(|cluster_id| format!(r#", --from-cluster, "{cluster_id}""#));
        until.into_iter().chain(cluster).collect()
    }
}

/// Warns if the current directory has the file that the guide creates. Manifests without its options would undo them.
/// It is not read unasked, since the output of a script must not depend on where that runs.
fn warn_of_unread_settings() {
    let program = program_name();
    let file = format!("{program}.json");
    if Path::new(&file).is_file() {
        note(format_args!("{program}: warning: {file} is not read: to use its options, add `--settings {file}`"));
    }
}

/// The settings of a cluster, with the defaults of those that are needed in several places.
struct Cluster<'a> {
    settings: &'a Settings,
    image: &'a str,
    name: String,
    namespace: &'a str,
    nodes: u64,
}

impl<'a> Cluster<'a> {
    fn new(settings: &'a Settings, file: Option<&Path>) -> Result<Self, Failure> {
        let no_image = || match file {
            Some(file) => Failure::usage(format!("{} has no \"image\": add that key, or pass --image", file.display())),
            None => Failure::usage("--image is required, on the command line or in the file of --settings"),
        };
        Ok(Self {
            settings,
            image: settings.image.as_deref().ok_or_else(no_image)?,
            name: settings.name.clone().unwrap_or_else(|| to_name(program_name())),
            namespace: settings.namespace.as_deref().unwrap_or("default"),
            nodes: settings.nodes.unwrap_or(3),
        })
    }

    /// The values for the placeholders that the templates share. Pods count from 0, and the ids of their nodes from 1.
    fn values(&self) -> Values {
        let Self { settings, image, name, namespace, nodes } = self;
        let program = to_name(program_name());
        // The search path of a pod adds the cluster's domain, which is not always `cluster.local`.
        let url = |ordinal| format!("https://{name}-{ordinal}.{name}-peers.{namespace}.svc:{PORT}");
        let urls: Vec<_> = (0..*nodes).map(url).collect();
        let peers: Vec<_> = (1..).zip(&urls).map(|(id, url)| format!("{id}={url}")).collect();
        let memory = settings.memory.as_deref().unwrap_or("1Gi");
        let container = Values::from([("image", (*image).to_owned()), ("memory", memory.to_owned())]);
        let mut pod = POD_SECURITY.to_owned();
        if let Some(secret) = &settings.pull_secret {
            pod += &format!("\nimagePullSecrets: [{{ name: \"{secret}\" }}]");
        }
        let mut values = Values::from([
            ("labels", format!(r#"app.kubernetes.io/name: "{program}", app.kubernetes.io/instance: "{name}""#)),
            ("name", name.clone()),
            ("namespace", (*namespace).to_owned()),
            ("program", program),
            ("prefix", variable_prefix()),
            ("nodes", nodes.to_string()),
            ("machines", settings.machines.unwrap_or(1).min(*nodes).to_string()),
            ("port", PORT.to_string()),
            ("metrics_port", METRICS_PORT.to_string()),
            ("peers", peers.join(",")),
            ("endpoints", urls.join(",")),
            ("pod", pod),
            ("container", fill(CONTAINER, &container)),
            ("data_claim", self.claim(settings.storage.as_deref())),
            ("backup_claim", self.claim(settings.backup_storage.as_deref())),
            ("backup_schedule", settings.backup_schedule.as_deref().unwrap_or("0 3 * * *").to_owned()),
            ("archive_keep", settings.archive.clone().unwrap_or_default()),
            ("backup_keep", settings.backup_keep.unwrap_or(7).to_string()),
        ]);
        for (placeholder, line) in TOKEN_LINES {
            let with_secret = |secret: &String| {
                fill(line, &Values::from([("prefix", variable_prefix()), ("secret", secret.clone())]))
            };
            values.insert(placeholder, settings.token_secret.as_ref().map(with_secret).unwrap_or_default());
        }
        values
    }

    /// The specification of a claim for a volume.
    fn claim(&self, size: Option<&str>) -> String {
        let size = size.unwrap_or("10Gi");
        let class = self.settings.storage_class.as_ref().map(|class| format!("\nstorageClassName: \"{class}\""));
        let class = class.unwrap_or_default();
        format!("accessModes: [ReadWriteOnce]\nresources:\n  requests: {{ storage: {size} }}{class}")
    }

    /// Issues the certificates of the nodes and of the backup job, writes them to `directory`, and returns their
    /// Secrets as YAML. All pods of a template mount the same Secrets, so the nodes share one certificate.
    fn secrets(&self, directory: &Path) -> Result<String, Failure> {
        let Self { name, namespace, .. } = self;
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
            values.insert(key, STANDARD.encode(traitwire_schema::text::read(&path).map_err(cannot)?));
        }
        Ok(fill(SECRET, &values))
    }
}

/// Replaces each `<key>` by its value. All lines of a value get the indentation of the first. A line that has only an
/// empty value is left out.
fn fill(template: &str, values: &Values) -> String {
    let mut filled = String::new();
    for mut line in template.split_inclusive('\n') {
        let only_key = line.trim().strip_prefix('<').and_then(|rest| rest.strip_suffix('>'));
        if only_key.and_then(|key| values.get(key)).is_some_and(String::is_empty) {
            continue;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_indented_and_not_filled_again() {
        let values = Values::from([("a", "b: <c>\nd: 1".to_owned()), ("c", "2".to_owned()), ("e", String::new())]);
        assert_eq!(fill("x:\n  <a>\n  <e>\ny: <c><c>\n", &values), "x:\n  b: <c>\n  d: 1\ny: 22\n");
    }
}
