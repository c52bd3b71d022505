//! The program in `docs/library/tutorial.md`, which `build.rs` takes from there.

include!(concat!(env!("OUT_DIR"), "/main.rs"));
