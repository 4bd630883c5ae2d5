//! The services that `traitwire-raft` adds to every node, and who may call their methods.
//!
//! They are known by name, because the contract of a running node says nothing else about them.

/// The name and the prefix of each.
const NODE_SERVICES: [(&str, &str); 5] =
    [("Members", "member"), ("Backup", "backup"), ("StateReader", "backup.state"), ("Raft", "raft"), ("Rsm", "rsm")];

/// Whether every node has the service with this name and prefix, whatever it replicates.
pub fn is_node_service(name: &str, prefix: &str) -> bool {
    NODE_SERVICES.contains(&(name, prefix))
}

/// Whether only nodes may call a method.
pub fn is_for_nodes(method: &str) -> bool {
    method.starts_with("raft.") || matches!(method, "rsm.forward" | "rsm.probe")
}

/// Whether clients may not call a method, although admins may.
pub fn is_for_admins(method: &str) -> bool {
    match method {
        "rsm.retry_timers" | "rsm.reset_date" | "rsm.drop_keys" | "rsm.pause" => true,
        // Its reply names other callers.
        "rsm.key_holders" => true,
        // Clients find the nodes by the list of members.
        "member.list" | "member.watch" => false,
        _ => method.starts_with("member.") || method.starts_with("backup."),
    }
}
