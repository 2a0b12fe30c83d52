//! Links the simulator at a fixed address.
//!
//! hashbrown seeds its hashers from the addresses of code and statics. If those changed with each process, so would the
//! order in which a node walks through its maps, and a seed would not repeat. Docker's default profile does not let a
//! process switch the randomisation of addresses off.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        println!("cargo::rustc-link-arg-tests=-no-pie");
    }
}
