//! Runs the two shared build scripts that `trandb-server` needs.

#[path = "../docker/dist/static_link.rs"]
mod static_link;
#[path = "../common/checker/build.rs"]
mod version;

fn main() {
    static_link::main();
    version::main();
}
