//! Random transactions, rolls, truncations, retention, compaction, moves and crashes. A
//! `read_committed` consumer must see what a list of the appended batches says.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ringlog_config::CleanerConfig;
use ringlog_protocol::types::ProducerId;

use super::committed::*;
use super::fixture::*;

const SEED_COUNT: u64 = 24;
const INCARNATION_COUNT: u64 = 6;
const INCARNATION_STEPS: u64 = 90;

/// The batch at one offset.
#[derive(Clone, Copy, Debug)]
enum Item {
    Record(Option<ProducerId>, Pair),
    Marker(ProducerId, bool),
}

#[derive(Default)]
struct Model {
    items: Vec<Item>,
    /// Everything below it is durable, and is never truncated.
    high_watermark: Offset,
    /// The highest log start offset so far.
    start: Offset,
    is_compacted: bool,
    step_count: u64,
}

impl Model {
    /// Returns the offset of the marker that decides a record, and whether it commits.
    fn outcome(&self, offset: Offset) -> Option<(Offset, bool)> {
        let Item::Record(Some(id), _) = self.items[offset as usize] else {
            return Some((offset, true));
        };
        let mut later = (offset..).zip(&self.items[offset as usize..]);
        later.find_map(|(at, item)| match *item {
            Item::Marker(of, is_commit) if of == id => Some((at, is_commit)),
            _ => None,
        })
    }

    fn last_stable_offset(&self, start: Offset) -> Offset {
        let end = self.high_watermark;
        let is_unstable = |&it: &Offset| self.outcome(it).is_none_or(|(at, _)| at >= end);
        (0..end).find(is_unstable).map_or(end, |it| it.max(start))
    }

    fn committed(&self, offset: Offset) -> Option<Pair> {
        match (self.items[offset as usize], self.outcome(offset)) {
            (Item::Record(_, pair), Some((_, true))) => Some(pair),
            _ => None,
        }
    }
}

#[derive(Clone)]
struct Incarnation {
    reactor: Reactor,
    log: Log,
    model: Rc<RefCell<Model>>,
}

impl Incarnation {
    fn below(&self, end: Offset) -> Offset {
        (self.reactor.random() % end.max(1) as u64) as Offset
    }

    fn stable_end(&self) -> Offset {
        let high_watermark = self.model.borrow().high_watermark;
        self.log.state().last_stable_offset(high_watermark)
    }

    fn append(&self) {
        let (id, mut model) = (self.below(4), self.model.borrow_mut());
        let pair = (self.below(12) as u8, Some(model.step_count as u32));
        model.items.push(match self.below(10) {
            0 => {
                put(&self.log, &[pair]);
                Item::Record(None, pair)
            }
            1..5 => {
                write(&self.log, id, pair);
                Item::Record(Some(id), pair)
            }
            choice => {
                end(&self.log, id, choice < 8);
                Item::Marker(id, choice < 8)
            }
        });
    }

    async fn step(&self) {
        let (log, high_watermark) = (&self.log, self.model.borrow().high_watermark);
        let (start, end) = (
            log.state().log_start_offset,
            self.model.borrow().items.len(),
        );
        let uncommitted = high_watermark + self.below(end as Offset + 1 - high_watermark);
        match self.below(50) {
            0..6 => {
                log.flush_all().await.unwrap();
                self.model.borrow_mut().high_watermark = uncommitted;
                log.state().producers.transactions.stabilize(uncommitted);
            }
            6 => seal(log).await,
            7 => checkpoint::advance(&log.inner).await.unwrap(),
            8 => {
                let end = log.truncate_to(uncommitted).await.unwrap();
                self.model.borrow_mut().items.truncate(end as usize);
            }
            9 => {
                let start = start + self.below((high_watermark - start) / 3);
                self.model.borrow_mut().start = start.max(self.start());
                log.raise_log_start(start).await.unwrap();
                log.drop_old_segments(start).await.unwrap();
            }
            10..13 if self.model.borrow().is_compacted => self.clean().await,
            13 => self.reactor.sleep(Duration::from_millis(700)).await,
            14 => self.check(log).await,
            _ => self.append(),
        }
        self.model.borrow_mut().step_count += 1;
    }

    fn start(&self) -> Offset {
        self.log.state().log_start_offset
    }

    async fn clean(&self) {
        let cleaner = CleanerConfig {
            key_map_size: [0, 1 << 20][self.below(2) as usize],
            ..CLEANER
        };
        let request = CleanRequest {
            config: EAGER,
            stable_end: self.stable_end(),
            now: Some(self.log.inner.reactor.wall_clock()),
            keeps_tombstones: false,
            resources: &CleanerResources::new(1),
            settings: &|| Some(cleaner),
        };
        self.log.clean(&request).await.unwrap();
    }

    async fn check(&self, log: &Log) {
        let (start, high_watermark) = (self.start(), self.model.borrow().high_watermark);
        let shown = consume(log, high_watermark, 1 << self.below(13)).await;
        let (model, end) = (self.model.borrow(), self.stable_end());
        assert_eq!(end, model.last_stable_offset(start));
        assert_eq!(end, log.state().last_stable_offset(high_watermark));
        let mut shown: BTreeMap<_, _> = shown.iter().map(|it| (it.offset, it.pair)).collect();
        for offset in start..end {
            let (found, expected) = (shown.remove(&offset), model.committed(offset));
            let has_key = |at| model.committed(at).map(|it| it.0) == expected.map(|it| it.0);
            let may_be_removed = offset < model.start || (offset + 1..end).any(has_key);
            if found.is_some() || !model.is_compacted || !may_be_removed {
                assert_eq!(found, expected, "at offset {offset}");
            }
        }
        assert!(shown.is_empty());
    }

