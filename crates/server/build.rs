//! Records the commit that the program is built from, and keeps development builds small.

#[path = "build/commit.rs"]
mod commit;

fn main() {
    commit::print_instructions();
    // A position-independent development build has 4 MB of relocations, which would take the test
    // image beyond its limit. Release builds stay position-independent.
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    if variable("PROFILE") == "debug" && variable("TARGET").ends_with("-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
