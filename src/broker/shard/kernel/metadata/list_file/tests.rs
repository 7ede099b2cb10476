//! Checks each state that a crash can leave the file in, with this release's reader and 0.6.0's.

use std::collections::BTreeMap;

use fastrand::Rng;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::types::TopicId;

use super::*;

const WRITER: &str = "7 disk";

/// The reader of release 0.6.0. It must not follow changes to `replica_list`.
mod release_0_6 {
    use super::{Creation, ReplicaList, TopicId, TopicIdPartition};

    pub(super) fn is_sealed_by(text: &str, writer: &str) -> bool {
        text.rfind("sealed ").is_some_and(|at| {
            let lines = crc32c::crc32c(&text.as_bytes()[..at]);
            let checksum = crc32c::crc32c_append(lines, writer.as_bytes());
            text[at..] == format!("sealed {checksum:08x}\n")
        })
    }

    pub(super) fn decode(text: &str) -> ReplicaList {
        let mut list = ReplicaList::new();
        for (creation, prefix) in [
            (Creation::Done, ""),
            (Creation::Pending, "pending "),
            (Creation::Unknown, "unknown "),
        ] {
            for line in text.lines().filter_map(|it| it.strip_prefix(prefix)) {
                let mut words = line.split(' ');
                let Some(topic_id) = words.next().and_then(TopicId::parse) else {
                    continue;
                };
                for partition in words.filter_map(|it| it.parse().ok()) {
                    let of = TopicIdPartition {
                        topic_id,
                        partition,
                    };
                    list.entry(of).or_insert(creation);
                }
            }
        }
        list
    }

    pub(super) fn is_unused(is_sealed: bool, stored: Option<&Creation>) -> bool {
        is_sealed && matches!(stored, None | Some(Creation::Pending))
    }
}

/// Returns whether a file is sealed, and its entries. Both releases must agree on them.
fn read(contents: &[u8]) -> (bool, ReplicaList) {
    let text = String::from_utf8_lossy(contents);
    let is_sealed = release_0_6::is_sealed_by(&text, WRITER);
    let list = release_0_6::decode(&text);
    assert_eq!(is_sealed, replica_list::is_sealed_by(&text, WRITER));
    assert!(list == replica_list::decode(&text));
    (is_sealed, list)
}

/// A list, and its file after all writes have completed.
struct Node {
    random: Rng,
    list: ReplicaList,
    file: ListFile,
    contents: Vec<u8>,
    written_size: usize,
}

impl Node {
    fn new(seed: u64, topic_count: usize) -> Node {
        let mut node = Node {
            random: Rng::with_seed(seed),
            list: ReplicaList::new(),
            file: ListFile::default(),
            contents: Vec::new(),
            written_size: 0,
        };
        for _ in 0..topic_count {
            node.add_topic(0..1, Creation::Done);
        }
        node.write();
        node
    }

    fn set(&mut self, of: TopicIdPartition, creation: Creation) {
        self.list.insert(of, creation);
        self.file.record_change(of);
    }

    fn remove(&mut self, of: TopicIdPartition) {
        self.list.remove(&of);
        self.file.record_removal(of);
    }

    fn add_topic(&mut self, partitions: std::ops::Range<i32>, creation: Creation) {
        let topic_id = TopicId(self.random.u128(..).to_be_bytes());
        for partition in partitions {
            let of = TopicIdPartition {
                topic_id,
                partition,
            };
            self.set(of, creation);
        }
    }

    fn pick(&mut self, creation: Creation) -> Option<TopicIdPartition> {
        let matching = self.list.iter().filter(|it| *it.1 == creation);
        self.random.choice(Vec::from_iter(matching.map(|it| *it.0)))
    }

    fn change_randomly(&mut self) {
        let creation = [Creation::Done, Creation::Pending][self.random.usize(..2)];
        match self.random.u8(..20) {
            0 => self.add_topic(i32::MAX - 70..i32::MAX, creation),
            1..=2 => {
                let of = self.pick(Creation::Done).unwrap();
                self.remove(of);
                if self.random.u8(..4) == 0 {
                    self.set(of, creation);
                }
            }
            3..=6 => {
                if let Some(of) = self.pick(Creation::Pending) {
                    self.set(of, Creation::Done);
                }
            }
            _ => {
                let count = self.random.i32(1..13);
                self.add_topic(0..count, creation);
            }
        }
    }

