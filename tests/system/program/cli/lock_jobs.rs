//! `traitwire lock` covers all processes of its command, in a terminal and without one.

use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

use super::{command, traitwire};
use crate::common::exit;
use crate::common::process::{ServerProcess, new_command, signal};
use crate::common::wait::{PATIENCE, soon, until};

/// An interactive shell in a terminal, in which `tw` is the program.
struct Shell {
    script: Child,
    screen: Arc<Mutex<String>>,
}

impl Shell {
    async fn start(url: &str, folder: &Path) -> Self {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_traitwire"), folder.join("tw")).unwrap();
        let mut script = new_command("script");
        script.args(["-qec", "exec bash --norc --noediting -i", "/dev/null"]).current_dir(folder);
        script.env("TRAITWIRE_ENDPOINTS", url).env("SHELL", "/bin/sh").env("HISTFILE", "/dev/null");
        let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut out = script.stdout.take().unwrap();
        let screen = Arc::<Mutex<String>>::default();
        let shown = screen.clone();
        tokio::spawn(async move {
            let mut bytes = [0; 1024];
            while let Ok(count @ 1..) = out.read(&mut bytes).await {
                *shown.lock().unwrap() += &String::from_utf8_lossy(&bytes[..count]);
            }
        });
        let mut shell = Self { script, screen };
        shell.enter("stty -echo; set -b; PATH=$PWD:$PATH; echo re''ady\n", "ready").await;
        shell
    }

    /// Types something, and waits for a text.
    async fn enter(&mut self, keys: &str, expected: &str) {
        self.script.stdin.as_mut().unwrap().write_all(keys.as_bytes()).await.unwrap();
        let take = async || {
            let mut screen = self.screen.lock().unwrap();
            let end = screen.find(expected)? + expected.len();
            screen.replace_range(..end, "");
            Some(())
        };
        until(PATIENCE, format!("`{expected}` after {keys:?}"), take).await;
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the terminal shows: {:?}", self.screen.lock());
        }
    }
}

/// The state of the process whose id is in a file: `T` if it is stopped, `None` if it is gone.
fn state(file: &Path) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", std::fs::read_to_string(file).unwrap().trim()));
    stat.ok()?.rsplit_once(") ")?.1.chars().next()
}

async fn until_listed(url: &str, is_expected: impl Fn(&str) -> bool) -> String {
    let listed = async || Some(traitwire(url, &["lock", "--list"]).await.1).filter(|out| is_expected(out));
    until(PATIENCE, "a list of locks", listed).await
}

#[tokio::test]
async fn a_lost_lock_ends_all_processes_of_a_command_in_a_terminal() {
    let server = ServerProcess::start(["--memory"]).await;
    let folder = tempfile::tempdir().unwrap();
    let mut shell = Shell::start(server.url(), folder.path()).await;
    let inner = r#"sh -c "echo \$\$ > pid; echo began; exec sleep 60"; echo done"#;
    shell.enter(&format!("tw lock l -- sh -c '{inner}'; echo code $?\n"), "began").await;
    assert_eq!(traitwire(server.url(), &["lock", "l", "--break"]).await.0, exit::SUCCESS);
    shell.enter("", &format!("code {}", exit::LOCK_LOST)).await;
    assert_eq!(state(&folder.path().join("pid")), None);

    shell.enter("tw lock l -- sh -c 'echo began; exec sleep 60'\n", "began").await;
    shell.enter("\u{3}", "\n").await;
    shell.enter("echo code $?\n", &format!("code {}", exit::AFTER_SIGINT)).await;
    // In a pipeline, the terminal stays with those who read it.
    let pipeline = "tw lock l -- sh -c 'echo a; until [ -e end ]; do sleep 0.1; done' | \
                    sh -c 'read a; echo asks; read b < /dev/tty; touch end; echo got $a$b'\n";
    shell.enter(pipeline, "asks").await;
    shell.enter("b\n", "got ab").await;
}

