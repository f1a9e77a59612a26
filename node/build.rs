//! Compiles the protocol between nodes. protox parses it in process, so that no protoc is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let protos = ["proto/meridian/node/v1/node.proto", "proto/meridian/setup/v1/setup.proto"];
    println!("cargo::rerun-if-changed=proto/meridian/kv/v1/kv.proto");
    for proto in protos {
        println!("cargo::rerun-if-changed={proto}");
    }
    let descriptors = protox::compile(protos, ["proto"])?;
    // `bytes` makes payloads zero-copy slices of the received frame. Using kv's own message types
    // encodes each message once, within its frame.
    tonic_prost_build::configure()
        .bytes(".meridian.node.v1")
        .extern_path(".meridian.kv.v1", "::kv::rpc")
        .extern_path(".meridian.setup.v1.DrainClientsReply", "crate::drain::Progress")
        .compile_fds(descriptors)?;
    Ok(())
}
