//! Host names in the URLs of members, and members that others cannot reach at theirs.

use crate::common::exit;
use crate::common::process::free_ports;
use crate::common::script::run_script;

/// Node 1 has a certificate for its name only, and node 2 for its address only.
const SETUP: &str = r#"
    set -eu; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
    traitwire cert ca
    traitwire cert node 1 --host localhost
    traitwire cert node 2 --host 127.0.0.1
    traitwire cert client ada --admin
    cd traitwire-certs
    export TRAITWIRE_CA=ca.pem TRAITWIRE_CERT=ada.pem TRAITWIRE_KEY=ada.key TRAITWIRE_ENDPOINTS=https://localhost:$ONE
    node() { exec traitwire serve --cert node-$1.pem --key node-$1.key --data data-$1 "${@:2}"; }
    started() { until "$@"; do kill -0 $!; sleep 0.05; done; }
    fails() { ("$@") 2>&1 && exit 1 || echo "exit $?"; }
"#;

async fn check(script: &str, expected: &[&str]) {
    let port = free_ports(2);
    let directory = tempfile::tempdir().unwrap();
    let (out, _) = run_script(&format!("ONE={port} TWO={}{SETUP}{script}", port + 1), directory.path(), port).await;
    for part in expected {
        assert!(out.contains(&part.replace("$ONE", &port.to_string())), "{part}: {out}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_compares_the_own_url_with_the_certificate() {
    let script = "
        (node 1 --check --peers 1=https://localhost:$ONE)
        (node 1 --check --listen 127.0.0.1:$ONE)
        fails node 2 --check --peers 2=https://localhost:$TWO
    ";
    check(script, &["the certificate is not valid for localhost", &format!("exit {}", exit::USAGE)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_once_its_first_node_is_recorded_by_the_name_in_its_certificate() {
    let script = "
        node 1 --listen 127.0.0.1:$ONE --bootstrap & first=$!
        started traitwire status
        node 2 --listen 127.0.0.1:$TWO --join https://localhost:$ONE > second &
        started test -s second
        fails traitwire member add https://127.0.0.1:$TWO
        fails traitwire status --strict --timeout 20 --endpoints https://127.0.0.1:$TWO,https://localhost:$ONE
        kill $first && wait $first
        node 1 --listen localhost:$ONE &
        started sh -c 'traitwire member list | grep https://localhost'
        traitwire member add https://127.0.0.1:$TWO
    ";
    let refusal = "cannot reach node 1 at https://127.0.0.1:$ONE: invalid peer certificate";
    check(script, &[refusal, &format!("exit {}", exit::REFUSED), "2   non-member", "node 2 votes"]).await;
}
