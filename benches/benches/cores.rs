//! Protocols in one thread, by replication mode, payload, batch size and number of members.

mod suite;

use std::time::Duration;

use quorate_benches::cores::Shape;
use quorate_benches::workloads::{MODES, cores};

use self::suite::Suite;

fn main() {
    let mut suite = Suite::new(Duration::from_secs(1));
    let modes = [&[None][..], &MODES].concat();
    for payload in Shape::PAYLOADS {
        let group = format!("cores {payload} B");
        for batch in Shape::BATCHES {
            let workloads = cores(Shape::new(payload, batch), &modes);
            suite.compare(&group, &format!("batch {batch}"), workloads);
        }
    }
    for members in [3, 5, 7] {
        let shape = Shape {
            members,
            ..Shape::new(256, 16)
        };
        let (group, parameter) = (
            "cores by members, 256 B, batch 16",
            format!("{members} members"),
        );
        suite.compare(group, &parameter, cores(shape, &[None]));
    }
    print!("{}", suite.finish().winners());
}
