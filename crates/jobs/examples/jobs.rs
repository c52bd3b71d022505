//! Runs the service: `cargo run --example jobs -- --help`.

#[path = "../src/main.rs"]
mod service;

fn main() -> std::process::ExitCode {
    service::main()
}
