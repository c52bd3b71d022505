//! A network device that delays and loses IP packets, also on kernels without `netem`.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_netsim::Condition;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

use crate::cluster::layout::member_ip;

/// Name of the device. Packets that are routed to it come out of it again, later.
pub(super) const DEVICE: &str = "delay";

const TUNSETIFF: Opcode = opcode::write::<c_int>(b'T', 202);
/// `IFF_TUN | IFF_NO_PI`: each read or write is one IP packet, without a prefix.
const FLAGS: u16 = 0x1001;

/// Linux's `struct ifreq`.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; 16],
    flags: u16,
    unused: [u8; 22],
}

/// The device and its two threads, which end when the device is deleted.
pub(super) struct DelayLine {
    _device: Arc<File>,
}

/// A packet, and the time at which it reaches its receiver.
type Delayed = (Instant, Vec<u8>);

impl DelayLine {
    pub(super) fn start(condition: &Condition) -> Result<Self> {
        let device =
            open().context("cannot create a device with /dev/net/tun; run this as root")?;
        let device = Arc::new(device);
        let (sender, receiver) = mpsc::channel();
        let (input, output) = (Arc::clone(&device), Arc::clone(&device));
        let condition = condition.clone();
        thread::spawn(move || take_packets(&input, &condition, &sender));
        thread::spawn(move || release_packets(&*output, &receiver));
        Ok(Self { _device: device })
    }
}

fn open() -> std::io::Result<File> {
    let device = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    let mut request = InterfaceRequest {
        name: [0; 16],
        flags: FLAGS,
        unused: [0; 22],
    };
    request.name[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());
    // SAFETY: `TUNSETIFF` reads and writes one `struct ifreq`, whose layout the request has.
    unsafe { ioctl(&device, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
    Ok(device)
}

fn take_packets(mut device: &File, condition: &Condition, line: &Sender<Delayed>) {
    let mut rng = fastrand::Rng::with_seed(condition.seed);
    let mut buffer = [0; 2048];
    while let Ok(length) = device.read(&mut buffer) {
        let packet = &buffer[..length];
        if let Some(delay) = delay(packet, condition, &mut rng)
            && line
                .send((Instant::now() + delay, packet.to_vec()))
                .is_err()
        {
            return;
        }
    }
}

/// Returns the time that a packet takes, or `None` if it is lost or not one between members.
fn delay(packet: &[u8], condition: &Condition, rng: &mut fastrand::Rng) -> Option<Duration> {
    let member_at = |offset: usize| {
        let address = Ipv4Addr::from(*packet.get(offset..)?.first_chunk::<4>()?);
        (0..condition.members()).find(|index| member_ip(*index as u16 + 1) == address)
    };
    // These are the places of sender and receiver in the header of IPv4.
    let (from, to) = (member_at(12)?, member_at(16)?);
    let is_lost = condition.packet_loss > 0 && rng.u64(..condition.packet_loss) == 0;
    (!is_lost).then(|| condition.round_trips[from][to] / 2)
}

/// Writes each packet when it is due, until the line is closed.
fn release_packets(mut device: impl Write, line: &Receiver<Delayed>) {
    // The number keeps packets with the same time apart, and in order.
    let mut waiting = BTreeMap::<(Instant, u64), Vec<u8>>::new();
    for number in 0.. {
        let now = Instant::now();
        while let Some(due) = waiting.first_entry().filter(|first| first.key().0 <= now) {
            // A packet that the kernel refuses is lost, as on any network.
            let _ = device.write(&due.remove());
        }
        let next = waiting.first_key_value().map(|((at, _), _)| *at - now);
        match line.recv_timeout(next.unwrap_or(Duration::MAX)) {
            Ok((at, packet)) => drop(waiting.insert((at, number), packet)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    fn packet(from: u16, to: u16) -> Vec<u8> {
        [
            &[0; 12][..],
            &member_ip(from).octets(),
            &member_ip(to).octets(),
        ]
        .concat()
    }

    #[test]
    fn packet_takes_half_the_round_trip_of_its_members() {
        let condition = Condition::named("regions").unwrap();
        let mut rng = fastrand::Rng::with_seed(1);
        let mut millis = |packet: &[u8]| Some(delay(packet, &condition, &mut rng)?.as_millis());
        assert_eq!(millis(&packet(1, 2)), Some(15));
        assert_eq!(millis(&packet(3, 2)), Some(50));
        assert_eq!(millis(&packet(1, 4)), None);
        assert_eq!(millis(&[0; 14]), None);
    }

    #[test]
    fn packets_are_lost_as_often_as_the_condition_says() {
        let condition = Condition::named("far-packet-loss").unwrap();
        let mut rng = fastrand::Rng::with_seed(1);
        let lost = (0..10_000).filter(|_| delay(&packet(1, 2), &condition, &mut rng).is_none());
        assert!((160..240).contains(&lost.count()));
    }

    #[test]
    fn packets_leave_in_the_order_of_their_times_and_not_early() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let (sender, receiver) = mpsc::channel();
        // Even on a host that stalls, all three wait in the line before the first is due.
        let (first, gap) = (
            Instant::now() + Duration::from_millis(300),
            Duration::from_millis(20),
        );
        for (at, byte) in [(first + gap, b'c'), (first, b'a'), (first, b'b')] {
            sender.send((at, vec![byte])).unwrap();
        }
        thread::spawn(move || release_packets(writer, &receiver));
        let mut left = [0; 3];
        reader.read_exact(&mut left).unwrap();
        assert_eq!(&left, b"abc");
        assert!(Instant::now() >= first + gap);
    }
}
