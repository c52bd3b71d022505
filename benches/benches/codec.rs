//! Codec, compared with `memcpy` and CRC32C of the same bytes.

mod suite;

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use quorate_benches::workloads::Workload;
use quorate_core::{BatchBuilder, CommandId, Position, decode, encode};
use quorate_raft::{Append, Message, Point, Run, Term};

use self::suite::{BYTES, Suite};

/// Creates an append with one batch, the message that carries nearly all bytes.
fn message(payload: usize, commands: usize) -> Message {
    let mut builder = BatchBuilder::new();
    (0..commands).for_each(|_| builder.push(&vec![7; payload]));
    let batch = builder.finish(CommandId::default()).expect("commands");
    Message::Append(Append {
        term: Term(3),
        prev: Point {
            position: Position(1_000_000),
            term: Term(3),
        },
        commit: Position(999_999),
        runs: [Run {
            term: Term(3),
            batch,
        }]
        .into_iter()
        .collect(),
    })
}

fn main() {
    let mut suite = Suite::new(Duration::from_millis(500));
    (suite.unit, suite.row_time) = (BYTES, Duration::from_millis(500));
    for (payload, commands) in [(16, 1), (256, 16), (256, 256), (4096, 16)] {
        let message = message(payload, commands);
        let wire = encode(&message).to_bytes();
        let read = || decode::<Message>(black_box(&wire).clone()).expect("its own bytes");
        let bytes = wire.len() as u64;
        let all = vec![
            Workload::repeat("memcpy", bytes, || Bytes::copy_from_slice(black_box(&wire))),
            Workload::repeat("crc32c", bytes, || crc32c::crc32c(black_box(&wire))),
            Workload::repeat("encode", bytes, || encode(black_box(&message))),
            Workload::repeat("decode", bytes, read),
        ];
        suite.compare("codec", &format!("{commands} x {payload} B"), all);
    }
    suite.finish();
}
