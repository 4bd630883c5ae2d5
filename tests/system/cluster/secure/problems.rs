//! What a node says when a certificate is the wrong one, or has expired.

use std::time::{Duration, UNIX_EPOCH};

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType, date_time_ymd};

use super::Secured;
use crate::common::exit;
use crate::common::wait::{PATIENCE, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_sends_nothing_to_a_peer_that_has_the_certificate_of_another() {
    let mut secured = Secured::start().await;
    secured.credentials.cert(&["client", "ada"]).await;
    secured.kv("ada").try_put("colour", "blue", 0, PATIENCE).await.unwrap();
    secured.machines.kill(1).await;
    let [own, second, third] = [1, 2, 3].map(|id| secured.machines.url(id));
    let files = secured.credentials.arguments(1);
    let files: Vec<_> = files.iter().map(|argument| argument.to_str().unwrap()).collect();
    secured.machines.start_with_peers(1, &format!("1={own},2={third},3={second}"), &files).await;
    let said = "its certificate is that of spiffe://traitwire/node/3, not spiffe://traitwire/node/2";
    secured.machines.process(1).logged(&["peer unreachable", said]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_is_a_problem_of_its_node_until_it_is_renewed() {
    const LIFE: Duration = Duration::from_secs(4);
    let secured = Secured::start().await;
    let read = |name| std::fs::read_to_string(secured.credentials.file(name)).unwrap();
    let write = |pem: &str| std::fs::write(secured.credentials.file("node-1.pem"), pem).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), KeyPair::from_pem(&read("ca.key")).unwrap()).unwrap();
    let key = KeyPair::from_pem(&read("node-1.key")).unwrap();
    let lasting = read("node-1.pem");
    let has_logged = |part| secured.machines.process(1).lines().iter().any(|line| line.contains(part));
    // A node takes no certificate that has expired before it was read.
    until(PATIENCE, "a brief certificate in use", async || {
        let mut params = CertificateParams::default();
        let uri = SanType::URI("spiffe://traitwire/node/1".try_into().unwrap());
        params.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 1].into()), uri];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_after = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + LIFE;
        write(&params.signed_by(&key, &issuer).unwrap().pem());
        tokio::time::sleep(LIFE).await;
        has_logged("the files for TLS have changed, and are in use").then_some(())
    })
    .await;
    secured.machines.process(1).logged(&["the certificate of this node has expired"]).await;
    write(&lasting);
    secured.credentials.cert(&["client", "grace", "--admin"]).await;
    until(PATIENCE, "a node without problems", async || {
        let (code, _) = secured.run("grace", &["status", "--strict", "--timeout", "10"]).await;
        (code == Some(exit::SUCCESS)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_for_another_host_and_a_revocation_are_problems_of_their_node() {
    let secured = Secured::start().await;
    secured.credentials.cert(&["node", "1", "--host", "example.invalid"]).await;
    secured.machines.process(1).logged(&["the certificate of this node is not valid for 127.0.0.1"]).await;

    secured.credentials.cert(&["revoke", secured.credentials.file("node-2.pem").to_str().unwrap()]).await;
    secured.machines.process(2).logged(&["the certificate of this node is refused", "Revoked"]).await;
}
