//! Compiles the files in `proto/` for the benchmark. Uses protox, so protoc is not required.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rustc-env=PROFILE={}", std::env::var("PROFILE")?);
    let descriptors =
        protox::compile(["proto/etcd.proto", "proto/pd.proto", "proto/tikv.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
