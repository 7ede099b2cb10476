//! A cluster as one user sees it.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use super::rights::ClusterRights;
use super::{Level, Rights};
use crate::alerts::{Alert, RuleKind};
use crate::cluster::{Cluster, Snapshot};

/// It lives for one request.
#[derive(Clone)]
pub(crate) struct ClusterView {
    cluster: Arc<Cluster>,
    pub(crate) rights: ClusterRights,
    latest: Arc<Mutex<Restricted>>,
}

#[derive(Default)]
struct Restricted {
    source: Arc<Snapshot>,
    visible: Arc<Snapshot>,
}

impl Deref for ClusterView {
    type Target = Arc<Cluster>;

    fn deref(&self) -> &Arc<Cluster> {
        &self.cluster
    }
}

impl ClusterView {
    pub(crate) fn new(cluster: &Arc<Cluster>, rights: &Rights) -> ClusterView {
        ClusterView {
            cluster: cluster.clone(),
            rights: rights.in_cluster(cluster.name()),
            latest: Arc::default(),
        }
    }

    pub(crate) fn is_visible(&self) -> bool {
        self.rights.any_topic() > Level::Hidden
    }

    pub(crate) fn is_down(&self) -> bool {
        self.cluster.snapshot().error.is_some()
    }

    /// Returns the tone and the catalogue key of the dot beside the cluster's name.
    pub(crate) fn connection(&self) -> (&'static str, &'static str) {
        match self.cluster.snapshot() {
            it if it.error.is_some() => ("bad", "nav.down"),
            it if it.taken_at == 0 => ("", "dashboard.connecting"),
            it if it.is_quorum_lost() || it.totals.offline > 0 => ("bad", "dashboard.critical"),
            it if it.totals.brokers_down > 0 => ("warn", "dashboard.degraded"),
            _ => ("ok", "nav.up"),
        }
    }

    /// Shadows [`Cluster::snapshot`], and omits the topics and groups that the user may not see.
    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        if !self.is_visible() {
            return Arc::default();
        }
        let source = self.cluster.snapshot();
        if self.rights.sees_all() {
            return source;
        }
        let mut latest = self.latest.lock().unwrap();
        if !Arc::ptr_eq(&latest.source, &source) {
            let visible = Arc::new(restrict(&source, &self.rights));
            *latest = Restricted { source, visible };
        }
        latest.visible.clone()
    }

    /// Returns the level of a group. One that does not exist is like one without topics.
    pub(crate) fn group_level(&self, id: &str) -> Level {
        let snapshot = self.cluster.snapshot();
        let group = snapshot.groups.get(id);
        group.map_or(self.rights.all_topics(), |it| self.rights.group(it))
    }

    /// Returns whether an alert belongs to this cluster and has a visible subject.
    pub(crate) fn shows(&self, alert: &Alert) -> bool {
        alert.cluster == self.name()
            && match alert.kind {
                _ if self.rights.sees_all() => true,
                RuleKind::BrokerDown
                | RuleKind::Disk
                | RuleKind::Latency
                | RuleKind::Delay
                | RuleKind::MirrorFailing
                | RuleKind::StuckMoves
                | RuleKind::CopyHold
                | RuleKind::RemoteFailing => self.is_visible(),
                RuleKind::UnderReplicated | RuleKind::Silent => self.rights.sees(&alert.subject),
                RuleKind::Lag | RuleKind::LagSeconds | RuleKind::Stalled => {
                    self.group_level(&alert.subject) > Level::Hidden
                }
            }
    }
}

/// Names every field, so that a new one does not compile until its visibility is decided.
pub(super) fn restrict(all: &Snapshot, rights: &ClusterRights) -> Snapshot {
    let topics = all.topics.iter().filter(|it| rights.sees(it.0));
    let groups = (all.groups.iter()).filter(|it| rights.group(it.1) > Level::Hidden);
    let moves = all.moves.iter().filter(|it| rights.sees(&it.topic));
    // A warning is `source: cause`, and the cause can name a topic or a group.
    let sources = all.warnings.iter().filter_map(|it| it.split(':').next());
    Snapshot {
        taken_at: all.taken_at,
        error: all.error.clone(),
        cluster_id: all.cluster_id.clone(),
        brokers: all.brokers.clone(),
        topics: topics.map(|it| (it.0.clone(), it.1.clone())).collect(),
        groups: groups.map(|it| (it.0.clone(), it.1.clone())).collect(),
        quorum: all.quorum.clone(),
        controller_failures: all.controller_failures,
        moves: moves.cloned().collect(),
        totals: all.totals.clone(),
        warnings: sources.map(str::to_owned).collect(),
    }
}
