//! The file that keeps the settings between runs of the command.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use clap::{CommandFactory, Parser};
use serde_json::Value;
use traitwire::log::Excerpt;
use traitwire_schema::nearest;

use super::document::{Member, members, with_value};
use super::settings::Settings;
use crate::cli::failure::Failure;
use crate::cli::files::{EditLock, replace};

/// The settings for which `null` plainly means "none". For any other, it would bring back a default in silence.
const WITHOUT_DEFAULT: [&str; 6] = ["image", "pull-secret", "machines", "storage-class", "token-secret", "archive"];
/// The keys of editors, and those that stand for comments in strict JSON.
const IGNORED_KEYS: [&str; 4] = ["$schema", "$comment", "_comment", "//"];

pub(super) struct SettingsFile {
    text: String,
    pub(super) settings: Settings,
}

/// A member of the file becomes an option, so that the same rules check both.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct AsOptions {
    #[command(flatten)]
    settings: Settings,
}

impl SettingsFile {
    /// Reads a file, which must exist: with a misspelt name, all settings would fall back to their defaults.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = traitwire_schema::text::read(path).map_err(|error| error.to_string());
        text.and_then(Self::parse).map_err(|problem| Failure::usage(format!("{}: {problem}", path.display())))
    }

    fn parse(text: String) -> Result<Self, String> {
        let command = AsOptions::command();
        let options: Vec<_> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
        let mut settings = Settings::default();
        let mut lines = BTreeMap::new();
        for Member { key, line, json } in members(&text)? {
            if IGNORED_KEYS.contains(&key.as_str()) {
                continue;
            }
            let invalid = |problem: String| format!("line {line}: \"{}\" {problem}", Excerpt(&key));
            let option = options.iter().find(|option| is_key_of(&key, option));
            let option = option.ok_or_else(|| invalid(unknown(&key, &options)))?;
            if let Some(first) = lines.insert(option, line) {
                return Err(invalid(format!("is already set in line {first}: remove one of the two")));
            }
            let setting =
                setting(option, json).map_err(|why| invalid(format!("cannot be {}: {why}", Excerpt(json))))?;
            settings = settings.or(setting);
        }
        Ok(Self { text, settings })
    }

    /// Writes these changes to the file, and keeps the rest of its text.
    pub(super) fn save(path: &Path, changes: &[(String, Value)]) -> Result<(), Failure> {
        // The first reading took no lock, since a run without changes must work in a read-only directory.
        let _lock = EditLock::take(path)?;
        let text = Self::read(path)?.edited(changes).map_err(Failure::new)?;
        replace(path, 0o644, &text)
    }

    fn edited(self, changes: &[(String, Value)]) -> Result<String, String> {
        let mut text = self.text;
        for (option, value) in changes {
            // The file keeps its own spelling of the key.
            let key = members(&text)?.into_iter().map(|member| member.key).find(|key| is_key_of(key, option));
            text = with_value(&text, key.as_ref().unwrap_or(option), value)?;
        }
        Ok(text)
    }
}

/// Whether a key names an option: `backup_keep`, `backupKeep` and `--backup-keep` all name `backup-keep`.
fn is_key_of(key: &str, option: &str) -> bool {
    key.trim().replace(['-', '_'], "").eq_ignore_ascii_case(&option.replace('-', ""))
}

fn unknown(key: &str, options: &[&str]) -> String {
    match nearest(key, options.iter().copied()) {
        Some(near) => format!("is an unknown key; did you mean \"{near}\"?"),
        None => format!("is an unknown key; the keys are {}", options.join(", ")),
    }
}

