//! Tests of what only the real backend has: threads, and their cleanup. The rest is in the
//! conformance suite.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_lite::future::poll_once;
use ringlog_protocol::types::ShardId;
use socket2::{Domain, Socket, Type};

use super::{ShardError, StartError, start};
use crate::{FileSystem, IoClass, OpenOptions, Reactor, ReactorOptions, WRITE_UNIT};

/// Returns whether io_uring works. If not, it announces the test as skipped, which CI forbids.
pub(super) fn has_io_uring() -> bool {
    use std::io::Write;
    let Err(cause) = super::preflight() else {
        return true;
    };
    assert!(
        std::env::var_os("RINGLOG_NEEDS_IO_URING").is_none(),
        "{cause}"
    );
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    // The test runner would capture `eprintln!`.
    writeln!(std::io::stderr().lock(), "skipped {test}: {cause}").unwrap();
    false
}

fn shards(shard_count: usize) -> ReactorOptions {
    ReactorOptions {
        name: "test".to_owned(),
        shard_count,
        ..ReactorOptions::default()
    }
}

pub(super) fn run_one<T: Send + 'static, F: Future<Output = T> + 'static>(
    body: impl Fn(Reactor) -> F + Clone + Send + 'static,
) -> T {
    let mut results = start(shards(1), body).expect("start a shard").join();
    results.remove(0).expect("the shard ends")
}

#[test]
fn results_come_in_the_order_of_the_shards() {
    let started = start(shards(3), |reactor| async move {
        // The first ends last.
        let steps = 3 - u64::from(reactor.shard().0);
        reactor.sleep(Duration::from_millis(20 * steps)).await;
        (reactor.shard(), reactor.shard_count())
    });
    let results = started.expect("start three shards").join();
    for (index, result) in results.into_iter().enumerate() {
        let shard = ShardId(u16::try_from(index).unwrap());
        assert_eq!(result.unwrap(), (shard, 3));
    }
}

/// Sent data is first read from disk, and only this limit bounds it.
#[test]
fn the_kernel_takes_little_for_a_peer_that_reads_nothing() {
    const TAKEN_MAX: u64 = 1 << 20;
    let taken = run_one(|reactor| async move {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = reactor.listen(any_port).await.unwrap();
        let peer = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        peer.set_recv_buffer_size(4096).unwrap();
        peer.connect(&listener.local_address().into()).unwrap();
        let accepted = listener.accept().await.unwrap();
        let (_reader, mut writer, _closer) = reactor.adopt(accepted).unwrap().split().unwrap();
        let taken = writer.sent_bytes();
        let chunks = vec![Bytes::from(vec![7; 64 << 10]); 64];
        assert!(poll_once(writer.send(&chunks)).await.is_none());
        taken.get()
    });
    assert!(taken < TAKEN_MAX, "{taken} bytes");
}

/// With `connections.max.idle.ms=-1` nothing else frees its descriptor.
#[test]
fn a_peer_that_has_vanished_is_noticed() {
    let timer = run_one(|reactor| async move {
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = reactor.listen(any_port).await.unwrap();
        let own = listener.local_address();
        let peer = std::net::TcpStream::connect(own).unwrap();
        let _adopted = reactor.adopt(listener.accept().await.unwrap()).unwrap();
        let ports = [own.port(), peer.local_addr().unwrap().port()];
        let [own, peers] = ports.map(|port| format!(":{port:04X}"));
        // Number, both ends, state, queues, and which timer runs.
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let fields = |line: &str| {
            line.split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let is_it = |fields: &Vec<String>| fields[1].ends_with(&own) && fields[2].ends_with(&peers);
        let found = sockets.lines().map(fields).find(is_it);
        found.expect("the connection is listed").swap_remove(5)
    });
    assert!(timer.starts_with("02:"), "no keepalive: {timer}");
}

#[test]
fn a_copy_that_shares_a_file_or_its_blocks_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let copy = directory.path().join("copy");
    let shares_blocks = |path: &Path, copy: &Path| {
        let mut copying = std::process::Command::new("cp");
        let copying = copying.arg("--reflink=always").args([path, copy]);
        copying.output().is_ok_and(|copied| copied.status.success())
    };
    run_one(move |reactor| {
        let (path, copy) = (path.clone(), copy.clone());
        async move {
            let options = OpenOptions {
                write: true,
                create: true,
                lock_within: None,
            };
            let file = reactor.disk().open(&path, options).await.unwrap();
            let end = 8 * WRITE_UNIT as u64;
            let written = file.write_zeros(0, end, IoClass::Background).await;
            written.unwrap();
            std::fs::hard_link(&path, &copy).unwrap();
            assert!(!file.has_one_name().unwrap());
            std::fs::remove_file(&copy).unwrap();
            assert!(file.has_one_name().unwrap());
            std::os::unix::fs::symlink(&path, &copy).unwrap();
            let linked = reactor.disk().open(&copy, OpenOptions::default()).await;
            assert!(!linked.unwrap().has_one_name().unwrap());
            std::fs::remove_file(&copy).unwrap();
            let facts = reactor.disk().facts(path.parent().unwrap()).await.unwrap();
            // tmpfs has no blocks, so its files are never recycled.
            let has_blocks = facts.file_system != FileSystem::Tmpfs;
            assert_eq!(file.has_own_blocks().await.unwrap(), has_blocks);
            // XFS and btrfs can do that, ext4 cannot.
            if shares_blocks(&path, &copy) {
                assert!(!file.has_own_blocks().await.unwrap());
            }
        }
    });
}

