//! Today's commands read the files that a release has saved for its next run.

use std::path::Path;

use crate::common::wait::promised;
use crate::{output, program, releases_with};

#[tokio::test]
async fn kubernetes_settings_stand_for_the_options_that_were_saved() {
    for release in releases_with("kubernetes.json") {
        let directory = tempfile::tempdir().unwrap();
        std::fs::copy(release.join("kubernetes.json"), directory.path().join("settings.json")).unwrap();
        let saved = std::fs::read_to_string(release.join("kubernetes-options.txt")).unwrap();
        let options: Vec<_> = saved.lines().collect();
        // Today's manifests are compared with each other, because a release may improve them.
        let expected = manifests(directory.path(), &options).await;
        let from_file = manifests(directory.path(), &["--settings=settings.json"]).await;
        promised!(from_file == expected, "the settings of {} give other manifests:\n{from_file}", release.display());

        // Today's binary saves the file twice, and must keep all its other options.
        let image = options.iter().find(|option| option.starts_with("--image=")).unwrap();
        let changed = manifests(directory.path(), &["--settings=settings.json", "--image=example.com/other:2"]).await;
        assert_ne!(changed, expected);
        let restored = manifests(directory.path(), &["--settings=settings.json", image]).await;
        promised!(restored == expected, "saving has changed the settings of {}:\n{restored}", release.display());
    }
}

async fn manifests(directory: &Path, options: &[&str]) -> String {
    let output = output(program().args(["generate", "kubernetes"]).args(options).current_dir(directory)).await;
    promised!(output.status.success(), "{options:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
