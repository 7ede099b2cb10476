//! Budgets that several shards share. Each shard is a directory here, and none has a timer.

use std::cell::{Cell, RefCell};

use ringlog_config::SharedBudget;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{LeasePool, ShardId};

use super::*;

const BATCH_SIZE: usize = 64 << 10;

async fn directory_of(reactor: &Reactor, shard: usize, budget: TailBudget) -> LogDirectory {
    let path = PathBuf::from(format!("/shard-{shard}"));
    reactor.disk().create_dir_all(&path).await.unwrap();
    let options = DirectoryOptions::new(path, budget);
    LogDirectory::open(reactor, options).await.unwrap()
}

/// Two of the 32 shards of a node.
struct Shards {
    budgets: [TailBudget; 2],
    logs: Vec<Log>,
    woken: Rc<RefCell<Vec<ShardId>>>,
}

impl Shards {
    async fn open(reactor: &Reactor, budget: SharedBudget) -> Shards {
        let node = NodeTailCache::new(budget, 32);
        let mut shards = Shards {
            budgets: [0, 1].map(|it| TailBudget::of_shard(node.clone(), ShardId(it))),
            logs: Vec::new(),
            woken: Rc::default(),
        };
        for (index, budget) in shards.budgets.iter().enumerate() {
            let woken = Rc::clone(&shards.woken);
            budget.on_overdue(Box::new(move |it| woken.borrow_mut().push(it)));
            let directory = directory_of(reactor, index, budget.clone()).await;
            let log = open_log(&directory, "t", LogConfig::default()).await;
            shards.logs.push(log);
        }
        shards
    }

    /// Appends about `size` bytes on a shard, and returns what each shard caches then.
    async fn append(&self, reactor: &Reactor, shard: usize, size: usize) -> [usize; 2] {
        for _ in 0..size / BATCH_SIZE {
            append_sized(reactor, &self.logs[shard], BATCH_SIZE);
            self.logs[shard].flush_all().await.unwrap();
            for shard in self.woken.take() {
                self.budgets[shard.index()].evict();
            }
        }
        self.budgets.each_ref().map(TailBudget::used)
    }
}

#[test]
fn a_hot_shard_reclaims_the_tail_cache_of_a_quiet_one() {
    const TOTAL: usize = 8 << 20;
    run(&simulation(1), |reactor| async move {
        let shards = Shards::open(&reactor, SharedBudget::new(TOTAL, 32, 8)).await;
        let [quiet, _] = shards.append(&reactor, 0, TOTAL).await;
        assert!((TOTAL / 2..TOTAL).contains(&quiet), "{quiet}");
        let [quiet, hot] = shards.append(&reactor, 1, TOTAL * 5 / 8).await;
        assert!(hot > TOTAL / 2 && hot + quiet < TOTAL, "{hot}, {quiet}");
        assert!(quiet > TOTAL / 8, "too much was reclaimed: {quiet}");
    });
}

#[test]
fn a_fixed_cache_leases_nothing_and_is_woken_once_for_old_requests() {
    const SIZE: usize = 4 * BATCH_SIZE;
    run(&simulation(2), |reactor| async move {
        let shards = Shards::open(&reactor, SharedBudget::fixed(SIZE)).await;
        let [used, _] = shards.append(&reactor, 0, 2 * SIZE).await;
        assert_eq!(used / BATCH_SIZE, 3);
        for expected in [vec![], vec![ShardId(0)]] {
            (0..32).for_each(|_| shards.budgets[1].request_received(SIZE));
            assert_eq!(shards.woken.take(), expected);
        }
        shards.budgets[0].evict();
        assert_eq!(shards.budgets[0].used(), 0);
    });
}

#[test]
fn leased_files_pass_from_an_idle_shard_to_a_busy_one() {
    for is_direct in [true, false] {
        run(&simulation(3), move |reactor| async move {
            let (pool, was_short) = (LeasePool::new(4), Rc::new(Cell::new(false)));
            let recorded = Rc::clone(&was_short);
            let on_shortage: Rc<dyn Fn()> = Rc::new(move || recorded.set(true));
            let mut logs = Vec::new();
            for shard in 0..2 {
                let directory = directory_of(&reactor, shard, TailBudget::new(0)).await;
                directory.share_files(&pool, 1, &on_shortage);
                logs.push(open_log(&directory, "t", small_segments()).await);
                append(&reactor, &logs[shard], 16).await;
            }
            reactor.sleep(Duration::from_secs(10)).await;
            let read_sealed = async |log: &Log| {
                for offset in [0, 3, 6, 9, 12] {
                    let request = ReadRequest {
                        offset,
                        size_max: 1,
                        end_bound: 16,
                    };
                    if is_direct {
                        log.read_cold(request).await.unwrap();
                    } else {
                        log.read_through_cache(&request).await;
                    }
                }
                ([0, 1].map(|it| open_count(&logs[it])), was_short.take())
            };
            assert_eq!(read_sealed(&logs[0]).await, ([5, 0], false));
            assert_eq!(read_sealed(&logs[1]).await, ([5, 1], true));
            reactor.sleep(Duration::from_secs(10)).await;
            logs[0].inner.directory.release_files();
            assert_eq!(read_sealed(&logs[1]).await, ([1, 5], false));
        });
    }
}

fn open_count(log: &Log) -> usize {
    let core = log.inner.core.borrow();
    let sealed = core.segments.values().filter(|it| it.is_sealed());
    sealed
        .filter(|it| it.open_file().is_some() || it.cached().is_some())
        .count()
}

#[test]
fn readers_of_many_logs_do_not_drop_each_others_read_ahead() {
    const LOG_COUNT: usize = 40;
    const BATCH_COUNT: usize = 6;
    const SIZE: usize = 10_000;
    run(&simulation(4), |reactor| async move {
        let directory = open_directory(&reactor).await;
        let mut logs = Vec::new();
        for index in 0..LOG_COUNT {
            let log = open_log(&directory, &format!("t{index}"), LogConfig::default()).await;
            (0..BATCH_COUNT).for_each(|_| _ = append_sized(&reactor, &log, SIZE));
            log.flush_all().await.unwrap();
            logs.push(log);
        }
        let metrics = directory.metrics();
        let read_size = || metrics.snapshot().counter(Counter::DiskReadBytes) as usize;
        let before = read_size();
        for offset in 0..BATCH_COUNT as Offset {
            for log in &logs {
                assert_eq!(read(log, offset).await.unwrap().next_offset, offset + 1);
            }
        }
        let percent = (read_size() - before) * 100 / (LOG_COUNT * BATCH_COUNT * SIZE);
        assert!((100..=115).contains(&percent), "{percent}");
    });
}
