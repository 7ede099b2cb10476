//! Binds a journal folder to its log directory. A copy of that directory has the same ID, and would
//! replay and remove the journals of its original.

use std::path::Path;

use ringlog_io::{Disk, Origin};

use super::home::JournalFolder;
use crate::log::LogError;

pub(super) const OWNER_FILE: &str = "owner";
const OWNER_SIZE_MAX: usize = 64 << 10;

/// What a directory keeps when it is renamed or mounted elsewhere, and a copy does not. An empty
/// field is unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Identity {
    path: String,
    created: String,
    disk: String,
    volume: String,
}

impl Identity {
    async fn of(disk: &Disk, path: &Path) -> Identity {
        let Origin {
            created,
            disk,
            volume,
            ..
        } = disk.origin(path).await;
        let field = |text: Option<String>| text.unwrap_or_default().replace(char::is_control, " ");
        Identity {
            path: field(Some(path.display().to_string())),
            created: field(created),
            disk: field(disk),
            volume: field(volume),
        }
    }

    fn encode(&self) -> String {
        let Identity {
            path,
            created,
            disk,
            volume,
        } = self;
        format!("{path}\t{created}\t{disk}\t{volume}\n")
    }

    fn decode(line: &str) -> Option<Identity> {
        let fields = Vec::from_iter(line.split('\t').map(str::to_owned));
        let [path, created, disk, volume] = fields.try_into().ok()?;
        Some(Identity {
            path,
            created,
            disk,
            volume,
        })
    }

    /// The path counts only on a file system without creation times.
    fn is_same(&self, other: &Identity) -> bool {
        let compare = |a: &str, b: &str| (!a.is_empty() && !b.is_empty()).then_some(a == b);
        compare(&self.created, &other.created).unwrap_or(self.path == other.path)
            && compare(&self.disk, &other.disk).unwrap_or(true)
            && compare(&self.volume, &other.volume).unwrap_or(true)
    }
}

/// Returns the directory that `text` names, if that is not `directory`. A folder that was itself
/// copied has no owner.
fn other_owner(text: &str, directory: &Identity, folder: &Identity) -> Option<Identity> {
    let mut lines = text.lines().map(Identity::decode);
    let (owner, owned) = (lines.next()??, lines.next()??);
    (owned.is_same(folder) && !owner.is_same(directory)).then_some(owner)
}

impl JournalFolder {
    /// Returns a folder's [`OWNER_FILE`], and the identities of this directory and of the folder.
    async fn read_owner(&self, folder: &Path) -> Result<(Vec<u8>, Identity, Identity), LogError> {
        let (disk, path) = (self.directory.disk(), folder.join(OWNER_FILE));
        let stored = match disk.read_file(&path, OWNER_SIZE_MAX).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| LogError::io(&path, error))?,
        };
        let directory = Identity::of(disk, self.directory.path()).await;
        Ok((stored, directory, Identity::of(disk, folder).await))
    }

    /// Returns whether a folder belongs to another log directory with the same ID.
    pub(super) async fn has_other_owner(&self, folder: &Path) -> Result<bool, LogError> {
        let (stored, directory, own) = self.read_owner(folder).await?;
        Ok(other_owner(&String::from_utf8_lossy(&stored), &directory, &own).is_some())
    }

    /// Records this directory as the owner of a locked folder, unless it has journals of another.
    pub(super) async fn own_folder(&self, folder: &Path, has_rings: bool) -> Result<(), LogError> {
        let (stored, directory, own) = self.read_owner(folder).await?;
        let path = folder.join(OWNER_FILE);
        let owner = other_owner(&String::from_utf8_lossy(&stored), &directory, &own);
        if let Some(owner) = owner.filter(|_| has_rings) {
            let text = format!(
                "{} is a copy, and these are the journals of its original, last seen at {}. Copy \
                 this folder to another shard.journal.dir, and set that key. If the original will \
                 never start again, delete {} instead",
                self.directory.path().display(),
                owner.path,
                path.display()
            );
            return Err(LogError::io(folder, std::io::Error::other(text)));
        }
        let contents = (directory.encode() + &own.encode()).into_bytes();
        if contents == stored {
            return Ok(());
        }
        let written = self.home().await?.disk.write_file(&path, contents);
        match written.await.map_err(|it| LogError::replacing(&path, it)) {
            Err(error) if error.is_no_space() => {
                logging::warn!(%error, "the journal folder is not protected against a copy of \
                     its log directory until the next startup");
                Ok(())
            }
            written => written,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_that_meets_the_original_folder_has_another_owner() {
        let (directory, folder) = ("/a\t1\td\tv", "/j\t2\te\t");
        for (name, directory_now, folder_now, is_rejected) in [
            ("unchanged", directory, folder, false),
            ("renamed", "/b\t1\td\tv", "/k\t2\te\t", false),
            ("an unknown disk", "/a\t1\t\t", folder, false),
            ("a moved folder", directory, "/k\t4\tf\t", false),
            ("both copied", "/b\t3\td\tv", "/k\t4\te\t", false),
            ("copied", "/b\t3\td\tv", folder, true),
            ("restored in its place", "/a\t3\td\tv", folder, true),
            ("a cloned disk", "/a\t1\tf\tv", folder, true),
            ("a snapshot", "/a\t1\td\tw", folder, true),
            ("no creation time", "/b\t\td\tv", folder, true),
        ] {
            let now = [directory_now, folder_now].map(|it| Identity::decode(it).unwrap());
            let owner = other_owner(&format!("{directory}\n{folder}\n"), &now[0], &now[1]);
            assert_eq!(owner.is_some(), is_rejected, "{name}");
        }
    }
}