    /// Writes the changes, and returns the patch unless the file was replaced.
    fn write(&mut self) -> Option<Patch> {
        let patch = self.file.plan_patch(&self.list, WRITER);
        match &patch {
            Some(patch) if patch.text.is_empty() => {}
            Some(patch) => {
                assert_eq!(patch.position + WRITE_UNIT, self.contents.len());
                self.contents.truncate(patch.position);
                self.contents.extend(patch.text.as_bytes());
                self.written_size += patch.text.len();
            }
            None => {
                self.contents = self.file.plan_replacement(&self.list, WRITER).into_bytes();
                self.written_size += self.contents.len();
            }
        }
        self.file.confirm();
        patch
    }
}

/// Applies a random subset of a patch's sectors. A new sector that was not written has zeros.
fn tear(old: &[u8], patch: &Patch, random: &mut Rng) -> Vec<u8> {
    let mut torn = old.to_vec();
    torn.resize(patch.position + patch.text.len(), 0);
    let sectors = torn[patch.position..].chunks_mut(SECTOR_SIZE);
    for (sector, new) in sectors.zip(patch.text.as_bytes().chunks(SECTOR_SIZE)) {
        if random.bool() {
            sector.copy_from_slice(new);
        }
    }
    torn.truncate(random.usize(old.len() / SECTOR_SIZE..=torn.len() / SECTOR_SIZE) * SECTOR_SIZE);
    torn
}

/// Checks a file that a crash has left between the entries `before` and `after` a patch.
fn check_interrupted(contents: &[u8], before: &ReplicaList, after: &ReplicaList) {
    let (is_sealed, found) = read(contents);
    for (of, _) in before.iter().filter(|it| *it.1 == Creation::Done) {
        assert!(!release_0_6::is_unused(is_sealed, found.get(of)));
        assert_eq!(found.get(of), Some(&Creation::Done), "{of:?} was lost");
    }
    for (of, creation) in &found {
        let is_known = [before, after].map(|it| it.get(of) == Some(creation));
        assert!(is_known.contains(&true), "{of:?} is {creation:?}");
    }
    assert!(!is_sealed || found == *before || found == *after);
}

#[test]
fn a_small_file_is_replaced_and_has_no_padding() {
    let mut node = Node::new(0, 300);
    node.add_topic(0..1, Creation::Done);
    assert!(node.write().is_none());
    assert!(node.contents == replica_list::encode(&node.list, WRITER).as_bytes());
}

#[test]
fn a_torn_patch_loses_no_entry_and_invents_none() {
    let mut growth_count = 0;
    for seed in 0..8 {
        let mut node = Node::new(seed, 350 + 20 * seed as usize);
        let mut before = node.list.clone();
        for _ in 0..25 {
            let old = node.contents.clone();
            (0..node.random.u8(1..6)).for_each(|_| node.change_randomly());
            let patch = node.write();
            let (is_sealed, after) = read(&node.contents);
            assert!(is_sealed, "seed {seed}");
            assert!(node.list.iter().all(|(of, it)| after.get(of) == Some(it)));
            if let Some(patch) = patch.filter(|it| !it.text.is_empty()) {
                growth_count += usize::from(patch.text.len() > WRITE_UNIT);
                let torn = tear(&old, &patch, &mut node.random);
                check_interrupted(&torn, &before, &after);
                // If the write fails and no new file fits, the broker removes the last byte.
                check_interrupted(&torn[..torn.len() - 1], &before, &after);
                assert!(!read(&torn[..torn.len() - 1]).0, "seed {seed}");
            }
            before = after;
        }
    }
    assert!(growth_count >= 4, "{growth_count}");
}

