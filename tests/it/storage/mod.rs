//! Logs and log directories: formats, cleanup and disk failures.

pub(crate) mod compaction;
pub(crate) mod cordon;
pub(crate) mod corruption;
pub(crate) mod directories;
pub(crate) mod disk_errors;
pub(crate) mod file_system_options;
pub(crate) mod file_systems;
pub(crate) mod formats;
pub(crate) mod full_disk;
pub(crate) mod hung_disk;
mod imitated_mark;
pub(crate) mod journal;
mod journal_folder;
mod journal_samples;
pub(crate) mod kafkas_directories;
pub(crate) mod log_dir_moves;
mod permissions;
pub(crate) mod procedures;
pub(crate) mod recycled;
pub(crate) mod retention;
pub(crate) mod write_path;