/// The settings that have only this option, with a value in JSON. The error says what to write instead.
fn setting(option: &str, json: &str) -> Result<Settings, String> {
    let text = match serde_json::from_str(json).map_err(|_| "this is not a valid text or number")? {
        Value::Null if WITHOUT_DEFAULT.contains(&option) => return Ok(Settings::default()),
        Value::Null => return Err("write a value, or remove the key to get its default".to_owned()),
        Value::Bool(_) => return Err("it is not a switch, so write a value or remove the key".to_owned()),
        Value::Array(_) | Value::Object(_) => return Err("write a single text or number".to_owned()),
        Value::String(text) => text.trim().to_owned(),
        // Some tools write 5 as 5.0.
        Value::Number(_) => json.strip_suffix(".0").unwrap_or(json).to_owned(),
    };
    let parsed = AsOptions::try_parse_from([format!("--{option}={text}")]);
    // The source is the message of our own check. The rest is about a command line.
    let parsed =
        parsed.map_err(|error| error.source().map_or_else(|| error.kind().to_string(), ToString::to_string))?;
    // A name may have only digits, as the namespace 2024 does. But 0 and 1 also stand for off and on, and 1.0 is not 1.
    let is_name = parsed.settings.values().all(|(_, value)| value.is_string());
    if is_name && !json.starts_with('"') && (text != json || matches!(json, "0" | "1")) {
        return Err("write a name in double quotes, or remove the key".to_owned());
    }
    Ok(parsed.settings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<Value, String> {
        let file = SettingsFile::parse(text.to_owned())?;
        Ok(file.settings.values().collect())
    }

    #[test]
    fn what_has_one_meaning_is_accepted() {
        for (text, expected) in [
            (r#"{ "nodes": "5", "machines": 4.0 }"#, json!({ "nodes": 5, "machines": 4 })),
            (r#"{ "backup_keep": 2, "storageClass": " fast " }"#, json!({ "backup-keep": 2, "storage-class": "fast" })),
            (r#"{ "$schema": "s.json", "//": "a", "//": "b", "--Nodes": 1, }"#, json!({ "nodes": 1 })),
            (r#"{ "token-secret": null, "archive": null }"#, json!({})),
            (r#"{ "namespace": 2024, "token-secret": "0" }"#, json!({ "namespace": "2024", "token-secret": "0" })),
            (r#"{ "storage": "20GB" }"#, json!({ "storage": "20G" })),
            (r#"{ "backup-schedule": "0 3 * * 7" }"#, json!({ "backup-schedule": "0 3 * * 0" })),
        ] {
            assert_eq!(read(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_error_names_the_line_the_key_and_the_cause() {
        for (member, expected) in [
            (r#""token-secret": false"#, r#""token-secret" cannot be false: it is not a switch"#),
            (r#""token-secret": 0"#, r#""token-secret" cannot be 0: write a name in double quotes"#),
            (r#""image": 2.0"#, r#""image" cannot be 2.0: write a name in double quotes"#),
            (r#""image": ["a"]"#, r#""image" cannot be ["a"]: write a single text"#),
            (r#""image": "a b""#, r#""image" cannot be "a b": write the name of an image"#),
            (r#""nodes": null"#, r#""nodes" cannot be null: write a value, or remove the key"#),
            (r#""nodes": 2.5"#, r#""nodes" cannot be 2.5: write a whole number from 1 to 9"#),
            (r#""storage": 20"#, r#""storage" cannot be 20: write a size in M, G"#),
            (r#""backupKeep": 3"#, r#""backupKeep" is already set in line 1"#),
            (r#""node": 5"#, r#""node" is an unknown key; did you mean "nodes"?"#),
            (r#""certs": "here""#, r#""certs" is an unknown key; the keys are image, pull-secret,"#),
        ] {
            let error = read(&format!("{{ \"backup-keep\": 2,\n{member} }}")).unwrap_err();
            assert!(error.starts_with(&format!("line 2: {expected}")) && !error.contains("--"), "{member}: {error}");
        }
    }

    #[test]
    fn a_change_keeps_the_spelling_of_the_file() {
        let file = SettingsFile::parse(r#"{ "storage": "20 GB", "backup_keep": 2 }"#.to_owned()).unwrap();
        let given = AsOptions::parse_from(["--storage=20G", "--backup-keep=3", "--nodes=5"]).settings;
        let changes = given.changes_to(&file.settings);
        assert_eq!(
            file.edited(&changes).unwrap(),
            "{\n  \"storage\": \"20 GB\",\n  \"backup_keep\": 3,\n  \"nodes\": 5\n}"
        );
    }
}
