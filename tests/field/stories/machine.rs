//! The simulated hosts and networks behave as real ones do.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant, SystemTime};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::kernel;
use crate::network::{HostId, Link, NatKind};
use crate::runner::scripted;
use crate::world::World;

const PORT: u16 = 7;
const DISTANCE: Duration = Duration::from_millis(20);
const SECOND: Duration = Duration::from_secs(1);

fn add_host(world: &mut World, nat: Option<NatKind>, link: Link) -> HostId {
    let site = world.add_site(nat, DISTANCE);
    world.add_host(site, link)
}

fn address(host: HostId) -> SocketAddr {
    (kernel::with(|kernel| kernel.network.ports[host].address), PORT).into()
}

/// Runs a process until it has its result.
fn result_of<T: Send + 'static>(world: &mut World, host: HostId, work: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, mut receiver) = oneshot::channel();
    let process = world.spawn(host, async move { _ = sender.send(work.await) });

    for _ in 0..3_600 {
        if world.is_running(process) {
            world.run_for(SECOND);
        }
    }
    receiver.try_recv().expect("the process has its result within an hour")
}

async fn udp_socket(port: u16) -> UdpSocket {
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).await.unwrap()
}

/// Answers each datagram with the address that it came from, at once and again after a minute.
async fn mirror() {
    let socket = std::sync::Arc::new(udp_socket(PORT).await);
    loop {
        let (_, from) = socket.recv_from(&mut [0; 1_500]).await.unwrap();
        let socket = socket.clone();

        tokio::spawn(async move {
            socket.send_to(from.to_string().as_bytes(), from).await.unwrap();
            sleep(60 * SECOND).await;
            socket.send_to(b"late", from).await.unwrap();
        });
    }
}

