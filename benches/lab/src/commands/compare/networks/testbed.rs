//! A network of real hosts on one machine, whose rates, delays and losses lie below TCP.
//!
//! Each member has a network namespace, with one link to the namespace of this program, which
//! routes between them. The kernel limits the rate of each link. A [`DelayLine`] delays and loses
//! packets. Clients run in this program, so their packets reach a member without delay.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_netsim::{Condition, QUEUE, ROOM};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use super::delay_line::{DEVICE, DelayLine};
use crate::cluster::layout::{member_ip, namespace, router_ip};

/// Moves this process into namespaces of its own, in which it may change the network.
///
/// No packet can leave them, and they vanish with the last process. Call this before the first
/// thread starts: the kernel refuses it afterwards.
pub(crate) fn isolate() -> Result<()> {
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let flags = UnshareFlags::NEWUSER | UnshareFlags::NEWNET | UnshareFlags::NEWNS;
    let enter = || {
        // SAFETY: only `UnshareFlags::FILES` could invalidate the descriptors of other threads.
        unsafe { unshare_unsafe(flags) }?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("0 {group} 1"))?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        // Delayed packets come back through another device than the one that leads to their sender.
        fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "0")?;
        fs::write("/proc/sys/net/ipv4/conf/default/rp_filter", "0")
    };
    enter().context("cannot create the namespaces that --networks needs; run it as root")?;
    // `ip netns` keeps its names below /run, which the rest of the machine must not see.
    shell("mount -t tmpfs tmpfs /run\nip link set lo up")
}

/// Runs the lines of a script, up to the first that fails.
fn shell(script: &str) -> Result<()> {
    let output = Command::new("sh").args(["-ec", script]).output();
    let output = output.context("cannot start sh")?;
    ensure!(
        output.status.success(),
        "cannot set up the network: {}. --networks needs `ip` and `tc` of iproute2 on the path",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

/// The hosts and links of a condition. They are removed when this value is dropped.
pub(super) struct Testbed {
    /// Script that removes everything that was added.
    cleanup: String,
    /// Keeps the device of the delay line open, if there is one.
    _delay_line: Option<DelayLine>,
}

impl Testbed {
    pub(super) fn new(condition: &Condition) -> Result<Self> {
        let mut round_trips = condition.round_trips.iter().flatten();
        // A packet takes about as long through the kernel as through a room.
        let is_delayed = condition.packet_loss > 0 || round_trips.any(|time| *time > ROOM);
        let delay_line = is_delayed.then(|| DelayLine::start(condition));
        let mut testbed = Self {
            cleanup: String::new(),
            _delay_line: delay_line.transpose()?,
        };
        if is_delayed {
            testbed.add(
                &format!("ip link set {DEVICE} txqueuelen 10000 up"),
                &format!("ip link del {DEVICE}"),
            )?;
            shell(&format!("ip route add default dev {DEVICE} table 7"))?;
        }
        let count = condition.members() as u16;
        for id in 1..=count {
            testbed.add_host(id, condition.mbit)?;
            if is_delayed {
                testbed.add_rule(&format!("priority 20 iif port{id} lookup 7"))?;
            }
        }
        if let Some(mbit) = condition.slow_mbit {
            shell(&format!("tc qdisc add dev port{count} {}", limit(mbit)))?;
        }
        Ok(testbed)
    }

    /// Drops all packets between the members of each pair, without telling either.
    pub(super) fn cut(&mut self, pairs: &[[u16; 2]]) -> Result<()> {
        for &[a, b] in pairs {
            for (from, to) in [(a, b), (b, a)] {
                let [from, to] = [from, to].map(member_ip);
                self.add_rule(&format!("priority 10 from {from} to {to} blackhole"))?;
            }
        }
        Ok(())
    }

    fn add_host(&mut self, id: u16, mbit: u64) -> Result<()> {
        let (name, own, router) = (namespace(id), member_ip(id), router_ip(id));
        let script = format!(
            "ip netns add {name}
             ip link add port{id} type veth peer name uplink netns {name}
             ip address add {router}/24 dev port{id}
             ip link set port{id} up
             ip -n {name} address add {own}/24 dev uplink
             ip -n {name} link set uplink up
             ip -n {name} link set lo up
             ip -n {name} route add default via {router}
             tc -n {name} qdisc add dev uplink {}",
            limit(mbit)
        );
        // The kernel would remove the link with its namespace, but too late for the next cluster.
        let cleanup = format!("ip link del port{id}\nip netns del {name}");
        self.add(&script, &cleanup)
    }

    fn add_rule(&mut self, rule: &str) -> Result<()> {
        self.add(
            &format!("ip rule add {rule}"),
            &format!("ip rule del {rule}"),
        )
    }

    fn add(&mut self, script: &str, cleanup: &str) -> Result<()> {
        shell(script)?;
        writeln!(self.cleanup, "{cleanup}").expect("a string takes any text");
        Ok(())
    }
}

/// Returns the arguments of `tc` for a link with this rate in Mbit/s.
fn limit(mbit: u64) -> String {
    // A smaller burst would not reach the rate, as the kernel's timers are not precise enough.
    let kilobytes = (mbit / 8).max(64);
    let queue = QUEUE.as_millis();
    format!("root tbf rate {mbit}mbit burst {kilobytes}k latency {queue}ms")
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if let Err(error) = shell(&self.cleanup) {
            eprintln!("{error:#}");
        }
    }
}
