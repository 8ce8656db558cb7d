//! Links GCC's C++ library statically, if the compiler has such a build of it.
//!
//! The compiler's library is often newer than the system's. A binary that needed it would not start
//! on other machines, and no Debian package could provide it.
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-env-changed=CXX");
    // The variable may hold several words.
    let answer =
        Command::new("sh").args(["-c", "${CXX:-c++} -print-file-name=libstdc++.a"]).output()?;
    let library = Path::new(str::from_utf8(&answer.stdout)?.trim_end());
    // The compiler repeats the name of a file that it does not have.
    if library.is_absolute() {
        // Other crates ask for `-lstdc++`. The linker finds this script before the shared library.
        let directory = PathBuf::from(env::var("OUT_DIR")?);
        fs::write(directory.join("libstdc++.so"), format!("INPUT(\"{}\")", library.display()))?;
        println!("cargo:rustc-link-search=native={}", directory.display());
    }
    Ok(())
}