async fn answer(socket: &UdpSocket) -> Option<String> {
    let mut buffer = [0; 64];
    let length = timeout(100 * SECOND, socket.recv(&mut buffer)).await.ok()?.unwrap();
    Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

async fn echo() {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await.unwrap();
    loop {
        let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
    }
}

#[test]
fn a_datagram_takes_the_delay_and_the_rate_of_its_path_and_counts_with_its_headers() {
    scripted(|| {
        let mut world = World::new();
        let server = add_host(&mut world, None, Link::CABLE);
        let client = add_host(&mut world, None, Link::radio(64));
        world.spawn(server, mirror());

        let to = address(server);
        let (round_trip, answer) = result_of(&mut world, client, async move {
            let socket = udp_socket(0).await;
            let start = Instant::now();
            socket.send_to(&[0; 772], to).await.unwrap();

            let answer = answer(&socket).await.unwrap();
            (start.elapsed(), answer)
        });

        // 84 ms of delay, 100 ms for the request's 800 bytes, and 5 ms for the answer.
        assert_eq!(round_trip.as_millis() / 5 * 5, 185, "{round_trip:?}");

        let counted = kernel::with(|kernel| kernel.network.ports[client].bytes());
        assert_eq!(counted, (800, 28 + answer.len() as u64));
    });
}

#[test]
fn a_home_router_keeps_one_port_and_a_symmetric_nat_forgets_sooner() {
    scripted(|| {
        let mut world = World::new();
        let servers = [(); 2].map(|()| add_host(&mut world, None, Link::CABLE));
        servers.iter().for_each(|server| _ = world.spawn(*server, mirror()));

        let mut ask_behind = |nat| {
            let client = add_host(&mut world, Some(nat), Link::CABLE);
            let servers = servers.map(address);

            result_of(&mut world, client, async move {
                let socket = udp_socket(4_500).await;
                for server in servers {
                    socket.send_to(b"who am I?", server).await.unwrap();
                }
                [answer(&socket).await, answer(&socket).await, answer(&socket).await]
            })
        };

        let [first, second, late] = ask_behind(NatKind::HomeRouter);
        assert_eq!((first.as_deref(), second.as_deref()), (Some("198.18.2.1:4500"), Some("198.18.2.1:4500")));
        assert_eq!(late.as_deref(), Some("late"));

        let [first, second, late] = ask_behind(NatKind::Symmetric);
        assert!(first.is_some() && second.is_some() && first != second, "{first:?} {second:?}");
        assert_eq!(late, None);
    });
}

#[test]
fn tcp_carries_every_byte_over_a_lossy_link_at_no_more_than_its_rate() {
    scripted(|| {
        let mut world = World::new();
        let server = add_host(&mut world, None, Link::CABLE);
        let client = add_host(&mut world, Some(NatKind::HomeRouter), Link { loss: 0.05, ..Link::radio(1_000) });
        world.spawn(server, echo());

        let to = address(server);
        let sent: Vec<u8> = (0..500_000).map(|index| (index % 251) as u8).collect();
        let expected = sent.clone();
        let (received, time) = result_of(&mut world, client, async move {
            let start = Instant::now();
            let (mut reader, mut writer) = TcpStream::connect(to).await.unwrap().into_split();
            tokio::spawn(async move { writer.write_all(&sent).await.unwrap() });

            let mut received = Vec::new();
            reader.read_to_end(&mut received).await.unwrap();
            (received, start.elapsed())
        });

        assert!(received == expected, "{} bytes have come back", received.len());
        assert!((4 * SECOND..60 * SECOND).contains(&time), "{time:?}");
    });
}

#[test]
fn the_ports_of_a_killed_process_are_closed_and_a_host_without_power_is_silent() {
    scripted(|| {
        let mut world = World::new();
        let server = add_host(&mut world, None, Link::CABLE);
        let client = add_host(&mut world, Some(NatKind::HomeRouter), Link::CABLE);

        let to = address(server);
        let errors = move || async move {
            let socket = udp_socket(0).await;
            socket.connect(to).await.unwrap();
            socket.send(&[0]).await.unwrap();

            let of_udp = timeout(SECOND, socket.recv(&mut [0])).await.ok().map(|result| result.unwrap_err().kind());
            (of_udp, TcpStream::connect(to).await.err().map(|error| error.kind()))
        };

        let process = world.spawn(server, echo());
        assert_eq!(result_of(&mut world, client, errors()).1, None);

        world.kill(process);
        let refused = Some(ErrorKind::ConnectionRefused);
        assert_eq!(result_of(&mut world, client, errors()), (refused, refused));

        world.cut_power(server);
        assert_eq!(result_of(&mut world, client, errors()), (None, Some(ErrorKind::TimedOut)));
    });
}

#[test]
fn each_host_has_its_own_wall_clock_and_home_also_on_a_blocking_thread() {
    scripted(|| {
        let mut world = World::new();
        let hosts = [(); 2].map(|()| add_host(&mut world, None, Link::CABLE));
        kernel::with(|kernel| kernel.hosts[hosts[1]].wall_clock_error_ms = 3_600_000);

        let look = || (SystemTime::now(), std::env::var("HOME").unwrap());
        let [first, second] = hosts
            .map(|host| result_of(&mut world, host, async move { tokio::task::spawn_blocking(look).await.unwrap() }));

        // The second process starts a second after the first.
        assert_eq!(second.0.duration_since(first.0).unwrap(), 3_601 * SECOND);
        assert!(first.1.ends_with("host0") && second.1.ends_with("host1"), "{first:?} {second:?}");
    });
}

#[test]
fn a_blocking_thread_can_wait_for_its_runtime() {
    scripted(|| {
        let mut world = World::new();
        let host = add_host(&mut world, None, Link::CABLE);

        let waited = result_of(&mut world, host, async {
            let start = Instant::now();
            let runtime = tokio::runtime::Handle::current();
            tokio::task::spawn_blocking(move || runtime.block_on(sleep(60 * SECOND))).await.unwrap();
            start.elapsed()
        });
        assert_eq!(waited.as_secs(), 60);
    });
}

#[test]
fn a_thread_waits_with_a_timeout_and_can_be_joined() {
    scripted(|| {
        let mut world = World::new();
        let host = add_host(&mut world, None, Link::CABLE);

        let waited = result_of(&mut world, host, async {
            let start = Instant::now();
            let thread = std::thread::spawn(|| {
                std::thread::park_timeout(60 * SECOND);
                parking_lot::Condvar::new().wait_for(&mut parking_lot::Mutex::new(()).lock(), 30 * SECOND)
            });

            assert!(tokio::task::spawn_blocking(|| thread.join()).await.unwrap().unwrap().timed_out());
            start.elapsed()
        });
        assert_eq!(waited.as_secs(), 90);
    });
}

#[test]
fn a_power_cut_leaves_only_the_synced_bytes_under_the_synced_names() {
    scripted(|| {
        let mut world = World::new();
        let host = add_host(&mut world, None, Link::CABLE);
        kernel::with(|kernel| kernel.hosts[host].sync_time = SECOND);

        let path = move |name| kernel::home_of(host).join(name);
        let write = move |name, text| fs::write(path(name), text).unwrap();
        let sync = move |name| File::open(path(name)).unwrap().sync_all();
        let work = move || {
            for name in ["changed", "deleted", "interrupted"] {
                write(name, "old");
                sync(name).unwrap();
            }
            write("unsynced", "new");
            sync(".").unwrap();

            write("changed", "new");
            fs::remove_file(path("deleted")).unwrap();
            write("unnamed", "new");
            sync("unnamed").unwrap();

            write("interrupted", "new");
            sync("interrupted").unwrap_err();
        };

        world.spawn(host, async move { tokio::task::spawn_blocking(work).await.unwrap() });
        world.run_for(5 * SECOND + SECOND / 2);
        assert_eq!(fs::read_to_string(path("interrupted")).unwrap(), "new");

        // What has survived one power cut survives the next.
        for _ in 0..2 {
            world.cut_power(host);
            let texts = ["changed", "deleted", "interrupted", "unsynced", "unnamed"]
                .map(|name| fs::read_to_string(path(name)).unwrap_or_else(|_| "missing".to_owned()));
            assert_eq!(texts, ["old", "old", "old", "", "missing"]);
        }
    });
}
