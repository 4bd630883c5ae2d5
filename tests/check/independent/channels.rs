//! Settings of chat channels. Mistake: a snapshot omits a retention of `None` (forever), and restores it as 90 days.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The channels of a workspace, and how long they keep messages.
#[traitwire::service(prefix = "channels", replicated)]
pub(crate) trait Channels {
    /// Creates a channel that keeps messages for 90 days, or changes the topic of one that exists.
    #[rpc(idempotent)]
    fn save(&mut self, name: String, topic: Option<String>);

    /// Sets how long a channel keeps messages, and says whether it exists. Without `days`, it keeps them forever.
    #[rpc(idempotent)]
    fn set_retention(&mut self, name: String, days: Option<u32>) -> bool;

    /// Removes a channel, if it exists.
    #[rpc(idempotent, frees_space)]
    fn remove(&mut self, name: String);

    /// The settings of a channel.
    fn settings(&self, name: &str) -> Option<Settings>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Settings {
    topic: Option<String>,
    retention_days: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct Channel<const HAS_MISTAKE: bool> {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    /// Channels of the first release lack this field.
    #[serde(default = "usual_retention", skip_serializing_if = "can_omit::<HAS_MISTAKE>")]
    retention_days: Option<u32>,
}

fn usual_retention() -> Option<u32> {
    Some(90)
}

fn can_omit<const HAS_MISTAKE: bool>(days: &Option<u32>) -> bool {
    if HAS_MISTAKE { days.is_none() } else { *days == usual_retention() }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State<const HAS_MISTAKE: bool> {
    channels: BTreeMap<String, Channel<HAS_MISTAKE>>,
}

impl<const HAS_MISTAKE: bool> Channels for State<HAS_MISTAKE> {
    fn save(&mut self, name: String, topic: Option<String>) {
        let new = Channel { topic: None, retention_days: usual_retention() };
        self.channels.entry(name).or_insert(new).topic = topic;
    }

    fn set_retention(&mut self, name: String, days: Option<u32>) -> bool {
        let Some(channel) = self.channels.get_mut(&name) else { return false };
        channel.retention_days = days;
        true
    }

    fn remove(&mut self, name: String) {
        self.channels.remove(&name);
    }

    fn settings(&self, name: &str) -> Option<Settings> {
        let channel = self.channels.get(name)?;
        Some(Settings { topic: channel.topic.clone(), retention_days: channel.retention_days })
    }
}
