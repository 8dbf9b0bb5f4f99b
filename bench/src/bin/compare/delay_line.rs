//! Link with a fixed rate and delay between clients and servers on the loopback address.
//!
//! A route sends all packets for 127.0.0.1 into a TUN device. Threads read them, and write them back when they
//! are due. So TCP sees the round trip and its windows count, and the kernel needs no `netem`.
//!
//! The MTU is that of Ethernet, because TCP tunes its buffers erratically with huge segments. To save CPU, the
//! device passes up to 64 KiB as one packet (segmentation offload).
#![allow(
    unsafe_code,
    reason = "there is no safe wrapper for the calls that configure a TUN device"
)]

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use loadtest::clock;
use rustix::ioctl::{IntegerSetter, Opcode, Updater, ioctl, opcode};

/// Delay of each direction.
const DELAY: Duration = Duration::from_millis(25);
/// Time to transmit one byte at 1 Gbit/s.
const BYTE_TIME: Duration = Duration::from_nanos(8);
/// Size of `struct virtio_net_hdr`, which precedes each packet and describes its segments.
const OFFLOAD_HEADER_BYTES: usize = 10;
/// Size of the largest packet, with that header.
const PACKET_MAX_BYTES: usize = OFFLOAD_HEADER_BYTES + (64 << 10);
/// Name of the TUN device.
const DEVICE: &str = "delay";
/// Socket buffers while the link exists. The usual maximum of 4 MiB would limit every sender.
const BUFFERS: [(&str, &str); 2] = [
    ("/proc/sys/net/ipv4/tcp_rmem", "4096 131072 33554432"),
    ("/proc/sys/net/ipv4/tcp_wmem", "4096 16384 33554432"),
];

/// A packet, and the time at which it leaves the link.
type Packet = (Instant, Vec<u8>);

/// Runs `work` while the link exists. The process must have a network namespace of its own.
///
/// # Errors
///
/// If the link cannot be set up or removed, or `work` fails.
pub(crate) fn with<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let device = open().map_err(|error| format!("cannot create a TUN device: {error}"))?;
    let (mut set_up, mut tear_down) = (routes(), format!("ip link delete {DEVICE}\n"));
    for (path, limits) in BUFFERS {
        let usual = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        set_up += &format!("echo {limits} > {path}\n");
        tear_down += &format!("echo {} > {path}\n", usual.trim());
    }
    let mut directions = [Direction::start(&device)?, Direction::start(&device)?];
    // The threads end when the device is deleted.
    std::thread::spawn(move || {
        let mut buffer = vec![0; PACKET_MAX_BYTES];
        while let Ok(length) = (&device).read(&mut buffer) {
            let packet = buffer.get(..length).unwrap_or_default();
            let [up, down] = &mut directions;
            if has_lower_source_port(packet) { up } else { down }.send(packet);
        }
    });
    let result = shell(&set_up).and_then(|()| work());
    shell(&tear_down).and(result)
}

/// Returns the script that routes packets through the device.
///
/// The rule for local addresses must follow the one for table 1, which is empty without the device. Packets
/// that the threads write do not come from `lo`, so they are delivered.
fn routes() -> String {
    format!(
        "cd /proc/sys/net/ipv4\n\
         echo 1 > conf/{DEVICE}/route_localnet; echo 1 > conf/{DEVICE}/accept_local\n\
         echo 0 > conf/{DEVICE}/rp_filter; echo 0 > conf/all/rp_filter\n\
         echo 1 > tcp_no_metrics_save; ip tcp_metrics flush all 2>/dev/null || true\n\
         ip link set {DEVICE} mtu 1500 txqueuelen 10000 up\n\
         if [ -z \"$(ip rule list pref 1)\" ]; then\n\
         ip rule add pref 2 lookup local; ip rule add pref 1 iif lo lookup 1; ip rule delete pref 0\n\
         fi\n\
         ip route add 127.0.0.1 dev {DEVICE} src 127.0.0.1 table 1\n"
    )
}

