//! A few seeds of the simulator. `cargo xtask ci` runs more.

use std::process::Command;

#[test]
fn shards_pass_their_first_seeds() {
    let mut simulator = Command::new(env!("CARGO_BIN_EXE_quorate-shard-sim"));
    let output = simulator
        .args(["--seeds", "2"])
        .output()
        .expect("it starts");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}");
}
