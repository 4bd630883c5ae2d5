//! A replicated service in several releases, with a migration of its state and two mistakes. A real service has one
//! binary for each release. Here they share one, so that a cluster can go from each to the next:
//!
//! `seats DIR ID URL.. [--release=NAME] [--hold-version]`

mod first;
mod fourth;
mod mistakes;
mod names;
mod reworded;
mod second;
mod third;

use std::error::Error;

use tokio::signal::unix::{SignalKind, signal};
use traitwire_raft::replicated::{Replica, Replicated};
use traitwire_raft::rsm::NodeConfig;

const USAGE: &str = "usage: seats DIR ID URL.. [--release=first|reworded|second|third|fourth|lowered|replacing] \
                     [--hold-version]";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (options, arguments): (Vec<_>, Vec<_>) = std::env::args().skip(1).partition(|word| word.starts_with("--"));
    let [directory, id, urls @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let mut config = NodeConfig::new("seats", id.parse()?, directory);
    for (peer, url) in (1..).zip(urls) {
        config = config.peer(peer, url);
    }
    let mut release = "first";
    for option in &options {
        match option.as_str() {
            "--hold-version" => config = config.hold_version(),
            other => release = other.strip_prefix("--release=").ok_or(USAGE)?,
        }
    }
    match release {
        "first" => serve::<first::SeatsCalls<first::Hall>>(&config).await,
        "reworded" => serve::<reworded::SeatsCalls<reworded::Hall>>(&config).await,
        "second" => serve::<second::SeatsCalls<reworded::Hall>>(&config).await,
        "third" => serve::<third::SeatsCalls<third::Hall>>(&config).await,
        "fourth" => serve::<fourth::SeatsCalls<fourth::Hall>>(&config).await,
        "lowered" => serve::<reworded::SeatsCalls<mistakes::Lowered>>(&config).await,
        "replacing" => serve::<reworded::SeatsCalls<mistakes::Replacing>>(&config).await,
        _ => Err(USAGE.into()),
    }
}

async fn serve<R: Replicated<State: Default>>(config: &NodeConfig) -> Result<(), Box<dyn Error>> {
    let id = config.id;
    let mut terminate = signal(SignalKind::terminate())?;
    let url = config.peers.get(&id).ok_or("there is no URL for this id")?;
    let node = Replica::<R>::open(config, R::State::default())?;
    let listener = tokio::net::TcpListener::bind(url.trim_start_matches("http://")).await?;
    println!(r#"{{"event":"listening","id":{id},"url":"{url}"}}"#);
    let stop = async move { terminate.recv().await.unwrap_or_default() };
    node.serve(listener, stop).await.map_err(|error| error.to_string())?;
    Ok(())
}
