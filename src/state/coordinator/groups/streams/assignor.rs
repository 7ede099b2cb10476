//! The sticky task assignor.
//!
//! The members' counts of active tasks differ by at most one. Within that bound, a task goes to the
//! member that ran it, then to one that has its state, then to the least loaded one. The copies of
//! a task are in different processes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::member::{Role, StreamsMember, TaskId, Tasks};

#[derive(Default)]
struct Process {
    /// The task count and index of each member.
    members: BTreeSet<(usize, usize)>,
    tasks: BTreeSet<TaskId>,
}

impl Process {
    /// Returns a sort key: the task count of the least loaded member, the mean in thousandths, and
    /// that member.
    fn load(&self) -> (usize, usize, usize) {
        let &(count, member) = self.members.first().expect("a process has a member");
        (count, self.tasks.len() * 1000 / self.members.len(), member)
    }
}

struct Placement<'a> {
    members: &'a [&'a StreamsMember],
    processes: BTreeMap<&'a str, Process>,
    /// The load of each process.
    loads: BTreeSet<(usize, usize, usize)>,
    targets: Vec<Tasks>,
    /// The tasks that every member may keep, and the members that may still keep one more.
    quota: usize,
    spare_count: usize,
}

impl<'a> Placement<'a> {
    fn new(members: &'a [&'a StreamsMember]) -> Placement<'a> {
        let mut processes = BTreeMap::<&str, Process>::new();
        for (index, member) in members.iter().enumerate() {
            let process = processes
                .entry(member.metadata.process_id.as_str())
                .or_default();
            process.members.insert((0, index));
        }
        Placement {
            members,
            loads: processes.values().map(Process::load).collect(),
            processes,
            targets: vec![Tasks::new(); members.len()],
            quota: 0,
            spare_count: 0,
        }
    }

    fn set_quota(&mut self, task_count: usize) {
        self.quota = task_count / self.members.len();
        let above = self
            .targets
            .iter()
            .filter(|it| it.len() > self.quota)
            .count();
        self.spare_count = (task_count % self.members.len()).saturating_sub(above);
    }

    fn may_run(&self, member: usize, task: &TaskId) -> bool {
        !self.processes[self.members[member].metadata.process_id.as_str()]
            .tasks
            .contains(task)
    }

    fn add(&mut self, member: usize, task: &TaskId, role: Role) {
        let process = self
            .processes
            .get_mut(self.members[member].metadata.process_id.as_str());
        let process = process.expect("every member has a process");
        let count = self.targets[member].len();
        self.loads.remove(&process.load());
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        assert!(
            process.tasks.insert(task.clone()),
            "a process has one copy of a task"
        );
        self.loads.insert(process.load());
        self.targets[member].insert(task.clone(), role);
        if count == self.quota {
            self.spare_count = self.spare_count.saturating_sub(1);
        }
    }

    /// Places one copy for each entry of `tasks`, which are sorted by ID.
    fn place(&mut self, mut tasks: Vec<&TaskId>, role: Role, preferences: &[Candidates<'_>]) {
        // A member above its quota then gives up tasks of every subtopology, not all of one.
        tasks.sort_by_key(|(_, partition)| *partition);
        for candidates in preferences {
            tasks.retain(|&task| {
                let limit = self.quota + usize::from(self.spare_count > 0);
                let mut members = candidates.get(task).into_iter().flatten().copied();
                let found =
                    members.find(|&it| self.targets[it].len() < limit && self.may_run(it, task));
                if let Some(member) = found {
                    self.add(member, task, role);
                }
                found.is_none()
            });
        }
        tasks.sort();
        for task in tasks {
            let found = self
                .loads
                .iter()
                .map(|load| load.2)
                .find(|&it| self.may_run(it, task));
            self.add(
                found.expect("there are no more copies than processes"),
                task,
                role,
            );
        }
    }
}

/// The indexes of the members that should get each task, best first.
type Candidates<'a> = BTreeMap<&'a TaskId, Vec<usize>>;

/// Returns the members that have each task as active, as a standby, and on disk.
fn preferences<'a>(members: &[&'a StreamsMember]) -> [Candidates<'a>; 3] {
    let mut all: [Candidates<'a>; 3] = Default::default();
    for (index, &member) in members.iter().enumerate() {
        for (task, role) in &member.target {
            all[usize::from(*role != Role::Active)]
                .entry(task)
                .or_default()
                .push(index);
        }
        for task in member.offsets.keys() {
            all[2].entry(task).or_default().push(index);
        }
    }
    for (task, indexes) in all.iter_mut().flatten() {
        indexes.sort_by_key(|&it| Reverse(members[it].offsets.get(*task)));
    }
    all
}

/// Returns each member's target. `tasks` has the standby copies that each task should have; it
/// gets fewer if there are too few processes.
pub(super) fn assign(tasks: &BTreeMap<TaskId, usize>, members: &[&StreamsMember]) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let (mut placement, preferences) = (Placement::new(members), preferences(members));
    placement.set_quota(tasks.len());
    placement.place(tasks.keys().collect(), Role::Active, &preferences);
    let copies_max = placement.processes.len() - 1;
    let standbys = tasks
        .iter()
        .flat_map(|(task, count)| std::iter::repeat_n(task, copies_max.min(*count)));
    let standbys: Vec<_> = standbys.collect();
    placement.set_quota(tasks.len() + standbys.len());
    placement.place(standbys, Role::Standby, &preferences);
    placement.targets
}
