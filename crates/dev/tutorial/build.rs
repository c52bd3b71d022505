//! Joins the Rust blocks of the tutorial to a program, so that the page holds the only copy.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const PAGE: &str = "../../../docs/library/tutorial.md";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={PAGE}");
    // A checkout on Windows may have changed the ends of the lines.
    let page = fs::read_to_string(PAGE)?.replace('\r', "");
    let blocks = page.split("```rust\n").skip(1);
    let code: String = blocks.filter_map(|rest| rest.split("```").next()).collect();
    fs::write(Path::new(&env::var("OUT_DIR")?).join("main.rs"), code)?;
    Ok(())
}
