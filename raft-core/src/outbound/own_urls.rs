//! The URLs at which a node reaches the others. Those of its command line take precedence over those in the membership.

use std::collections::BTreeMap;

use crate::services::raft::{Member, Membership, NodeId};

/// The URLs of the command line. Each is valid until its id belongs to another node.
///
/// The id of a removed node may be given to a new one at another place. An older URL of the command line must not hide
/// the new node. Nor may it hide a node that has moved away from that URL.
#[derive(Debug, Default)]
pub struct OwnUrls {
    urls: BTreeMap<NodeId, String>,
    /// The last known record of each member, including those that have left.
    seen: BTreeMap<NodeId, Member>,
}

impl OwnUrls {
    /// The URLs with which the node was started.
    pub fn new(urls: &BTreeMap<NodeId, String>) -> Self {
        Self { urls: urls.clone(), seen: BTreeMap::new() }
    }

    /// Forgets the URLs of the command line that a new membership makes outdated: those of members that were added
    /// after the first membership that this node saw, have moved away from the URL of the command line, or were
    /// replaced by a node at another URL.
    pub fn follow(&mut self, membership: &Membership) {
        let is_first = self.seen.is_empty();
        for member in &membership.members {
            let is_outdated = match self.seen.get(&member.id) {
                Some(seen) => {
                    // The incarnation identifies a data directory. A member has none until it is reached for the first
                    // time.
                    let has_new_url = seen.incarnation.is_some() && seen.url != member.url;
                    let is_replaced = seen.incarnation != member.incarnation;
                    // A move outdates the command line only if that names the member's old URL. Any other URL, such as
                    // that of a proxy, may still be right.
                    let has_left_own_url = self.urls.get(&member.id) == Some(&seen.url);
                    has_new_url && (is_replaced || has_left_own_url)
                }
                // A member that was added after the first membership is newer than the command line.
                None => !is_first,
            };
            if is_outdated {
                self.urls.remove(&member.id);
            }
            self.seen.insert(member.id, member.clone());
        }
    }

    /// Treats a URL as if the command line had named it.
    pub fn set(&mut self, node: NodeId, url: &str) {
        self.urls.insert(node, url.to_owned());
    }

    /// The URL of a member.
    pub fn url<'a>(&'a self, member: &'a Member) -> &'a str {
        self.urls.get(&member.id).unwrap_or(&member.url)
    }

    /// The URL of the command line for a node.
    pub fn get(&self, node: NodeId) -> Option<&str> {
        self.urls.get(&node).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{Goal, Incarnation};

    fn member(id: NodeId, incarnation: u128, url: &str) -> Member {
        let incarnation = Some(Incarnation(incarnation));
        Member { id, incarnation, url: url.to_owned(), goal: Goal::Vote }
    }

    /// Where nodes 1 to 4 are after these memberships, by a command line with nodes 1 to 3.
    fn after(memberships: &[&[Member]]) -> Vec<String> {
        let mut urls = OwnUrls::new(&(1..=3).map(|id| (id, format!("own-{id}"))).collect());
        for members in memberships {
            let members = members.to_vec();
            urls.follow(&Membership { members, ..Membership::default() });
        }
        memberships.last().unwrap().iter().map(|member| urls.url(member).to_owned()).collect()
    }

    #[test]
    fn a_url_of_the_command_line_holds_until_its_id_belongs_to_another_node() {
        let one = member(1, 1, "a");
        let two = member(2, 2, "b");
        let three = member(3, 3, "c");
        let founded: &[Member] = &[one.clone(), two.clone(), three.clone()];
        assert_eq!(after(&[founded]), ["own-1", "own-2", "own-3"]);
        // Node 3 has moved, or has come back at the same place without its data.
        for again in [member(3, 3, "d"), member(3, 9, "c")] {
            let changed = [one.clone(), two.clone(), again];
            assert_eq!(after(&[founded, &changed]), ["own-1", "own-2", "own-3"]);
        }
        // Node 3 has moved from where the command line says that it is.
        let at_own = [member(3, 3, "own-3")];
        let unknown = [Member { incarnation: None, ..at_own[0].clone() }];
        let elsewhere = [three.clone()];
        assert_eq!(after(&[&at_own, &at_own, &elsewhere]), ["c"]);
        assert_eq!(after(&[&unknown, &elsewhere]), ["own-3"]);
        // Its id belongs to another node, at once or after a while without it.
        let without = [one.clone(), two.clone()];
        let other = [one.clone(), two.clone(), member(3, 9, "d")];
        assert_eq!(after(&[founded, &other]), ["own-1", "own-2", "d"]);
        assert_eq!(after(&[founded, &without, &other]), ["own-1", "own-2", "d"]);
        // The node was started when its cluster had no node 3.
        assert_eq!(after(&[&without, &other]), ["own-1", "own-2", "d"]);
        assert_eq!(after(&[founded, &[one, two, three, member(4, 4, "e")]])[3], "e");
    }
}
