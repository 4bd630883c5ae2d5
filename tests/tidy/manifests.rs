//! Rules for the manifests: the gate runs every test target, and our crates require each other exactly.

use std::process::Command;

use regex::Regex;
use serde::Deserialize;

/// What `cargo metadata` says about the workspace.
#[derive(Deserialize)]
struct Workspace {
    packages: Vec<Package>,
    workspace_default_members: Vec<String>,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    name: String,
    version: String,
    /// The registries that the package may go to. `None` allows all.
    publish: Option<Vec<String>>,
    dependencies: Vec<Dependency>,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    req: String,
    /// `dev`, `build`, or `None` for a normal dependency.
    kind: Option<String>,
    path: Option<String>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    test: bool,
    #[serde(default, rename = "required-features")]
    required_features: Vec<String>,
}

impl Workspace {
    fn read() -> Self {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["metadata", "--format-version=1", "--no-deps", "--offline"]).current_dir(super::root());
        let output = cargo.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

/// The tests that one target has.
#[derive(Clone, Copy, Debug)]
struct Suite<'a> {
    package: &'a str,
    /// Whether cargo selects the package without `-p`.
    is_default_member: bool,
    /// The option that selects the tests, such as `--test system` or `--doc`.
    option: &'a str,
    /// Whether cargo runs the tests if no option selects any.
    is_default_target: bool,
}

impl Suite<'_> {
    /// Whether `cargo test` with these arguments runs the suite.
    fn is_run_by(&self, arguments: &str) -> bool {
        let arguments = format!(" {arguments} ");
        let has = |words: &str| arguments.contains(&format!(" {words} "));
        // With a filter or `--ignored`, most tests of a suite stay out.
        if has("--no-run") || has("--ignored") || Regex::new(" -- [^-]").unwrap().is_match(&arguments) {
            return false;
        }
        let has_package = if has("-p") { has(&format!("-p {}", self.package)) } else { self.is_default_member };
        let selects_targets = ["--test", "--lib", "--bins", "--doc"].into_iter().any(has);
        let has_target = if selects_targets { has(self.option) } else { self.is_default_target };
        has_package && has_target
    }
}

/// The arguments of each `cargo test` and `cargo deep` in a shell script.
fn test_commands(script: &str) -> Vec<String> {
    let command = Regex::new(r"(?m)^[^#\n]*\bcargo (?:test|deep)\b([^;\n]*)").unwrap();
    let script = script.replace("\\\n", " ");
    let arguments = command.captures_iter(&script).map(|found| Vec::from_iter(found[1].split_whitespace()).join(" "));
    arguments.collect()
}

/// The test commands of the steps in a list of the gate, such as `QUICK`. A step is a function or a script in `.ci`.
fn commands_of(list: &str) -> Vec<String> {
    let read = |name: &str| std::fs::read_to_string(super::root().join(".ci").join(name)).unwrap();
    let gate = read("run") + &read("all.sh");
    let steps = Regex::new(&format!(r"(?m)^{list}=\(([^)]+)\)")).unwrap().captures(&gate).unwrap();
    let mut commands = Vec::new();
    for step in steps[1].split_whitespace() {
        // A function has a single line, or ends with the first brace at the beginning of a line.
        let function = Regex::new(&format!(r"(?m)^step_{step}\(\) \{{(?: .*|(?s:\n.*?)^\}})")).unwrap();
        let script = match function.find(&gate) {
            Some(found) => found.as_str().to_owned(),
            None => read(step),
        };
        commands.extend(test_commands(&script));
    }
    commands
}

/// The suites that none of these commands runs, each as the options that would select it.
fn left_out_by(commands: &[String]) -> Vec<String> {
    let workspace = Workspace::read();
    let mut left_out = Vec::new();
    for package in &workspace.packages {
        let is_default_member = workspace.workspace_default_members.contains(&package.id);
        for target in &package.targets {
            let options = match target.kind[0].as_str() {
                "test" => vec![format!("--test {}", target.name)],
                // Such a library is only a dependency of the tests of other packages, and has none of its own.
                "lib" if !is_default_member && !target.test => Vec::new(),
                "lib" | "proc-macro" => vec!["--lib".to_owned(), "--doc".to_owned()],
                "bin" => vec!["--bins".to_owned()],
                _ => Vec::new(),
            };
            for option in &options {
                let is_default_target = target.test && target.required_features.is_empty() && option != "--doc";
                let suite = Suite { package: &package.name, is_default_member, option, is_default_target };
                if !commands.iter().any(|arguments| suite.is_run_by(arguments)) {
                    left_out.push(format!("-p {} {option}", package.name));
                }
            }
        }
    }
    left_out.sort();
    left_out
}

#[test]
fn some_step_of_the_gate_runs_each_test_target() {
    let mut commands = [commands_of("QUICK"), commands_of("DEEP")].concat();
    // These compile projects of their own, or run for many minutes.
    let for_the_full_gate = [
        "-p traitwire --test fail",
        "-p traitwire-kv --test attack",
        "-p traitwire-kv --test soak",
        "-p traitwire-raft --test fail",
        "-p traitwire-sim --test selftest",
        "-p traitwire-user --test user",
    ];
    assert_eq!(left_out_by(&commands), for_the_full_gate, "a plain `.ci/run` must run all other tests");
    commands.extend(commands_of("FULL"));
    assert_eq!(left_out_by(&commands), [""; 0], "no step runs these tests");
}

#[test]
fn a_command_runs_only_the_suites_that_it_selects() {
    let plain = Suite { package: "kv", is_default_member: true, option: "--test tour", is_default_target: true };
    let named = Suite { is_default_target: false, ..plain };
    let outside = Suite { is_default_member: false, ..plain };
    for (suite, script, is_run) in [
        (plain, "timeout 9 cargo test --no-fail-fast", true),
        (plain, "cargo test --lib", false),
        (plain, "cargo test --no-run", false),
        (named, "cargo test", false),
        (named, "step() { cargo deep --test tour; }", true),
        (named, "cargo test --test other \\\n    --test tour -- --each 1", true),
        (named, "cargo test --test tours", false),
        (named, "cargo test --test tour -- --ignored", false),
        (named, "cargo test --test tour -- input::", false),
        (named, "# cargo test --test tour", false),
        (named, "cargo clippy --test tour", false),
        (outside, "cargo test", false),
        (outside, "cargo test -p other", false),
        (outside, "cargo test -p kv", true),
    ] {
        let found = test_commands(script).iter().any(|arguments| suite.is_run_by(arguments));
        assert_eq!(found, is_run, "`{script}` and {suite:?}");
    }
}

/// The crates share hidden items, so they may not compile with another version of each other.
#[test]
fn published_crates_require_each_other_exactly() {
    let mut checked = 0;
    for package in Workspace::read().packages.iter().filter(|package| package.publish.is_none()) {
        for dependency in &package.dependencies {
            let is_ours = dependency.path.is_some();
            let is_for_tests = dependency.kind.as_deref() == Some("dev");
            if is_ours && !is_for_tests {
                assert_eq!(dependency.req, format!("={}", package.version), "{} of {}", dependency.name, package.name);
                checked += 1;
            }
        }
    }
    assert!(checked >= 5, "the search has missed the dependencies");
}
