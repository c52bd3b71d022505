//! The program in `docs/tutorial.md`, which `build.rs` takes from there.

include!(concat!(env!("OUT_DIR"), "/main.rs"));