fn shell(script: &str) -> Result<(), String> {
    let output = Command::new("sh").args(["-ec", script]).output();
    let output = output.map_err(|error| format!("cannot run sh: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(format!("cannot configure the delay line: {}", why.trim()))
}

/// `struct ifreq` of the kernel, with the member for flags.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; 16],
    flags: u16,
    rest: [u8; 22],
}

/// Creates the TUN device.
fn open() -> std::io::Result<File> {
    const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
    const TUNSETOFFLOAD: Opcode = opcode::write::<u32>(b'T', 208);
    const TUN_F_CSUM: usize = 0x01;
    const TUN_F_TSO4: usize = 0x02;
    const IFF_VNET_HDR: u16 = 0x4000;
    const IFF_TUN: u16 = 0x0001;
    const IFF_NO_PI: u16 = 0x1000;
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    let mut request = InterfaceRequest {
        name: [0; 16],
        flags: IFF_TUN | IFF_NO_PI | IFF_VNET_HDR,
        rest: [0; 22],
    };
    request.name.as_mut_slice().write_all(DEVICE.as_bytes())?;
    // SAFETY: TUNSETIFF reads and writes a `struct ifreq`, and `request` has its size and layout.
    unsafe { ioctl(&device, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
    // SAFETY: TUNSETOFFLOAD takes its flags by value and accesses no memory.
    unsafe {
        ioctl(
            &device,
            IntegerSetter::<TUNSETOFFLOAD>::new_usize(TUN_F_CSUM | TUN_F_TSO4),
        )
    }?;
    Ok(device)
}

/// Tells the two directions of a connection apart, whose addresses are equal.
fn has_lower_source_port(packet: &[u8]) -> bool {
    let packet = packet.get(OFFLOAD_HEADER_BYTES..).unwrap_or_default();
    let header = usize::from(packet.first().map_or(0, |first| first & 0x0f)) * 4;
    packet.get(header..header + 2) < packet.get(header + 2..header + 4)
}

/// One direction of the link. Its queue never drops a packet; the senders' buffers limit it.
struct Direction {
    packets: Sender<Packet>,
    /// Time at which the last packet is transmitted.
    free_at: Instant,
}

impl Direction {
    /// Starts the thread that delivers packets to the device.
    fn start(device: &File) -> Result<Self, String> {
        let device = device.try_clone().map_err(|error| error.to_string())?;
        let (packets, queue) = channel();
        std::thread::spawn(move || deliver(&queue, &device));
        Ok(Self {
            packets,
            free_at: clock::now(),
        })
    }

    fn send(&mut self, packet: &[u8]) {
        let bytes = u32::try_from(packet.len()).unwrap_or_default();
        self.free_at = self.free_at.max(clock::now()) + BYTE_TIME * bytes;
        // The device may be deleted already.
        let _ = self.packets.send((self.free_at + DELAY, packet.to_vec()));
    }
}

#[allow(clippy::disallowed_methods, reason = "a benchmark may sleep")]
fn deliver(queue: &Receiver<Packet>, mut device: &File) {
    for (due, packet) in queue {
        std::thread::sleep(due.saturating_duration_since(clock::now()));
        if device.write_all(&packet).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directions_of_a_connection_have_different_queues() {
        let packet = |ports: [u8; 4]| [[0; OFFLOAD_HEADER_BYTES].as_slice(), &[0x45; 20], &ports].concat();
        assert!(has_lower_source_port(&packet([1, 255, 2, 0])));
        assert!(!has_lower_source_port(&packet([2, 0, 1, 255])));
        assert!(!has_lower_source_port(&[]));
    }

    #[test]
    fn a_packet_waits_for_the_earlier_ones_and_for_the_delay() {
        let (packets, queue) = channel();
        let free_at = clock::now() + Duration::from_secs(3600);
        let mut direction = Direction { packets, free_at };
        direction.send(&[0; 1000]);
        direction.send(&[0; 500]);
        let delays: Vec<_> = queue
            .try_iter()
            .map(|(due, _)| (due - free_at).as_micros())
            .collect();
        assert_eq!(delays, [25_008, 25_012]);
    }
}
