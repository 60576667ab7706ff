//! Records the commit that the program is built from.

#[path = "build/commit.rs"]
mod commit;

fn main() {
    commit::print_instructions();
}
