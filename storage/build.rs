//! Compiles the RocksDB sources that ship with `librocksdb-sys` as a unity build.
//!
//! RocksDB has over 300 source files that include the same headers and instantiate the same
//! templates. Compiling them in a few large groups does that work once per group. See
//! `docs/adr/0006-rocksdb-compiled-once.md`.
use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The value of `ROCKSDB_LIB_DIR` in `.cargo/config.toml`. With any other value, or none,
/// `librocksdb-sys` provides the library.
const BUILT_HERE: &str = "built-by-troupe-storage";

/// Each group takes about a minute and 2 GiB of memory to compile.
const GROUPS: usize = 8;

/// The flags that `librocksdb-sys` uses on Linux, but at RocksDB's own default of `-O2`.
const FLAGS: &[&str] = &[
    "-O2",
    "-std=c++20",
    "-includecstdint",
    "-DNDEBUG",
    "-DLZ4",
    "-DZSTD",
    "-DHAVE_ALIGNED_NEW",
    "-DHAVE_UINT128_EXTENSION",
    "-DOS_LINUX",
    "-DROCKSDB_PLATFORM_POSIX",
    "-DROCKSDB_LIB_IO_POSIX",
    "-DROCKSDB_SCHED_GETCPU_PRESENT",
    "-DROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "-DROCKSDB_FALLOCATE_PRESENT",
    "-DROCKSDB_RANGESYNC_PRESENT",
];

/// Variables with which users choose the compiler and its options, such as `-march=native`.
const COMPILER_VARIABLES: [&str; 2] = ["CXX", "CXXFLAGS"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    for name in COMPILER_VARIABLES {
        println!("cargo:rerun-if-env-changed={name}");
    }
    println!("cargo:rustc-check-cfg=cfg(foreign_rocksdb)");
    let library = env::var("ROCKSDB_LIB_DIR").ok();
    if library.as_ref().is_some_and(|it| it != BUILT_HERE) {
        println!("cargo:rustc-cfg=foreign_rocksdb");
        return Ok(());
    }
    let sources = PathBuf::from(env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    compile_extensions(&sources)?;
    if library.is_none() {
        return Ok(());
    }
    let output = output_directory(&sources)?;
    fs::create_dir_all(&output)?;
    // Cargo locks each profile separately, so two builds can get here at once.
    let lock = fs::File::create(output.join("lock"))?;
    lock.lock()?;
    let done = output.join("done");
    if !done.exists() {
        compile(&sources, &output)?;
        fs::write(done, "")?;
    }
    println!("cargo:rustc-link-search=native={}", output.display());
    // GNU ld resolves symbols from left to right, so the codecs must be named again after RocksDB.
    for library in ["rocksdb", "lz4", "zstd"] {
        println!("cargo:rustc-link-lib={library}");
    }
    Ok(())
}

/// Compiles Troupe's own C++, apart from RocksDB so that a change to it takes only seconds.
fn compile_extensions(sources: &Path) -> Result<(), Box<dyn Error>> {
    const FILES: [&str; 4] = [
        "src/engine/rocks/blobs/blob_files.cc",
        "src/engine/rocks/encrypted/file_system.cc",
        "src/engine/rocks/gaps/partitioner.cc",
        "src/engine/rocks/times/table_filter.cc",
    ];
    for file in FILES.into_iter().chain(["src/engine/rocks/binding.h"]) {
        println!("cargo:rerun-if-changed={file}");
    }
    let mut build = cc::Build::new();
    build.cpp(true).debug(false).warnings(false).files(FILES).flags(FLAGS).flag("-std=c++23");
    Ok(build.include(sources.join("rocksdb/include")).try_compile("troupe_extensions")?)
}

/// Returns `<target>/rocksdb/<hash>`. `OUT_DIR` itself differs between profiles, `build`, `check`
/// and feature sets, which must share one library.
fn output_directory(sources: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    let build = out_dir.ancestors().find(|directory| directory.ends_with("build"));
    let target = build.and_then(|build| build.ancestors().nth(2)).unwrap_or(&out_dir);
    let mut hasher = DefaultHasher::new();
    (sources.file_name(), FLAGS).hash(&mut hasher);
    COMPILER_VARIABLES.iter().filter_map(env::var_os).for_each(|value| value.hash(&mut hasher));
    Ok(target.join("rocksdb").join(format!("{:016x}", hasher.finish())))
}

fn compile(sources: &Path, output: &Path) -> Result<(), Box<dyn Error>> {
    let list = fs::read_to_string(sources.join("rocksdb_lib_sources.txt"))?;
    // RocksDB generates `build_version.cc`; the crate ships a ready-made one at its root.
    let includes: Vec<String> = list
        .split_whitespace()
        .map(|file| if file == "util/build_version.cc" { "build_version.cc" } else { file })
        .map(|file| format!("#include \"{file}\"\n"))
        .collect();

    let mut build = cc::Build::new();
    for (number, group) in includes.chunks(includes.len().div_ceil(GROUPS)).enumerate() {
        let file = output.join(format!("group-{number}.cc"));
        fs::write(&file, group.concat())?;
        build.file(file);
    }
    for flag in FLAGS {
        build.flag(flag);
    }
    let headers = ["rocksdb/include", "rocksdb", "rocksdb/third-party/gtest-1.8.1/fused-src", "."];
    build
        .includes(headers.map(|directory| sources.join(directory)))
        .include(env::var("DEP_LZ4_INCLUDE")?)
        .includes(env::var("DEP_ZSTD_INCLUDE")?.split(';'))
        .cpp(true)
        .debug(false)
        .warnings(false)
        .cargo_metadata(false)
        .flag("-w")
        .out_dir(output)
        .try_compile("rocksdb")?;
    Ok(())
}
