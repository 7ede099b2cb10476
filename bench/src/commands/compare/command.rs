//! `bench compare`: from the arguments to the outputs.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tempfile::NamedTempFile;

use super::client::{Client, Library, find_kcat};
use super::kafka::Kafka;
use super::options::CompareArgs;
use super::results::{Comparison, check_names};
use super::setup::Setup;
use super::validity::RUN_SECONDS_MIN;
use super::workloads::{BASIC_WORKLOADS, Load, Workload};
use super::{brokers, markdown, page, rounds, tables, workloads};
use crate::base::console::print;
use crate::base::input_file;
use crate::base::interrupt::Interrupt;
use crate::output::output_file::OutputFile;

/// The size limit of the files of `--from` and `--update`.
const INPUT_SIZE_MAX: u64 = 256 << 20;
const NO_RATIOS: &str = "--svg draws ratios, which need a figure of two brokers";

pub(crate) fn run(args: &CompareArgs) -> Result<()> {
    if args.list {
        return print(&list(args)?);
    }
    let outputs = Outputs::open(args)?;
    let comparison = match &args.from {
        Some(path) => load(path, args.baseline.as_deref())?,
        None => measure(args)?,
    };
    // The files are written even if printing fails.
    let printed = if args.json {
        print(&comparison.to_json()?)
    } else {
        print(&tables::text(&comparison))
    };
    outputs.write(&comparison, args).and(printed)
}

fn list(args: &CompareArgs) -> Result<String> {
    let table = |workloads: &[Workload]| tables::list(workloads, args.seconds);
    if !args.variants.is_empty() {
        let mut skips = Vec::new();
        let text = table(&plan(args, &mut skips)?);
        return Ok(skips.iter().fold(text, |text, skip| text + skip + "\n"));
    }
    let mut named = workloads::available(args);
    let mut text = String::new();
    if args.shape.is_none() {
        named.retain(|it| BASIC_WORKLOADS.iter().all(|basic| basic.name != it.name));
        text = format!(
            "Workloads for --class, --replicas and --client\n{}\nCombinations and special loads\n",
            table(BASIC_WORKLOADS)
        );
    }
    Ok(text + &table(&named) + "\nThose with * run by default.\n")
}

/// Returns whether `--workloads` names a workload, or the one that it was derived from.
fn is_named(args: &CompareArgs, name: &str) -> bool {
    let original = name.split(['/', '#']).next();
    args.workloads.iter().any(|it| Some(it.trim()) == original)
}

/// Returns the selected workloads in each variant. Adds to `skips` those that lack a variant.
pub(super) fn plan(args: &CompareArgs, skips: &mut Vec<String>) -> Result<Vec<Workload>> {
    let mut planned = Vec::new();
    for workload in workloads::with_options(&workloads::select(args)?, &args.options)? {
        for variant in args.variants.all() {
            let name = variant.name(workload.name);
            match variant.apply(workload) {
                Ok(varied) => planned.push(varied),
                Err(error) if is_named(args, &name) => {
                    return Err(error.context(format!("cannot run {name}")));
                }
                Err(error) => skips.push(format!("{name} is skipped: {error:#}")),
            }
        }
    }
    workloads::set_conditions(&mut planned, args)?;
    Ok(planned)
}

fn measure(args: &CompareArgs) -> Result<Comparison> {
    let mut skips = Vec::new();
    let selected = plan(args, &mut skips)?;
    ensure!(
        args.strict.is_none() || args.seconds >= RUN_SECONDS_MIN,
        "--strict needs --seconds {RUN_SECONDS_MIN} or more"
    );
    let (names, _) = brokers::names(args)?;
    ensure!(args.svg.is_none() || names.len() > 1, "{NO_RATIOS}");
    let interrupt = Interrupt::install()?;
    let mut workloads = Vec::new();
    if args.options.iter().any(|it| it.starts_with("idle=")) {
        skips.push("--options has no effect on idle, which has no clients".to_owned());
    }
    for workload in selected {
        let name = workload.name;
        let is_named = is_named(args, name);
        if workload.setup == Setup::Retention && args.max_bytes.is_some() && !is_named {
            skips.push(format!(
                "{name} is skipped: --max-bytes may end it before its steady state"
            ));
            continue;
        }
        match check_client(args, &workload, &interrupt) {
            Ok(()) => workloads.push(workload),
            Err(error) if is_named => {
                return Err(error.context(format!("cannot run {name}")));
            }
            Err(error) => skips.push(format!("{name} is skipped: {error:#}")),
        }
    }
    ensure!(!workloads.is_empty(), "{}", skips.join("; "));
    let comparison = rounds::measure(args, &workloads, &interrupt);
    ensure!(!interrupt.is_set(), "interrupted; no file was written");
    let mut comparison = comparison?;
    comparison.warnings.extend(skips);
    Ok(comparison)
}

