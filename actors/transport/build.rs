//! Compiles `proto/node.proto` with protox, so the build does not need `protoc`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["proto/node.proto"], ["proto"])?;
    // Use `Bytes` for all byte fields, so they are slices of the receive buffer.
    tonic_prost_build::configure()
        .bytes(".")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
