//! Each system call of the engine fails in turn.

use super::*;

/// Names the directory for the child process of the sweep.
const SWEEP_VARIABLE: &str = "TRAITWIRE_TEST_SWEPT_BASE";

/// The write at `index` sets the rows `index` and `index + 1`.
fn swept_rows(index: Index) -> BTreeMap<u32, (Index, usize)> {
    (1..=index + 1).map(|key| (key as u32, (key.min(index), 10))).collect()
}

/// Flushes and compacts in turn on one thread, so that the n-th call is the same in each run. Reports through its exit
/// code how far it has got, and whether its last write has failed.
fn sweep_child(path: &Path) -> ! {
    let Ok(engine) =
        open(path, 1..=1).inspect_err(|error| assert!(!is_damage(error) || error.raw_os_error().is_some()))
    else {
        std::process::exit(3)
    };
    *engine.compactor.lock() = Some(thread::spawn(|| ()));
    let mut rig =
        Rig { engine, path: path.to_owned(), rows: swept_rows(1), index: 1, key_bytes: 4, splits_values: true };
    let mut has_failed = false;
    for round in 0..4 {
        let key = rig.index as u32 + 1;
        has_failed = rig.write(key..key + 2, Some(10)).inspect_err(|error| assert!(!is_damage(error))).is_err();
        if round == 1 {
            let inner = &rig.engine.inner;
            let _ = inner.change_files(Writer::Compaction, |tree| {
                inner.shared.gate.enter(Writer::Compaction)?;
                tree.lsm.major_compact(MIB, u64::MAX)
            });
        }
        rig.check();
    }
    std::process::exit(2 * rig.index as i32 + i32::from(has_failed))
}

#[test]
#[ignore = "needs strace"]
fn each_file_operation_fails_once_or_from_then_on() {
    if let Some(path) = std::env::var_os(SWEEP_VARIABLE) {
        // A new thread has made no calls yet, and strace counts them for each thread.
        thread::spawn(move || sweep_child(path.as_ref())).join().unwrap();
    }
    let calls =
        ["fsync:error=EIO", "write:error=ENOSPC", "/^rename:error=EIO", "/^unlink:error=EIO", "openat:error=EMFILE"];
    for (call, lasting) in calls.into_iter().flat_map(|call| [(call, ""), (call, "+")]) {
        for nth in 1.. {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("base");
            let trace = directory.path().join("trace");
            Rig::with_runs(&path, 0).write(1..3, Some(10)).unwrap();
            let mut strace = std::process::Command::new("strace");
            strace.args(["-f", "-o"]).arg(&trace).arg(format!("--inject={call}:when={nth}{lasting}"));
            // Only calls on the base count, and not those with which the program starts.
            if call.starts_with(['o', 'w']) {
                for number in 0..9 {
                    strace.arg("-P").arg(path.join(format!("v{number}")));
                    strace.arg("-P").arg(path.join(format!("tables/{number}")));
                }
                strace.arg("-P").arg(path.join("current"));
                strace.arg("-P").arg(path.join("tables"));
                strace.arg("-P").arg(&path);
            }
            strace.arg(std::env::current_exe().unwrap()).args(["--ignored", "each_file_operation_fails"]);
            let output = strace.env(SWEEP_VARIABLE, &path).output().expect("strace is installed");
            let case = format!("{call} {nth}{lasting}: {output:?}");
            let code = output.status.code().filter(|code| (2..=10).contains(code)).expect(&case) as u64;
            let index = code / 2;
            let has_failed = code % 2 == 1;
            // A single error costs at most the start or one write.
            assert!(lasting == "+" || code == 3 || index >= 4, "{case}");
            // A release that cannot rebuild `current` could start too.
            Manifest::read_current(&path).expect(&case);
            let view = open(&path, index..=index + u64::from(has_failed)).expect(&case).view();
            assert_eq!(rows_of(view.clone()), swept_rows(view.index()), "{case}");
            if !fs::read_to_string(trace).unwrap().contains("INJECTED") {
                assert!(nth > 2 && code == 10, "{case}");
                break;
            }
        }
    }
}
