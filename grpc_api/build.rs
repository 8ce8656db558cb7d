//! Compiles the messages in `proto/`, and keeps their descriptors for reflection.
use prost::Message;
use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = [
        "tikvpb.proto",
        "keyspacepb.proto",
        "meta_storagepb.proto",
        "resource_manager.proto",
        "etcdserverpb.proto",
        "diagnosticspb.proto",
        "brpb.proto",
        "cdcpb.proto",
        "import_sstpb.proto",
        "logbackuppb.proto",
        "health.proto",
        "meta.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin"),
        descriptors.encode_to_vec(),
    )?;
    // Errors are rare and large, so they are boxed.
    let kvrpcpb = descriptors
        .file
        .iter()
        .filter(|file| file.package() == "kvrpcpb")
        .flat_map(|file| &file.message_type);
    let with_key_error = kvrpcpb.filter(|it| {
        it.field.iter().any(|field| field.name() == "error" && field.type_name.is_some())
    });
    with_key_error
        .fold(tonic_prost_build::configure(), |builder, it| {
            builder.boxed(format!(".kvrpcpb.{}.error", it.name()))
        })
        .bytes(".")
        .btree_map(".")
        .boxed("region_error")
        .build_client(false)
        .build_server(false)
        .include_file("all.rs")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
