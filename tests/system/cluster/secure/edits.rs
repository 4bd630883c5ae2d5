//! Commands that edit the files of a running node change nothing but their contents, and lose no edit of another one.

use crate::common::process::free_ports;
use crate::common::script::run_script;

/// Runs a script in an empty directory, and fails if any of its commands does.
async fn check(script: &str) {
    let directory = tempfile::tempdir().unwrap();
    run_script(&format!("set -eux; umask 022; {script}"), directory.path(), free_ports(1)).await;
}

#[tokio::test]
async fn an_edit_keeps_the_mode_whatever_the_umask_is() {
    check(
        r#"
        (umask 077; traitwire token add shop --admin > shop.token)
        test "$(stat -c %a tokens.json shop.token | xargs)" = "644 600"
        chmod 640 tokens.json
        (umask 077; traitwire token rotate shop)
        test "$(stat -c %a tokens.json)" = 640

        traitwire cert ca
        traitwire cert node 1 --host localhost
        cd traitwire-certs
        chmod 640 node-1.key
        (umask 077; traitwire cert revoke node-1.pem --dir .; traitwire cert node 1 --host localhost --dir .)
        test "$(stat -c %a ca.pem node-1.pem node-1.key | xargs)" = "644 644 640"
        test "$(ls -A | xargs)" = "ca.key ca.pem node-1.key node-1.pem"
        "#,
    )
    .await;
}

/// Only root can give a file away, so other users check that it stays theirs.
#[tokio::test]
async fn an_edit_keeps_the_owner() {
    check(
        r#"
        traitwire token add shop --admin
        if [ "$(id -u)" = 0 ]; then chown 10001:10002 tokens.json; fi
        owner=$(stat -c %u:%g tokens.json)
        traitwire token remove shop
        test "$(stat -c %u:%g tokens.json)" = "$owner"
        "#,
    )
    .await;
}

#[tokio::test]
async fn an_edit_reaches_the_file_behind_a_link() {
    check(
        r#"
        mkdir etc
        ln -s etc/tokens.json tokens.json
        traitwire token add shop --admin
        traitwire token add ada --admin
        ln etc/tokens.json hard.json
        traitwire token remove shop
        test -L tokens.json
        test "$(traitwire token list --file hard.json | cut -f 1)" = ada

        traitwire cert ca
        traitwire cert client ada
        mv traitwire-certs/ca.pem etc/
        ln -s ../etc/ca.pem traitwire-certs/
        traitwire cert revoke traitwire-certs/ada.pem
        grep 'X509 CRL' etc/ca.pem

        ln -s loop.json loop.json
        if traitwire token add shop --file loop.json 2> said; then exit 1; fi
        grep 'form a loop' said
        "#,
    )
    .await;
}

#[tokio::test]
async fn edits_at_the_same_time_are_all_kept() {
    check(
        r#"
        traitwire cert ca
        for caller in $(seq 8); do traitwire cert client caller-$caller; done
        for caller in $(seq 8); do
            traitwire token add caller-$caller --admin &
            traitwire cert revoke traitwire-certs/caller-$caller.pem &
        done
        wait
        test "$(traitwire token list | wc -l)" = 8
        ln tokens.json hard.json
        for caller in $(seq 4); do
            traitwire token add one-$caller --admin &
            traitwire token add other-$caller --admin --file hard.json &
        done
        wait
        test "$(traitwire token list | wc -l)" = 16
        traitwire cert node 1 --host localhost
        cd traitwire-certs
        traitwire serve --check --ca ca.pem --cert node-1.pem --key node-1.key | tr -d ' ' | grep '"revoked":8'
        "#,
    )
    .await;
}

#[tokio::test]
async fn a_method_that_a_token_could_not_call_is_refused_with_the_role_that_can() {
    check(
        r#"
        traitwire token add shop --method get --method member.list
        if traitwire token add ada --method backup.state.rows 2> said; then exit 1; fi
        grep -e --viewer said
        "#,
    )
    .await;
}
