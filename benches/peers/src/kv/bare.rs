//! The bare round, which measures only the cost of sockets and disks for three processes.
//!
//! Each process has one thread, and writes bytes without parsing or checking them. The client sends the values of all
//! workers as one block. The leader forwards each piece to the followers, then writes and syncs it. It answers once the
//! first follower has synced too. Small pieces for the second follower are batched, as in a real cluster.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use traitwire_testkit::process::Process;

use crate::harness::cluster::Shape;
use crate::harness::link::Links;
use crate::harness::load::{self, Worker};
use crate::harness::sample::Sample;
use crate::harness::server;
use crate::harness::workload::{CALL_TIME, Load};

/// The size of the file, which is written in advance and then overwritten again and again.
const LOG_BYTES: usize = 8 << 20;

/// The most bytes of one sync.
const PIECE_BYTES: usize = 1 << 20;

/// The second follower gets nothing until it misses this much.
const DELAYED_BYTES: usize = 1 << 10;

/// The arguments of a process.
#[derive(clap::Args)]
pub struct Serve {
    /// Its file.
    log: PathBuf,
    /// The addresses of its two followers, if it leads.
    followers: Vec<String>,
}

/// Serves one connection. A message is a length and that many bytes, and the reply is one byte.
pub fn serve(serve: &Serve) -> Result<()> {
    let mut log = File::create(&serve.log)?;
    io::copy(&mut io::repeat(0).take(LOG_BYTES as u64), &mut log)?;
    log.sync_all()?;
    let followers = serve.followers.iter().map(|address| without_delay(TcpStream::connect(address)?));
    let mut followers = followers.collect::<io::Result<Vec<_>>>()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    let mut caller = BufReader::new(without_delay(listener.accept()?.0)?);
    let mut buffer = vec![0; 4 + PIECE_BYTES];
    let mut offset = 0;
    let mut delayed = Vec::new();
    let mut second_owes_reply = false;
    loop {
        caller.read_exact(&mut buffer[..4])?;
        let end = 4 + u32::from_le_bytes(buffer[..4].try_into()?) as usize;
        buffer.resize(buffer.len().max(end), 0);
        caller.read_exact(&mut buffer[4..end])?;
        if let [first, second] = &mut followers[..] {
            first.write_all(&buffer[..end])?;
            delayed.extend(&buffer[4..end]);
            if delayed.len() >= DELAYED_BYTES {
                if std::mem::replace(&mut second_owes_reply, true) {
                    second.read_exact(&mut [0])?;
                }
                second.write_all(&(delayed.len() as u32).to_le_bytes())?;
                second.write_all(&delayed)?;
                delayed.clear();
            }
        }
        offset = if offset + end > LOG_BYTES { 0 } else { offset };
        log.write_all_at(&buffer[..end], offset as u64)?;
        log.sync_data()?;
        offset += end;
        if let Some(first) = followers.first_mut() {
            first.read_exact(&mut [0])?;
        }
        caller.get_mut().write_all(&[0])?;
    }
}

fn without_delay(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Starts three processes, and measures rounds that each carry a value for each worker of the load.
pub async fn measure(folder: &Path, shape: Shape, load: &Load) -> Result<Sample> {
    let folder = server::temporary_folder(folder)?;
    let mut links = Links::new(shape.round_trip);
    let mut processes = Vec::new();
    let mut followers = Vec::new();
    for name in ["first", "second"] {
        let (process, address) = start(&folder.path().join(name), &[]).await?;
        followers.push(links.open(&address).await?.trim_start_matches("http://").to_owned());
        processes.push(process);
    }
    let (process, address) = start(&folder.path().join("leader"), &followers).await?;
    processes.push(process);
    let leader = tokio::net::TcpStream::connect(address).await?;
    leader.set_nodelay(true)?;
    // The processes end with this connection, so it must outlive the worker until their time has been read.
    let _open = leader.as_fd().try_clone_to_owned()?;
    let values = vec![b'v'; (load.concurrency * load.size.value_bytes).max(1)];
    let message = |piece: &[u8]| [&(piece.len() as u32).to_le_bytes(), piece].concat();
    let client = Client { leader, messages: values.chunks(PIECE_BYTES).map(message).collect() };
    let pids: Vec<_> = processes.iter().map(Process::pid).collect();
    let round = load::run(vec![client], &pids, load.time).await?;
    let puts = load.concurrency as f64;
    Ok(Sample {
        calls_per_second: round.calls_per_second * puts,
        client_cpu_us: round.client_cpu_us / puts,
        servers_cpu_us: round.servers_cpu_us / puts,
        ..round
    })
}

async fn start(log: &Path, followers: &[String]) -> Result<(Process, String)> {
    let mut process = server::start(Command::new(std::env::current_exe()?).arg("serve-bare").arg(log).args(followers))?;
    let address = server::first_line(&mut process).await?;
    Ok((process, address.trim().to_owned()))
}

struct Client {
    leader: tokio::net::TcpStream,
    messages: Vec<Vec<u8>>,
}

impl Worker for Client {
    async fn call(&mut self) -> bool {
        let round = async {
            for message in &self.messages {
                self.leader.write_all(message).await?;
            }
            self.leader.read_exact(&mut vec![0; self.messages.len()]).await
        };
        matches!(tokio::time::timeout(CALL_TIME, round).await, Ok(Ok(_)))
    }
}
