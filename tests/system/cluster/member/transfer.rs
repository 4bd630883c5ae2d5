//! `traitwire member transfer`.

use super::operator::member;
use crate::common::exit;
use crate::common::machines::Machines;

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_goes_where_the_operator_wants_it() {
    let mut machines = Machines::new(3).await;
    // No election of its own comes between.
    machines.start_all(&[]).await;
    machines.settled().await;
    let first = machines.leader().await;
    let next = first % 3 + 1;
    let last = (first + 1) % 3 + 1;
    for _again in 0..2 {
        let done = member(&machines, &[last], &["transfer", &next.to_string()]).await;
        assert_eq!((done.code, done.out), (exit::SUCCESS, format!("node {next} leads\n")), "{}", done.err);
    }
    assert_eq!(member(&machines, &[next], &["transfer"]).await.code, exit::SUCCESS);
    let leader = machines.leader().await;
    assert_ne!(leader, next);
    assert_eq!(member(&machines, &[leader], &["transfer", "9"]).await.code, exit::REFUSED);
    machines.kill(next).await;
    let refused = member(&machines, &[leader], &["transfer", &next.to_string()]).await;
    assert!(refused.code == exit::REFUSED && refused.err.contains("has not taken over"), "{}", refused.err);
}