#[tokio::test]
async fn a_command_is_suspended_and_continued_with_its_lock() {
    let server = ServerProcess::start(["--memory"]).await;
    let folder = tempfile::tempdir().unwrap();
    let mut shell = Shell::start(server.url(), folder.path()).await;
    let pid = folder.path().join("pid");
    let is_stopped = async |expected| {
        until(PATIENCE, "another state", async || ((state(&pid) == Some('T')) == expected).then_some(())).await;
    };
    // It needs the terminal while it is in the background.
    shell.enter("tw lock l -- sh -c 'echo $$ > pid; read a; echo got $a; read b; echo got $b' &\n", "Stopped").await;
    shell.enter("fg\none\n", "got one").await;
    shell.enter("\u{1a}", "Stopped").await;
    is_stopped(true).await;
    shell.enter("fg; echo code $?\ntwo\n", "got two").await;
    shell.enter("", &format!("code {}", exit::SUCCESS)).await;

    shell.enter("tw lock l -- sh -c 'kill -STOP $$; echo went\\ on'\n", "Stopped").await;
    shell.enter("fg > /dev/null\n", "went on\r\n").await;
    until_listed(server.url(), str::is_empty).await;

    // It never needs the terminal, and ignores requests to stop.
    shell.enter("tw lock l -- sh -c 'trap \"\" TSTP; echo $$ > pid; echo began; exec sleep 60' &\n", "began").await;
    shell.enter("fg\n", "sleep 60").await;
    let in_front = async || {
        let stat =
            std::fs::read_to_string(format!("/proc/{}/stat", std::fs::read_to_string(&pid).ok()?.trim())).ok()?;
        let fields: Vec<_> = stat.rsplit_once(") ")?.1.split(' ').collect();
        // The parent is `lock`, whose group then has the terminal.
        (fields[1] == fields[5]).then_some(())
    };
    until(PATIENCE, "the job to have the terminal", in_front).await;
    shell.enter("\u{1a}", "Stopped").await;
    is_stopped(true).await;
    assert_eq!(traitwire(server.url(), &["lock", "l", "--break"]).await.0, exit::SUCCESS);
    shell.enter("fg; echo code $?\n", &format!("code {}", exit::LOCK_LOST)).await;
    assert_eq!(state(&pid), None);
}

#[tokio::test]
async fn the_next_holder_waits_for_the_last_process() {
    let server = ServerProcess::start(["--memory"]).await;
    let folder = tempfile::tempdir().unwrap();
    let url = server.url();
    let file = |name: &str| folder.path().join(name);
    let slow = "trap 'until [ -e go ]; do sleep 0.05; done; echo first >> log; exit' TERM; touch began
        while :; do sleep 0.05; done";
    let start =
        |arguments: &[&str]| command(url, arguments).current_dir(&folder).stderr(Stdio::null()).spawn().unwrap();
    let mut first = start(&["lock", "l", "--", "sh", "-c", r#"sh -c "$0"; echo never >> log"#, slow]);
    until(PATIENCE, "the command", async || file("began").exists().then_some(())).await;
    let mut second = start(&["lock", "l", "--", "sh", "-c", "echo second >> log"]);
    let listed = until_listed(url, |out| out.starts_with("l\t") && !out.contains('-')).await;
    signal(first.id().unwrap(), "TERM").await;
    assert_eq!(traitwire(url, &["lock", "l", "--timeout", "1", "--", "true"]).await.0, exit::LOCK_FAILED);
    assert_eq!(until_listed(url, |_| true).await, listed);
    std::fs::write(file("go"), "").unwrap();
    assert_eq!(soon(first.wait()).await.unwrap().code(), Some(exit::AFTER_SIGTERM));
    assert!(soon(second.wait()).await.unwrap().success());
    assert_eq!(std::fs::read_to_string(file("log")).unwrap(), "first\nsecond\n");
}

#[tokio::test]
async fn a_void_token_stops_the_command_and_names_do_not_block_each_other() {
    let server = ServerProcess::start(["--memory"]).await;
    let url = server.url();
    let program = env!("CARGO_BIN_EXE_traitwire");
    let put_again = r#""$0" kv put l "$("$0" kv get l)" --force; exec sleep 60"#;
    assert_eq!(traitwire(url, &["lock", "l", "--", "sh", "-c", put_again, program]).await.0, exit::LOCK_LOST);
    assert_eq!(
        traitwire(url, &["kv", "get", "l"]).await.0,
        exit::NOT_FOUND,
        "the key has lost its lease, and would stay"
    );
    let nested = ["lock", "a/waiting/7", "--", program, "lock", "a", "--timeout", "0", "--", program, "lock", "--list"];
    let (code, out, error) = traitwire(url, &nested).await;
    let names: Vec<_> = out.lines().map(|line| (line.split('\t').next().unwrap(), line.ends_with("\t-"))).collect();
    assert_eq!((code, names), (exit::SUCCESS, vec![("a", true), ("a/waiting/7", true)]), "{error}");
}
