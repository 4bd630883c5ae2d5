//! The manual of the store's own commands. `examples.txt` has their examples, and better ones for some built-in
//! commands, since the store knows its methods and tables.

use traitwire_raft::cli::manual::{GET_STARTED, Group, Heading, Manual, OTHER_COMMANDS};

pub(super) static MANUAL: Manual = Manual {
    groups: &[
        Group { title: GET_STARTED, commands: &["demo"] },
        Group { title: "Keys and locks", commands: &["kv", "lease", "lock"] },
        Group { title: OTHER_COMMANDS, commands: &["bench"] },
    ],
    headings: &[
        Heading {
            title: "Conditions",
            commands: &["kv put"],
            options: &["version", "revision", "force", "fence"],
            is_rare: false,
        },
        Heading { title: "Expiry", commands: &["kv put"], options: &["ttl", "lease"], is_rare: false },
        Heading {
            title: "Without a command",
            commands: &["lock"],
            options: &["list", "json", "break"],
            is_rare: false,
        },
    ],
    summaries: &[
        ("demo", "See a cluster survive a killed leader, in a few seconds"),
        ("kv delete", "Delete a key, or all keys with a prefix"),
        ("kv get --with-revision", "Also print the revision of its last put"),
        ("kv put --version", "The current version, or 0 to create the key"),
        ("kv put --lease", "Let the key disappear with this lease"),
        ("kv txn FILE", "A file, `-` for standard input, or the JSON itself"),
        ("kv import FILE", "The file, or `-` for standard input"),
        ("kv import --format", "The encoding of values"),
        ("kv --revision", "The revision of the key's last put"),
        ("kv --fence", "Only while this lock is held with this token"),
        ("lease grant", "Grant a lease, and print its number"),
        ("lock --ttl", "How long the lock outlasts a dead holder"),
        ("lock --json", "With --list, print JSON"),
        ("bench rpc", "Compare generated calls with handwritten ones"),
        ("bench kv --endpoints", "Measure these nodes, in place of a new cluster"),
        ("bench --concurrency", "Concurrent calls"),
    ],
    examples: include_str!("examples.txt"),
};
