//! Compiles the messages in `proto/`, and keeps their descriptors for reflection.
use prost::Message;
use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files =
        ["tikvpb.proto", "keyspacepb.proto", "etcdserverpb.proto", "health.proto", "meta.proto"];
    let descriptors = protox::compile(files, ["proto"])?;
    std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin"),
        descriptors.encode_to_vec(),
    )?;
    // Errors are rare and large, so they are boxed.
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .boxed("region_error")
        .boxed(".kvrpcpb.KvPair.error")
        .build_client(false)
        .build_server(false)
        .include_file("all.rs")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