#[test]
fn a_truncated_or_corrupt_file_is_never_sealed() {
    let mut node = Node::new(0, 500);
    let first_size = node.contents.len();
    while node.contents.len() == first_size {
        node.add_topic(0..3, Creation::Done);
        assert!(node.write().is_some());
    }
    let text = String::from_utf8(node.contents).unwrap();
    let boundaries = (0..text.len()).step_by(SECTOR_SIZE);
    for at in boundaries.chain((0..200).map(|_| node.random.usize(..text.len()))) {
        let corrupt = format!("{}?{}", &text[..at], &text[at + 1..]);
        for text in [&text[..at], &corrupt] {
            assert!(!release_0_6::is_sealed_by(text, WRITER), "{at}");
            assert!(!replica_list::is_sealed_by(text, WRITER), "{at}");
        }
    }
}

#[test]
fn a_patch_continues_a_file_of_any_size() {
    // The entries take 12,250 to 12,294 bytes, and a block ends at 12,288.
    for longer_count in 0..45 {
        let mut node = Node::new(0, 0);
        for index in 0..490 {
            let partition = if index < longer_count { 10 } else { 0 };
            node.add_topic(partition..partition + 1, Creation::Done);
        }
        assert!(node.write().is_none());
        node.add_topic(0..1, Creation::Done);
        assert!(node.write().is_some());
        assert!(read(&node.contents) == (true, node.list));
    }
}

#[test]
fn no_patch_follows_a_write_that_has_failed() {
    let mut node = Node::new(0, 400);
    node.add_topic(0..1, Creation::Done);
    assert!(node.file.plan_patch(&node.list, WRITER).is_some());
    assert!(node.write().is_none());
    node.file.plan_replacement(&node.list, WRITER);
    assert!(node.write().is_none());
    assert!(read(&node.contents) == (true, node.list));
}

#[test]
fn outdated_entries_do_not_accumulate() {
    let mut node = Node::new(0, 400);
    let first_size = node.contents.len();
    for _ in 0..1_000 {
        node.remove(*node.list.keys().next().unwrap());
        node.add_topic(0..1, Creation::Done);
        node.write();
        assert!(node.contents.len() <= GROWTH_MAX * first_size);
    }
    node.remove(*node.list.keys().next().unwrap());
    assert!(node.file.replace_if_outdated() && node.write().is_none());
    assert!(read(&node.contents) == (true, node.list));
    assert!(!node.file.replace_if_outdated());
}

#[test]
fn ten_times_the_topics_write_at_most_twelve_times_the_bytes() {
    let (mut node, mut sizes) = (Node::new(0, 0), BTreeMap::new());
    for count in 1..=4_800 {
        node.add_topic(0..1, Creation::Done);
        node.write();
        sizes.insert(count, node.written_size);
    }
    let (few, many) = (sizes[&480], sizes[&4_800]);
    assert!(many <= 12 * few, "{few} and {many}");
}

#[test]
fn a_crash_at_any_step_of_a_patch_keeps_the_created_replicas() {
    const HERE: MachineId = MachineId::FIRST;
    let path = Path::new("/d/list");
    let mut outcomes = BTreeSet::new();
    for seed in 0..24 {
        let mut node = Node::new(seed, 400);
        let (old, before) = (node.contents.clone(), node.list.clone());
        node.add_topic(0..[1, 700][seed as usize % 2], Creation::Done);
        let patch = Rc::new(node.write().unwrap());
        let has_finished = (0..100).any(|step_count| {
            let sim = Simulation::new(SimOptions::with_seed(seed)).with_torn_units();
            sim.put_file(HERE, path, &old).unwrap();
            let process = sim.start(HERE, 1, |reactor| {
                let patch = Rc::clone(&patch);
                async move { patch.write(&reactor.disk(), path).await.unwrap() }
            });
            sim.run_steps(step_count);
            let has_finished = sim.has_finished(process);
            if seed % 3 == 0 {
                sim.kill(process);
            } else {
                sim.power_cut(HERE);
            }
            let contents = sim.file_contents(HERE, path).unwrap();
            assert!(!has_finished || contents == node.contents, "seed {seed}");
            let outcome = [&old, &node.contents].map(|it| *it == contents);
            if outcome == [false; 2] {
                check_interrupted(&contents, &before, &node.list);
            }
            outcomes.insert(outcome);
            has_finished
        });
        assert!(has_finished);
    }
    assert_eq!(outcomes.len(), 3, "the file was not old, new and torn");
}