/// Fails if the workload's client cannot run. This may download the Java client.
fn check_client(args: &CompareArgs, workload: &Workload, interrupt: &Interrupt) -> Result<()> {
    ensure!(
        args.agents.is_empty() || workload.runs_on_agents() || workload.load == Load::Idle,
        "its clients cannot run on --agents"
    );
    ensure!(
        workload.load != Load::Replay
            || (args.properties.is_empty() && args.broker_config.is_empty()),
        "-X and --broker-config do not apply to prepared requests; omit them"
    );
    if !workload.has_foreign_client() {
        return Ok(());
    }
    ensure!(
        args.properties.is_empty() && args.broker_config.is_empty(),
        "-X and --broker-config apply only to the client in bench; omit them"
    );
    match workload.load {
        Load::Client(Client::Java) => Kafka::tools(args.kafka_jars.as_deref(), interrupt).map(drop),
        Load::Client(_) if workload.options.contains("--tail") => {
            find_kcat().and(Library::load()).map(drop)
        }
        Load::Backlog => find_kcat().and(Library::load()).map(drop),
        Load::Scenario(_) => find_kcat().map(drop),
        _ => Library::load().map(drop),
    }
}

fn load(path: &Path, baseline: Option<&str>) -> Result<Comparison> {
    let mut comparison = Comparison::parse(&read(path)?).with_context(|| {
        let path = path.display();
        format!("{path} is not a result of `bench compare --save`")
    })?;
    if let Some(baseline) = baseline {
        baseline.clone_into(&mut comparison.baseline);
    }
    check_names(&Vec::from_iter(comparison.names()), &comparison.baseline)?;
    Ok(comparison)
}

fn read(path: &Path) -> Result<String> {
    input_file::read_text(path, INPUT_SIZE_MAX)
}

/// The files that the options name. They are opened and checked before the measurement.
struct Outputs {
    save: Option<OutputFile>,
    html: Option<OutputFile>,
    svg: Option<OutputFile>,
    update: Option<PathBuf>,
}

impl Outputs {
    fn open(args: &CompareArgs) -> Result<Outputs> {
        let outputs = Outputs {
            save: OutputFile::open("--save", args.save.as_deref())?,
            html: OutputFile::open("--html", args.html.as_deref())?,
            svg: OutputFile::open("--svg", args.svg.as_deref())?,
            update: args.update.clone(),
        };
        let shape = args.shape.as_ref().map(|it| it.path.clone());
        let paths = [
            &args.from,
            &shape,
            &args.save,
            &args.html,
            &args.svg,
            &args.update,
        ];
        let mut seen = Vec::new();
        for path in paths.into_iter().flatten().flat_map(fs::canonicalize) {
            ensure!(!seen.contains(&path), "two options name {}", path.display());
            seen.push(path);
        }
        if let Some(path) = &outputs.update {
            Update::prepare(path, "")?;
        }
        Ok(outputs)
    }

    /// Saves the result first, so that it can be rendered again. The other files change only after
    /// all of them have been rendered.
    fn write(self, comparison: &Comparison, args: &CompareArgs) -> Result<()> {
        if let Some(file) = self.save {
            file.write(comparison.to_json()?)?;
        }
        let mut files = Vec::new();
        if let Some(file) = self.html {
            files.push((file, page::html(comparison)?));
        }
        if let Some(file) = self.svg {
            let chart = page::svg(comparison, &args.svg_rows)?;
            files.push((file, chart.context(NO_RATIOS)?));
        }
        let prepare = |path: PathBuf| Update::prepare(&path, &markdown::render(comparison));
        let update = self.update.map(prepare).transpose()?;
        for (file, contents) in files {
            file.write(contents)?;
        }
        update.map_or(Ok(()), Update::commit)
    }
}

/// The new version of a Markdown file, in a temporary file beside it. The file holds prose that
/// cannot be generated again, so it is replaced by a rename.
struct Update {
    file: NamedTempFile,
    target: PathBuf,
}

impl Update {
    fn prepare(path: &Path, generated: &str) -> Result<Update> {
        let prepare = || -> Result<Update> {
            let document = markdown::replace(&read(path)?, generated)?;
            let target = fs::canonicalize(path)?;
            let mut file = NamedTempFile::new_in(target.parent().unwrap_or(&target))?;
            file.write_all(document.as_bytes())?;
            let permissions = fs::metadata(&target)?.permissions();
            file.as_file().set_permissions(permissions)?;
            file.as_file().sync_all()?;
            Ok(Update { file, target })
        };
        prepare().with_context(|| format!("cannot update {}", path.display()))
    }

    fn commit(self) -> Result<()> {
        let persisted = self.file.persist(&self.target).map(drop);
        persisted.with_context(|| format!("cannot replace {}", self.target.display()))
    }
}