#[test]
fn a_panic_is_told_and_the_others_end() {
    let started = start(shards(2), |reactor| async move {
        assert_eq!(reactor.shard(), ShardId(1), "only shard 1 lives");
        7
    });
    let results = started.expect("start two shards").join();
    match &results[0] {
        Err(ShardError::Panicked { shard, message }) => {
            assert_eq!(*shard, ShardId(0));
            assert!(message.contains("only shard 1 lives"), "{message}");
        }
        other => panic!("{other:?}"),
    }
    assert!(matches!(results[1], Ok(7)));
}

#[test]
fn when_one_reactor_cannot_start_nobody_runs() {
    let ran = Arc::new(AtomicUsize::new(0));
    let counting = Arc::clone(&ran);
    let options = ReactorOptions {
        cpus: vec![super::available_cpus()[0], 100_000],
        ..shards(2)
    };
    let started = start(options, move |_| {
        counting.fetch_add(1, Ordering::Relaxed);
        async {}
    });
    match started.map(|_| ()) {
        Err(StartError::Reactor { shard, source }) => {
            assert_eq!(shard, ShardId(1));
            assert!(source.to_string().contains("100000"), "{source}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(ran.load(Ordering::Relaxed), 0);
}

#[test]
fn what_was_called_last_is_done_and_locks_go_with_their_shard() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("segment");
    let sizes = (1..=3).map(|round| {
        let path = path.clone();
        run_one(move |reactor| {
            let path = path.clone();
            async move {
                let disk = reactor.disk();
                let options = OpenOptions {
                    write: true,
                    create: true,
                    lock_within: Some(Duration::ZERO),
                };
                let file = disk.open(&path, options).await.expect("nobody has it");
                let position = round * WRITE_UNIT as u64;
                let buffer = disk.buffer(WRITE_UNIT);
                drop(file.write_at(buffer, position, IoClass::Commit));
                let opened = file.size();
                // A task that never ends holds it open, and locked.
                let sleeper = reactor.clone();
                let holding = reactor.spawn(async move {
                    sleeper.sleep(Duration::from_secs(1000)).await;
                    drop(file);
                });
                holding.detach();
                opened
            }
        })
    });
    let unit = WRITE_UNIT as u64;
    assert_eq!(sizes.collect::<Vec<_>>(), [0, 2 * unit, 3 * unit]);
}

#[test]
fn a_disk_in_memory_works_and_is_known() {
    let memory = Path::new("/dev/shm");
    let Ok(directory) = tempfile::tempdir_in(memory) else {
        return;
    };
    let path = directory.path().join("file");
    let (file_system, read) = run_one(move |reactor| {
        let path = path.clone();
        async move {
            let disk = reactor.disk();
            let facts = disk.facts(path.parent().unwrap()).await.unwrap();
            let options = OpenOptions {
                write: true,
                create: true,
                lock_within: None,
            };
            let file = disk.open(&path, options).await.unwrap();
            let mut buffer = disk.buffer(WRITE_UNIT);
            buffer.as_mut_slice()[5] = 55;
            file.write_at(buffer, 0, IoClass::Commit).await.unwrap();
            let read = file.read_at(5, 1, IoClass::Commit).await.unwrap();
            (facts.file_system, read)
        }
    });
    if file_system == FileSystem::Tmpfs {
        assert_eq!(read, [55][..]);
    }
}

/// A peer that has sent much before it is read.
#[test]
fn what_is_read_at_once_is_bounded_whatever_has_come() {
    const READ_SIZE_MAX: usize = 1 << 20;
    let listener = Arc::new(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap();
    let sizes = run_one(move |reactor| {
        let listener = Arc::clone(&listener);
        async move {
            let stream = reactor.connect(address, Duration::from_secs(5)).await;
            let (mut reader, _writer, _closer) = stream.unwrap().split().unwrap();
            let (mut peer, _) = listener.accept().unwrap();
            peer.set_nonblocking(true).unwrap();
            // As much as the sockets accept without a reader.
            let mut sent = 0;
            while let Ok(size) = std::io::Write::write(&mut peer, &[7; READ_SIZE_MAX]) {
                sent += size;
            }
            let mut into = BytesMut::with_capacity(sent);
            let mut sizes = Vec::new();
            while into.len() < sent {
                let left = sent - into.len();
                sizes.push(reader.read(&mut into, left).await.unwrap());
            }
            assert!(into.iter().all(|&byte| byte == 7));
            sizes
        }
    });
    let all: usize = sizes.iter().sum();
    assert!(all > 2 * READ_SIZE_MAX, "the sockets took only {all} bytes");
    assert!(sizes.iter().all(|&size| size <= READ_SIZE_MAX), "{sizes:?}");
}

/// The slot of a cancelled wait may be another operation's when the cancellation is submitted.
#[test]
fn connections_that_go_at_once_take_no_operation_with_them() {
    const CONNECTION_COUNT: usize = 2000;
    const WRITER_COUNT: u64 = 100;
    const ROUND_COUNT: usize = 10;
    super::preflight_client().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let peer = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    peer.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
        .unwrap();
    peer.listen(CONNECTION_COUNT as i32).unwrap();
    let address = peer.local_addr().unwrap().as_socket().unwrap();
    let peer = Arc::new(peer);
    run_one(move |reactor| {
        let (path, peer) = (path.clone(), Arc::clone(&peer));
        async move {
            let options = OpenOptions {
                write: true,
                create: true,
                lock_within: None,
            };
            let file = Rc::new(reactor.disk().open(&path, options).await.unwrap());
            for _ in 0..ROUND_COUNT {
                let mut waiting = Vec::new();
                for _ in 0..CONNECTION_COUNT {
                    let connected = reactor.connect(address, Duration::from_secs(5)).await;
                    let (mut reader, writer, _closer) = connected.unwrap().split().unwrap();
                    let mut into = BytesMut::new();
                    assert!(poll_once(reader.read(&mut into, 1)).await.is_none());
                    waiting.push((reader, writer));
                }
                let is_over = Rc::new(Cell::new(false));
                let writers: Vec<_> = (0..WRITER_COUNT)
                    .map(|writer| {
                        let (file, is_over) = (Rc::clone(&file), Rc::clone(&is_over));
                        let disk = reactor.disk();
                        reactor.spawn(async move {
                            let mut written = 0;
                            while !is_over.get() || written < 10 {
                                // Beyond the end of the file, so that the write needs a kernel
                                // worker.
                                let unit = written * WRITER_COUNT + writer;
                                let position = unit * WRITE_UNIT as u64;
                                let buffer = disk.buffer(WRITE_UNIT);
                                let class = IoClass::Commit;
                                file.write_at(buffer, position, class).await.unwrap();
                                written += 1;
                            }
                        })
                    })
                    .collect();
                reactor.sleep(Duration::from_millis(10)).await;
                drop(waiting);
                reactor.sleep(Duration::from_millis(10)).await;
                is_over.set(true);
                for writer in writers {
                    writer.await;
                }
                for _ in 0..CONNECTION_COUNT {
                    drop(peer.accept().unwrap());
                }
            }
        }
    });
}

/// No timer is set, so a lost wake-up would hang.
#[test]
fn any_thread_wakes_a_sleeping_shard() {
    let options = ReactorOptions {
        spin_before_park: Duration::ZERO,
        ..shards(1)
    };
    let started = start(options, |reactor| async move {
        let mut count = 0;
        for _ in 0..2000 {
            count = reactor.beside(move || count + 1).await;
        }
        count
    });
    assert_eq!(started.unwrap().join().remove(0).unwrap(), 2000);
}

#[test]
fn a_task_that_is_always_runnable_starves_neither_timers_nor_sockets() {
    run_one(|reactor| async move {
        let busy = reactor.spawn(async {
            loop {
                futures_lite::future::yield_now().await;
            }
        });
        let (began, pause) = (reactor.now(), Duration::from_millis(2));
        reactor.sleep(pause).await;
        assert!(reactor.recent().since(began) >= pause);
        let listener = reactor.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let _peer = std::net::TcpStream::connect(listener.local_address()).unwrap();
        listener.accept().await.unwrap();
        assert!(!busy.is_finished());
    });
}

#[test]
fn a_background_task_adds_no_foreground_time() {
    const WORK: Duration = Duration::from_millis(200);
    let [foreground, background] = run_one(|reactor| async move {
        let work = async |reactor: Reactor| {
            let began = reactor.busy_time().unwrap();
            while reactor.busy_time().unwrap() < began + WORK {}
        };
        let began = reactor.foreground_time().unwrap();
        reactor.spawn(work(reactor.clone())).await;
        let between = reactor.foreground_time().unwrap();
        reactor.spawn_background(work(reactor.clone())).await;
        let ended = reactor.foreground_time().unwrap();
        [between - began, ended.saturating_sub(between)]
    });
    assert!(foreground > WORK / 2, "{foreground:?}");
    assert!(background < WORK / 2, "{background:?}");
}
