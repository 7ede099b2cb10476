//! The workloads of `--shape`, which replace the named ones.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::figures::Figure;
use super::setup::Setup;
use super::workloads::{Load, POWER_SAFE, Workload};
use crate::options::AckClass;
use crate::options::shape::ShapeFile;
use crate::shape::format;

/// The runs read this copy in the comparison's directory, so that all get the same shape.
pub(super) const COPY_NAME: &str = "shape.json";

const PRODUCED: &[Figure] = &[
    Figure::RecordP50Ms,
    Figure::RecordP99Ms,
    Figure::BatchP99Ms,
    Figure::CpuMsPerMb,
    Figure::DiskBytesPerByte,
];
const CONSUMED: &[Figure] = &[
    Figure::EndToEndP50Ms,
    Figure::EndToEndP99Ms,
    Figure::RecordP99Ms,
    Figure::CpuMsPerMb,
    Figure::DiskBytesPerByte,
];

/// What a workload replays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replayed {
    pub(super) file_name: &'static str,
    pub(super) scale: f64,
}

/// Returns the workloads that replay a file. They have consumers if the recording had groups.
pub(super) fn catalog(file: &ShapeFile, scale: f64) -> Vec<Workload> {
    let (load, figures) = if file.shape.has_groups() {
        (Load::EndToEnd, CONSUMED)
    } else {
        (Load::Produce, PRODUCED)
    };
    let defaults = Workload {
        name: "shape",
        title: "Recorded load",
        load,
        options: "",
        figures,
        is_default: true,
        uses_default_mode: true,
        // The name is needed until the program ends.
        shape: Some(Replayed {
            file_name: file.name().leak(),
            scale,
        }),
        ..POWER_SAFE
    };
    // Equal durability includes the transaction log.
    let setup = if file.shape.has_transactions() {
        Setup::Coordinators
    } else {
        Setup::Open
    };
    let in_mode = |name, class| Workload {
        name,
        class,
        setup,
        uses_default_mode: false,
        ..defaults
    };
    vec![
        defaults,
        in_mode("shape-power-safe", AckClass::P),
        in_mode("shape-kill-safe", AckClass::K),
        Workload {
            name: "shape-replicated",
            setup: Setup::GroupCluster,
            is_default: false,
            ..defaults
        },
    ]
}

pub(super) fn write_copy(file: &ShapeFile, directory: &Path) -> Result<()> {
    let path = directory.join(COPY_NAME);
    let written = fs::write(&path, format::to_text(&file.shape)?);
    written.with_context(|| format!("cannot write {}", path.display()))
}
