//! Compiles `.proto` text, and loads a cluster's `protobuf_paths`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, Result, anyhow, ensure};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::{DescriptorPool, FileDescriptor, Kind};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::options;
use super::relax::relax;
use crate::config;

const ROOT: &str = "(schema)";
const DIRECTORY_ENTRIES_MAX: usize = 100_000;
const FILE_SIZE_MAX: u64 = 16 << 20;

/// The files that Confluent's serializers import without registering them, by name.
static IMPLICIT: LazyLock<BTreeMap<String, String>> =
    LazyLock::new(|| toml::from_str(include_str!("implicit.toml")).expect("it is valid TOML"));

/// Finds imports. A schema from a registry has no directories, so it cannot read local files.
#[derive(Default)]
struct Imports {
    files: BTreeMap<String, File>,
    directories: Vec<PathBuf>,
    /// A registry ignores an import without a reference, which can serve only options.
    ignores_missing: bool,
}

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let known = GoogleFileResolver::new().open_file(name).ok();
        if let Some(file) = known.or_else(|| self.files.get(name).cloned()) {
            return Ok(file);
        }
        let mut paths = self.directories.iter().map(|it| it.join(name));
        if let Some(path) = paths.find(|it| it.is_file()) {
            return read_source(name, &path).map_err(protox::Error::new);
        }
        match (IMPLICIT.get(name), name.rsplit_once('/')) {
            (Some(body), Some((directory, _))) => {
                let package = directory.replace('/', ".");
                File::from_source(
                    name,
                    &format!("syntax = 'proto3'; package {package}; {body}"),
                )
            }
            _ if self.ignores_missing => File::from_source(name, ""),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}

/// Returns the file that message indexes refer to.
///
/// `imports` has the name and the text of each file that the schema uses.
pub(in crate::decode) fn compile(
    text: &str,
    imports: &[(String, String)],
) -> Result<FileDescriptor> {
    let mut resolver = Imports {
        ignores_missing: true,
        ..Imports::default()
    };
    for (name, text) in imports {
        resolver.files.insert(name.clone(), parse(name, text)?);
    }
    resolver.files.insert(ROOT.to_owned(), parse(ROOT, text)?);
    let file = link(resolver, vec![ROOT.to_owned()])?.get_file_by_name(ROOT);
    let file = file.context("the schema was not compiled")?;
    // A schema that consists of one public import stands for the imported file.
    let is_wrapper = file.messages().len() == 0 && file.dependencies().len() == 1;
    let imported = file.public_dependencies().next().filter(|_| is_wrapper);
    Ok(imported.unwrap_or(file))
}

/// Loads directories of `.proto` files, single `.proto` files and descriptor sets.
pub(in crate::decode) fn load(paths: &[PathBuf]) -> Result<DescriptorPool> {
    let mut imports = Imports::default();
    for path in paths {
        (imports.add(path)).with_context(|| format!("cannot read {}", path.display()))?;
    }
    let names = imports.files.keys().cloned().collect();
    link(imports, names)
}

impl Imports {
    fn add(&mut self, path: &Path) -> Result<()> {
        let (root, sources) = if path.is_dir() {
            (path, find_sources(path)?)
        } else if is_source(path) {
            (path.parent().unwrap_or(path), vec![path.to_owned()])
        } else {
            let set = FileDescriptorSet::decode(&read(path)?[..]).ok();
            let set = set.filter(|it| !it.file.is_empty());
            let set = set.context("it is neither a .proto file nor a descriptor set")?;
            return set
                .file
                .into_iter()
                .try_for_each(|it| self.insert(it.into()));
        };
        self.directories.push(root.to_owned());
        for source in sources {
            let name = source.strip_prefix(root)?.to_string_lossy();
            self.insert(read_source(&name, &source)?)?;
        }
        Ok(())
    }

    fn insert(&mut self, file: File) -> Result<()> {
        let name = file.name().to_owned();
        let other = self.files.get(&name).map(File::file_descriptor_proto);
        ensure!(
            other.is_none_or(|it| it == file.file_descriptor_proto()),
            "two different files are named {name}; use a directory that contains both"
        );
        self.files.insert(name, file);
        Ok(())
    }
}

fn is_source(path: &Path) -> bool {
    (path.extension()).is_some_and(|it| it.eq_ignore_ascii_case("proto"))
}

/// Skips hidden entries, such as `.git` and the copies in a Kubernetes volume.
fn find_sources(root: &Path) -> Result<Vec<PathBuf>> {
    let (mut pending, mut sources, mut count) = (vec![root.to_owned()], Vec::new(), 0);
    while let Some(directory) = pending.pop() {
        for entry in directory.read_dir()? {
            let entry = entry?;
            count += 1;
            ensure!(
                count <= DIRECTORY_ENTRIES_MAX,
                "it has more than {DIRECTORY_ENTRIES_MAX} entries"
            );
            match entry.path() {
                _ if entry.file_name().to_string_lossy().starts_with('.') => {}
                path if path.is_dir() => pending.push(path),
                path if is_source(&path) => sources.push(path),
                _ => {}
            }
        }
    }
    ensure!(!sources.is_empty(), "it has no .proto files");
    Ok(sources)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let metadata = path.metadata()?;
    ensure!(
        metadata.is_file() && metadata.len() <= FILE_SIZE_MAX,
        "it must be a file of at most 16 MiB"
    );
    Ok(std::fs::read(path)?)
}

fn read_source(name: &str, path: &Path) -> Result<File> {
    let bytes = read(path).with_context(|| name.to_owned())?;
    // Like protoc, accept comments in a legacy encoding.
    let text = config::decode(bytes.clone());
    let text = text.unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    parse(name, &text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn parse(name: &str, text: &str) -> Result<File> {
    let text = options::strip(text.trim_start_matches('\u{feff}'));
    let file = File::from_source(name, &text.with_context(|| name.to_owned())?);
    Ok(relax(file.map_err(located)?.into()).into())
}

fn link(imports: Imports, names: Vec<String>) -> Result<DescriptorPool> {
    let mut compiler = Compiler::with_file_resolver(imports);
    let pool = compiler
        .open_files(names)
        .map_err(located)?
        .descriptor_pool();
    // The decoder panics on a malformed entry type, which a schema can declare explicitly.
    for entry in pool.all_messages().filter(|it| it.is_map_entry()) {
        let single = |number| {
            entry
                .get_field(number)
                .filter(|it| !it.is_list() && !it.is_map())
        };
        let has_key = single(1).is_some_and(|it| {
            !matches!(
                it.kind(),
                Kind::Float | Kind::Double | Kind::Bytes | Kind::Enum(_) | Kind::Message(_)
            )
        });
        ensure!(
            has_key && single(2).is_some(),
            "{} is not a valid map entry",
            entry.full_name()
        );
    }
    Ok(pool)
}

/// Uses the error's `Debug` form, which has the file and the line.
fn located(error: protox::Error) -> anyhow::Error {
    anyhow!("{error:?}")
}
