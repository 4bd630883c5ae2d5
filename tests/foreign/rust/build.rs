//! Generates tonic's clients from the descriptors of the store.

use prost::Message as _;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=store.binpb");
    let files = tonic_prost_build::FileDescriptorSet::decode(&std::fs::read("store.binpb")?[..])?;
    Ok(tonic_prost_build::configure().build_server(false).compile_fds(files)?)
}
