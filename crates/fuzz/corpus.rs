//! Gives a fuzz target its first inputs.

use std::fs;
use std::path::Path;

/// Writes the seeds to the target's corpus directory, which libFuzzer reads next.
pub(crate) fn write(seeds: Vec<Vec<u8>>) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("corpus")
        .join(env!("CARGO_BIN_NAME"));
    fs::create_dir_all(&dir).expect("failed to create the corpus directory");
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(dir.join(format!("seed-{number}")), seed).expect("failed to write a seed");
    }
}