    /// Fetches from random offsets while the log changes.
    async fn read_concurrently(self) {
        loop {
            self.reactor.sleep(Duration::from_millis(3)).await;
            let (start, end_bound) = (self.start(), self.stable_end());
            let request = ReadRequest {
                offset: start + self.below(end_bound - start),
                size_max: 1 << self.below(13),
                end_bound,
            };
            // A read fails if its segment is deleted or its log stopped.
            if let Ok(Some(fetched)) = fetch(&self.log, request).await {
                for (record, is_shown) in fetched.records {
                    let expected = self.model.borrow().committed(record.offset);
                    assert_eq!(is_shown.then_some(record.pair), expected, "{record:?}");
                }
            }
            if self.below(20) == 0 {
                self.reactor.sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Moves the log to another directory, as far as the switch, and checks the copy.
    async fn check_copy(&self) {
        let disk = self.reactor.disk();
        disk.create_dir_all(Path::new("/other")).await.unwrap();
        let [own, other] = ["/data", "/other"].map(|it| Path::new(it).join("meta.properties"));
        let properties = disk.read_file(&own, 1 << 10).await.unwrap();
        disk.write_file(&other, properties).await.unwrap();
        let options = DirectoryOptions::new("/other".into(), TailBudget::new(0));
        let target = LogDirectory::open(&self.reactor, options).await.unwrap();
        let future = FutureLog::create(&self.log, &target).await.unwrap();
        future.complete().await.unwrap();
        let path = future.copy().inner.path.clone();
        let opened = open::open_at(&target, open_options(model_config()), path).await;
        self.check(&opened.ok().unwrap().0).await;
    }
}

fn model_config() -> LogConfig {
    LogConfig {
        segment_size_max: 2500,
        ..config()
    }
}

/// Removes, shortens or alters some of the `.txnindex` files.
async fn damage(reactor: &Reactor) {
    let disk = reactor.disk();
    for name in files(reactor, ".txnindex").await {
        let path = Path::new(LOG_PATH).join(name);
        let mut bytes = disk.read_file(&path, 1 << 20).await.unwrap();
        let at = reactor.random() as usize % bytes.len().max(1);
        match reactor.random() % 8 {
            0 => disk.remove_file(&path).await.unwrap(),
            1 => disk.write_file(&path, bytes[..at].to_vec()).await.unwrap(),
            2 if at < bytes.len() => {
                bytes[at] ^= 1;
                disk.write_file(&path, bytes).await.unwrap();
            }
            _ => {}
        }
    }
}

async fn reopen(reactor: Reactor, model: Rc<RefCell<Model>>) -> (LogDirectory, Incarnation) {
    if model.borrow().step_count > 0 {
        damage(&reactor).await;
    }
    let (directory, log) = open(&reactor, model_config()).await;
    let end = log.state().log_end_offset;
    assert!(end >= model.borrow().high_watermark);
    model.borrow_mut().items.truncate(end as usize);
    let incarnation = Incarnation {
        reactor,
        log,
        model,
    };
    incarnation.check(&incarnation.log).await;
    (directory, incarnation)
}

fn run_seed(seed: u64) {
    let sim = formatted(seed);
    let model = Rc::new(RefCell::new(Model {
        is_compacted: !seed.is_multiple_of(3),
        ..Model::default()
    }));
    for number in 1..=INCARNATION_COUNT {
        let shared = Rc::clone(&model);
        let process = sim.start(MachineId::FIRST, 1, move |reactor| {
            let model = Rc::clone(&shared);
            async move {
                let (_directory, incarnation) = reopen(reactor.clone(), model).await;
                reactor
                    .spawn(incarnation.clone().read_concurrently())
                    .detach();
                loop {
                    incarnation.step().await;
                }
            }
        });
        sim.run_until(|_| model.borrow().step_count >= number * INCARNATION_STEPS);
        let mut events = 0..(seed * 31 + number * 17) % 120;
        sim.run_until(|_| events.next().is_none());
        match (seed + number) % 2 {
            0 => sim.power_cut(MachineId::FIRST),
            _ => sim.kill(process),
        }
        sim.run_for(Duration::from_millis(100));
    }
    let shared = Rc::clone(&model);
    run(&sim, |reactor| async move {
        let (_directory, incarnation) = reopen(reactor, shared).await;
        incarnation.check_copy().await;
        incarnation.log.stop().await.unwrap();
    });
    run(&sim, |reactor| async move {
        let (disk, path) = (reactor.disk(), Path::new(LOG_PATH).join(CHECKPOINT_FILE));
        disk.remove_file(&path).await.unwrap();
        reopen(reactor, model).await;
    });
}

#[test]
fn read_committed_matches_the_model() {
    for seed in 0..SEED_COUNT {
        run_seed(seed);
    }
}
