use std::time::Duration;

use sinew_wire::FrameLimits;

/// Limits, timeouts and buffer sizes of links, for both listeners and dialers.
///
/// The defaults of the transport were measured: `docs/internals/decisions/0003-quic-transport.md`.
#[derive(Debug, Clone)]
pub struct LinkConfig {
    /// Largest frame bodies that a reader accepts. Checked against the frame header.
    pub frame_limits: FrameLimits,
    /// Timeout of the whole handshake, including authentication. Default 3 s.
    pub handshake_timeout: Duration,
    /// Time for the last bytes of [`LinkWriter::finish`](crate::LinkWriter::finish) to arrive. Default 3 s.
    pub finish_timeout: Duration,
    /// Idle timeout of QUIC. It is longer than the 60 s after which a connection closes a silent link itself and
    /// reports a reason. Default 75 s.
    pub idle_timeout: Duration,
    /// Whether a dialled QUIC link sends a packet every 5 s, to notice a restarted listener. Default on.
    pub keep_alive: bool,
    /// Maximum concurrent handshakes per listener. Further attempts are refused. Default 256.
    pub max_pending_handshakes: usize,
    /// Send and receive buffer to ask the kernel for, per UDP socket, in bytes. Default 4 MiB.
    pub socket_buffer: usize,
    /// Maximum unacknowledged bytes of a QUIC link. Bounds the memory of a busy link. Default 2 MiB.
    pub send_window: u32,
    /// Maximum received but unread bytes of a QUIC link. Bounds the memory of a stalled link. Default 2 MiB.
    pub receive_window: u32,
    /// Maximum bytes in flight in each direction over all QUIC links of a listener. With many links, each window
    /// shrinks to an equal share, but not below 64 KiB. Default 128 MiB.
    pub shared_windows: u64,
    /// Lets the kernel split large UDP writes into packets. Turn it off for faulty network drivers. Default on.
    pub segmentation_offload: bool,
    /// Upper bound of MTU discovery on loopback, as UDP payload bytes (1200 to 65527). Large packets make QUIC much
    /// faster. Above 6550, segmentation offload is disabled. Default 6500.
    pub local_udp_payload: u16,
    /// Upper bound of MTU discovery between hosts, as UDP payload bytes (1200 to 65527). Raise it to 8952 on a network
    /// with jumbo frames. Default 1452.
    pub remote_udp_payload: u16,
    /// Maximum size of a reader's buffer in bytes, beside that of one large frame. Default 256 KiB.
    pub read_buffer: usize,
}

impl Default for LinkConfig {
    fn default() -> Self {
        Self {
            frame_limits: FrameLimits::default(),
            handshake_timeout: Duration::from_secs(3),
            finish_timeout: Duration::from_secs(3),
            idle_timeout: Duration::from_secs(75),
            keep_alive: true,
            max_pending_handshakes: 256,
            socket_buffer: 4 << 20,
            send_window: 2 << 20,
            receive_window: 2 << 20,
            shared_windows: 128 << 20,
            segmentation_offload: true,
            local_udp_payload: 6500,
            remote_udp_payload: 1452,
            read_buffer: 256 << 10,
        }
    }
}
