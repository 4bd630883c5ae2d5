//! The one loop in which a command tries nodes until one answers. `node_order` decides their order.

use std::collections::VecDeque;

use traitwire::RpcClient;

use crate::client::routing::on_new_connections;

/// How often a single URL is tried, since it may be a load balancer.
const SINGLE_URL_ATTEMPTS: usize = 4;

#[derive(Clone)]
pub(super) struct Node {
    pub(super) url: String,
    pub(super) client: RpcClient,
}

/// What has come of one attempt.
pub(super) enum Tried<T, E> {
    /// The round ends with this. It may be an error that other nodes would repeat, or after which none may be asked.
    Final(T),
    /// Another node may do better.
    Failed(E),
}

/// The attempts that a command has yet to make, in their order.
pub(super) struct Round(VecDeque<Node>);

impl Round {
    /// Has each node once, and a single one repeatedly.
    pub(super) fn new(nodes: impl IntoIterator<Item = (String, RpcClient)>) -> Self {
        let mut round = Self::once_each(nodes);
        if round.0.len() == 1 {
            // A load balancer can pick another node for each connection.
            round.0[0].client = round.0[0].client.with(on_new_connections());
            round.0.resize(SINGLE_URL_ATTEMPTS, round.0[0].clone());
        }
        round
    }

    /// For a command that makes further rounds.
    pub(super) fn once_each(nodes: impl IntoIterator<Item = (String, RpcClient)>) -> Self {
        Self(nodes.into_iter().map(|(url, client)| Node { url, client }).collect())
    }

    /// Makes attempts until one is final. A later call goes on with the next node.
    ///
    /// # Errors
    /// Those of all attempts in their order, if no node is left.
    pub(super) async fn until_final<T, E>(
        &mut self,
        mut attempt: impl AsyncFnMut(Node) -> Tried<T, E>,
    ) -> Result<T, Vec<E>> {
        let mut errors = Vec::new();
        while let Some(node) = self.0.pop_front() {
            match attempt(node).await {
                Tried::Final(result) => return Ok(result),
                Tried::Failed(error) => errors.push(error),
            }
        }
        Err(errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(urls: &[&str]) -> Round {
        Round::new(urls.iter().map(|url| ((*url).to_owned(), RpcClient::builder("http://node.test").build())))
    }

    async fn answer_at_b(node: Node) -> Tried<String, String> {
        if node.url == "b" { Tried::Final(node.url) } else { Tried::Failed(node.url) }
    }

    #[tokio::test]
    async fn a_round_ends_at_the_first_answer_and_can_go_on_after_it() {
        let mut round = round(&["a", "b", "c", "d"]);
        assert_eq!(round.until_final(answer_at_b).await.unwrap(), "b");
        assert_eq!(round.until_final(answer_at_b).await.unwrap_err(), ["c", "d"]);
    }

    #[tokio::test]
    async fn a_single_url_is_tried_several_times() {
        assert_eq!(round(&["a"]).until_final(answer_at_b).await.unwrap_err(), ["a"; SINGLE_URL_ATTEMPTS]);
    }
}
