//! The command line. Its words also travel to the host, which may run another release.

use std::ffi::OsString;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{
    Arg, ArgAction, ArgGroup, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand,
    ValueEnum,
};
use quorate::Policy;
use quorate::archive::Moment;

use crate::failure::{Failure, SETTINGS};
use crate::settings::{self, Settings};
use crate::{Result, moments, output};

const EXIT_CODES: &str = "Exit codes: 0 done or well, 1 refused or not well, 65 damaged data, \
    69 no host answers, 74 a file or the store has failed, 75 the outcome is unknown or a wait has \
    timed out, 76 the host runs another release, 77 the host was removed, 78 invalid arguments or \
    settings.";
const RUN: &str = "Runs a host until it is stopped. Each setting can also be a variable, or a key \
    in the file that --config names";

/// Runs a host of this service, and looks after its cluster.
///
/// All commands but `run`, `secret`, `rescue` and `verify` need a host that runs on this machine. Any host
/// will do. In place of a log, most take an object as COLLECTION/KEY, or a whole collection.
#[derive(Debug, Parser)]
#[command(after_help = EXIT_CODES, arg_required_else_help = true)]
pub(crate) struct Line {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Options of all commands")]
#[group(skip)]
pub(crate) struct Global {
    /// Directory of the host on this machine [default: /var/lib/PROGRAM]
    #[arg(long, global = true, env = "QUORATE_DIR")]
    dir: Option<PathBuf>,
    /// TOML file with settings, such as `id = 1`. Flags and variables override it
    #[arg(long, global = true, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Directory for the host's socket, if its own directory can hold none
    #[arg(long, global = true, env = "QUORATE_SOCKET_DIR", value_name = "DIR")]
    pub(crate) socket_dir: Option<PathBuf>,
    /// Prints JSON, for scripts
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Asks for no confirmation
    #[arg(long, short, global = true)]
    pub(crate) yes: bool,
}

impl Global {
    pub(crate) fn dir(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(default_dir)
    }

    /// Returns the directory for `run`. The default follows the name of the program's file, so it has
    /// to exist: a file with another name must not begin an empty host.
    pub(crate) fn dir_of_host(&self) -> Result<PathBuf> {
        let dir = self.dir();
        if self.dir.is_none() && !dir.is_dir() {
            let why = format!(
                "there is no directory {}: name that of this host with --dir, or create it for a \
                 new host",
                dir.display()
            );
            return Err(Failure::new(SETTINGS, why));
        }
        Ok(dir)
    }

    pub(crate) fn socket_dir(&self) -> PathBuf {
        self.socket_dir.clone().unwrap_or_else(|| self.dir())
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Run(Box<Settings>),
    /// Says what is wrong, and what to do. It needs no quorum
    Status {
        /// Shows all findings on this log, and no others
        log: Option<String>,
    },
    /// Lists the logs
    Logs(Logs),
    /// Lists the hosts
    Hosts,
    /// Says whether this host can stop without stopping a log
    OkToStop,
    /// Waits until all logs serve, and have their copies
    Wait {
        /// Gives up after this time, such as 5m
        #[arg(long, value_parser = crate::durations::parse, value_name = "TIME")]
        timeout: Option<Duration>,
    },
    #[command(flatten)]
    Order(Order),
    /// Prints the state of a log or an object, the schema of a database, or the counts of a collection
    Show {
        log: String,
        #[command(flatten)]
        view: View,
    },
    /// Asks a log or an object a query
    Query {
        log: String,
        /// The query as JSON. A single word needs no quotes
        #[arg(
            default_value = "",
            hide_default_value = true,
            allow_negative_numbers = true
        )]
        query: String,
        #[command(flatten)]
        view: View,
    },
    /// Writes a command to a log or an object, as a client would
    Execute {
        log: String,
        /// The command as JSON. A single word needs no quotes, and `-` reads standard input
        #[arg(allow_negative_numbers = true)]
        command: String,
    },
    /// Runs SQL on a database, and prints its rows
    Sql {
        log: String,
        /// A statement, or with --write a script or a dump. `-` reads it from standard input
        #[arg(allow_hyphen_values = true)]
        statement: String,
        /// Lets the statement change the database
        #[arg(long, conflicts_with_all = ["at", "before", "from", "cluster", "local"])]
        write: bool,
        #[command(flatten)]
        view: View,
    },
    /// Lists the commands that a log or an object has got, from the archive
    Commands(Commands),
    #[command(flatten)]
    Objects(crate::objects::arguments::ObjectCommand),
    /// Lists the moments to which a log can be restored, or all logs in the archive
    Spans {
        log: Option<String>,
        #[command(flatten)]
        source: Source,
    },
    /// Saves the present state of a log to a file, or that of all logs to an archive
    Backup(Backup),
    /// Sets a log, an object or all collections back to a moment, a log to a backup, or restores all logs into a new cluster
    Restore(Restore),
    /// Saves the logs from the directories of stopped hosts, for `restore --from`
    Rescue(Rescue),
    /// Restores each log in the archive for a trial, and keeps nothing
    Verify(Source),
    /// Prints a new secret for `run --secret`. A file that takes the output becomes private
    Secret {
        /// Prints the key for the clients of the secret in this file. Nobody can join with that key
        #[arg(long, value_name = "FILE")]
        clients: Option<PathBuf>,
        /// Prints the token for `run --api` of the secret in this file
        #[arg(long, value_name = "FILE", conflicts_with = "clients")]
        token: Option<PathBuf>,
    },
    /// Prints the script with which a shell completes these commands
    Completions {
        shell: clap_complete::Shell,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Order {
    /// Founds a new cluster, once all seeds run on empty directories. Run it once, on one of them
    Init {
        /// Begins without any logs, although the archive has those of a cluster
        #[arg(long)]
        new: bool,
    },
    /// Moves all copies off a host, which stays in the cluster
    Drain {
        host: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Lets a drained host have copies again
    Undrain {
        host: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Adds a host that waits for that, or was removed
    Add {
        host: u64,
        /// Its address for other hosts, as HOST:PORT
        address: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Drains a host, and then removes it from the cluster
    Remove {
        host: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Creates an empty log
    Create {
        log: String,
        /// Kind of its state machine, if the program has several
        #[arg(long)]
        kind: Option<String>,
        #[command(flatten)]
        goals: Goals,
    },
    /// Deletes a log with all its data, or an object
    Drop {
        log: String,
        /// Refuses unless the name means the log with this id, as `logs --json` shows it
        #[arg(long, value_name = "ID")]
        log_id: Option<u32>,
        /// Goes on although the archive lacks the last writes, which are then lost for good
        #[arg(long)]
        unarchived: bool,
    },
    /// Erases what a log or a collection has deleted from the disks of its hosts, and lets it expire in the archive
    Erase { log: String },
    /// Changes the protocol, the replication mode or the guarantees of a running log
    Policy {
        log: String,
        /// Such as raft, paxos/pull, primary-backup, or primary-backup/push/one/local
        policy: Policy,
        #[command(flatten)]
        wait: Wait,
    },
    /// Sets the number of copies of a log
    Copies {
        log: String,
        copies: usize,
        #[command(flatten)]
        wait: Wait,
    },
    /// Moves a log to these hosts, of which the first is to lead
    Move {
        log: String,
        /// Such as 4,2,3
        #[arg(required = true, value_delimiter = ',')]
        hosts: Vec<u64>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Makes the copy on this host the primary of a primary-backup log
    Promote {
        log: String,
        /// Refuses unless the host on this machine has this id
        #[arg(long)]
        host: Option<u64>,
        /// Goes on without the copies that the policy asks for, so that acknowledged writes may get lost
        #[arg(long)]
        force: bool,
    },
    /// Switches all logs of a kind to the version that this host has. That is final
    Switch {
        /// Kind of state machine, if the program has several
        kind: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Shows the command that has stopped a log, and lets the log go on without it
    Skip {
        log: String,
        /// Applies the command at this index after all
        #[arg(long, value_name = "INDEX")]
        keep: Vec<u64>,
    },
    /// Lets a log whose copies differ without a majority go on with the state of one copy
    KeepCopy {
        log: String,
        /// Host of that copy
        #[arg(long)]
        host: u64,
    },
    /// Opens the copies of a log that were blamed for the end of a process that was only killed
    Retry { log: String },
    /// Uploads the whole state of a log to the archive again, after `verify` has found damage
    Renew { log: String },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Wait {
    /// Waits until the cluster has carried the order out
    #[arg(long)]
    pub(crate) wait: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Goals {
    /// Policy of the new log, such as raft, or paxos/pull
    #[arg(long)]
    pub(crate) policy: Option<Policy>,
    /// Number of its copies
    #[arg(long)]
    pub(crate) copies: Option<usize>,
}

#[derive(Debug, Args)]
pub(crate) struct Logs {
    /// Lists only the logs whose name has this text
    pub(crate) name: Option<String>,
    /// Lists only the logs of this kind
    #[arg(long)]
    pub(crate) kind: Option<String>,
    /// Lists only the logs with a copy on this host
    #[arg(long)]
    pub(crate) host: Option<u64>,
    /// Lists only the logs that are not well
    #[arg(long)]
    pub(crate) problems: bool,
    /// Order of the list. Numbers fall
    #[arg(long, default_value = "name")]
    pub(crate) sort: Sort,
    /// Lists only the first N
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Sort {
    Name,
    Size,
    /// Commands a second
    Rate,
    /// Time by which the archive is behind
    Behind,
}

/// The archive that a command reads.
#[derive(Clone, Debug, Args)]
pub(crate) struct Source {
    /// Reads this directory or URL, in place of the host's archive
    #[arg(long, value_name = "ARCHIVE")]
    pub(crate) from: Option<String>,
    /// Reads the logs of this cluster, if the archive has several
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<u64>,
    /// Goes on although this program gives old commands other results than they had
    #[arg(long)]
    pub(crate) accept_other_results: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct When {
    /// A log index, `latest`, `10m ago`, 14:03 in UTC, or 2027-01-02T15:03+01:00
    #[arg(long, value_parser = moments::parse, value_name = "MOMENT", allow_hyphen_values = true)]
    at: Option<Moment>,
    /// The moment just before the command with this index or time
    #[arg(long, value_parser = moments::parse_before, value_name = "MOMENT", allow_hyphen_values = true, conflicts_with = "at")]
    before: Option<Moment>,
    #[command(flatten)]
    pub(crate) source: Source,
}

impl When {
    pub(crate) fn moment(&self) -> Moment {
        self.at.or(self.before).unwrap_or_default()
    }

    pub(crate) fn is_past(&self) -> bool {
        let Source { from, cluster, .. } = &self.source;
        self.at.or(self.before).is_some() || from.is_some() || cluster.is_some()
    }
}

#[derive(Debug, Args)]
pub(crate) struct View {
    #[command(flatten)]
    pub(crate) when: When,
    /// Reads the nearest copy. That needs no quorum, and may miss the latest writes
    #[arg(long, conflicts_with_all = ["at", "before", "from", "cluster"])]
    pub(crate) local: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Commands {
    pub(crate) log: String,
    /// Lists all from this moment on, such as `10m ago`, 14:03 in UTC, or a log index
    #[arg(long, value_parser = moments::parse, value_name = "MOMENT", allow_hyphen_values = true)]
    pub(crate) since: Option<Moment>,
    /// Lists none behind this moment
    #[arg(long, value_parser = moments::parse, value_name = "MOMENT", allow_hyphen_values = true)]
    pub(crate) until: Option<Moment>,
    /// Lists only the last N [default: 20, or all with --since]
    #[arg(long, value_name = "N")]
    pub(crate) last: Option<usize>,
    #[command(flatten)]
    pub(crate) source: Source,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("logs").required(true))]
pub(crate) struct Backup {
    #[arg(group = "logs")]
    pub(crate) log: Option<String>,
    /// Saves all logs
    #[arg(long, group = "logs")]
    all: bool,
    /// A file, a pipe, or `-` for standard output. With --all, a directory or URL
    #[arg(long, value_name = "PLACE")]
    pub(crate) to: String,
    /// Reads the nearest copy. That needs no quorum, and may miss the latest writes
    #[arg(long)]
    pub(crate) local: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("logs").required(true))]
pub(crate) struct Restore {
    #[arg(group = "logs")]
    pub(crate) log: Option<String>,
    /// Restores the latest state of all logs. It leaves those alone that have taken a write
    #[arg(long, group = "logs", conflicts_with_all = ["at", "before", "file", "new_name", "policy", "copies"])]
    all: bool,
    /// Sets all objects of all collections back to one time, together with their messages
    #[arg(long, group = "logs", conflicts_with_all = ["file", "new_name", "log_id", "policy", "copies"])]
    pub(crate) objects: bool,
    #[command(flatten)]
    pub(crate) when: When,
    /// Reads this backup or SQLite file, in place of an archive. `-` is standard input
    #[arg(long, conflicts_with_all = ["at", "before", "from", "cluster", "new_name"])]
    pub(crate) file: Option<PathBuf>,
    /// Takes an SQLite file although its times have a `T`, for a program that binds such texts
    #[arg(long, requires = "file")]
    pub(crate) keep_times: bool,
    /// Makes a new log with this name, on which the service acts as on any other. To only look at a
    /// moment, use `show --at`
    #[arg(long = "as", value_name = "NAME")]
    pub(crate) new_name: Option<String>,
    /// Refuses unless the name means the log with this id, as `logs --json` shows it
    #[arg(long, value_name = "ID", conflicts_with_all = ["all", "new_name"])]
    pub(crate) log_id: Option<u32>,
    #[command(flatten)]
    pub(crate) goals: Goals,
}

#[derive(Debug, Args)]
pub(crate) struct Rescue {
    /// Directories of the hosts that are left [default: that of --dir]
    pub(crate) dirs: Vec<PathBuf>,
    /// Directory or URL to save to
    #[arg(long, value_name = "ARCHIVE")]
    pub(crate) to: String,
    /// Leaves out a command that stops its log
    #[arg(long, value_name = "LOG:INDEX", value_parser = parse_skipped)]
    pub(crate) skip: Vec<(String, u64)>,
    /// Saves a log whose best copy is damaged behind this index, and gives the later writes up
    #[arg(long, value_name = "LOG:INDEX", value_parser = parse_skipped)]
    pub(crate) accept_damage: Vec<(String, u64)>,
}

fn parse_skipped(text: &str) -> Result<(String, u64), &'static str> {
    let parts = text.rsplit_once(':');
    let parsed = parts.and_then(|(log, index)| Some((log.to_owned(), index.parse().ok()?)));
    parsed.ok_or("write the name of a log, a colon and a log index")
}

/// Returns the name of this program's file.
pub(crate) fn program() -> String {
    let path = std::env::args_os().next().map(PathBuf::from);
    let name = path.as_deref().and_then(Path::file_name);
    name.map_or("console".into(), |name| name.to_string_lossy().into_owned())
}

pub(crate) fn default_dir() -> PathBuf {
    Path::new("/var/lib").join(program())
}

/// Returns the word that starts this program in a shell: its name if that is enough.
pub(crate) fn invocation() -> String {
    let name = PathBuf::from(program());
    let Ok(own) = std::env::current_exe() else {
        return output::quoted(&name);
    };
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let mut found =
        std::env::split_paths(&folders).filter_map(|folder| folder.join(&name).canonicalize().ok());
    output::quoted(if found.next().as_ref() == Some(&own) {
        &name
    } else {
        &own
    })
}

/// Returns all commands, with the program's own settings `A` for `run`.
pub(crate) fn definition<A: Args>() -> clap::Command {
    with_settings::<A>(Line::command().name("console"))
}

fn with_settings<A: Args>(command: clap::Command) -> clap::Command {
    command.mut_subcommand("run", |run| {
        A::augment_args(run).about(RUN).long_about(None)
    })
}

/// The console's part of a command line, as a subcommand of a program's own.
///
/// `A` has further settings for `run`.
///
/// ```no_run
/// use quorate_console::clap::{self, Parser};
/// use quorate_console::{Arguments, Console};
///
/// #[derive(Parser)]
/// enum Shop {
///     Import { file: String },
///     Admin(Arguments),
/// }
///
/// # async fn run(console: Console) -> std::process::ExitCode {
/// match Shop::parse() {
///     Shop::Admin(arguments) => {
///         let console = console.command("shop admin");
///         console.carry_out(arguments, async |_cluster, ()| Ok(())).await
///     }
///     Shop::Import { .. } => std::process::ExitCode::SUCCESS,
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Arguments<A = ()> {
    matches: ArgMatches,
    settings: PhantomData<fn() -> A>,
}

impl<A> FromArgMatches for Arguments<A> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            matches: matches.clone(),
            settings: PhantomData,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.matches.clone_from(matches);
        Ok(())
    }
}

impl<A: Args> Args for Arguments<A> {
    fn augment_args(command: clap::Command) -> clap::Command {
        // The file of settings may have the required ones, and is read later.
        let optional = |run: clap::Command| run.mut_args(|setting| setting.required(false));
        with_settings::<A>(Line::augment_args(command)).mut_subcommand("run", optional)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

/// A command line together with the file of settings.
pub(crate) struct Call<A> {
    pub(crate) line: Line,
    /// The program's own settings, for `run`.
    pub(crate) settings: Option<A>,
    /// The archive that the settings name, for a command that finds no host.
    pub(crate) archive: Option<String>,
    /// The words for the host.
    pub(crate) words: Words,
}

impl<A: Args> Arguments<A> {
    pub(crate) fn parse(release: &str) -> Result<Self, clap::Error> {
        Self::parse_from(release, std::env::args_os())
    }

    pub(crate) fn parse_from(
        release: &str,
        words: impl IntoIterator<Item = OsString>,
    ) -> Result<Self, clap::Error> {
        let command = clap::Command::new(program()).version(release.to_owned());
        Self::from_arg_matches(&Self::augment_args(command).try_get_matches_from(words)?)
    }

    /// Adds the settings from the file, and parses all again.
    pub(crate) fn resolve(&self) -> Result<Call<A>> {
        let mut definition = definition::<A>().name(program()).no_binary_name(true);
        definition.build();
        let (name, matches) = self.matches.subcommand().expect("a command is required");
        let command = definition
            .find_subcommand(name)
            .expect("it has parsed the line");
        let mut words = Words::of(command, matches);
        let archive = settings::complete(&mut words, command, matches)?;
        let matches = definition
            .try_get_matches_from(words.all())
            .map_err(invalid)?;
        let settings = matches.subcommand_matches("run").map(A::from_arg_matches);
        for local in ["dir", "config", "socket-dir"] {
            words.remove(local);
        }
        Ok(Call {
            line: Line::from_arg_matches(&matches).map_err(invalid)?,
            settings: settings.transpose().map_err(invalid)?,
            archive,
            words,
        })
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn invalid(error: clap::Error) -> Failure {
    let text = error.to_string();
    Failure::new(SETTINGS, text.trim_start_matches("error: ").trim_end())
}

/// Reads the words that a console has sent.
pub(crate) fn parse_words(words: &[String]) -> Result<Line, clap::Error> {
    let command = Line::command().no_binary_name(true);
    Line::from_arg_matches(&command.try_get_matches_from(words)?)
}

/// One command with what the operator has given it.
pub(crate) struct Words {
    command: String,
    flags: Vec<(String, Vec<OsString>)>,
    positional: Vec<OsString>,
}

impl Words {
    fn of(command: &clap::Command, matches: &ArgMatches) -> Self {
        let mut this = Self {
            command: command.get_name().to_owned(),
            flags: Vec::new(),
            positional: Vec::new(),
        };
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            let is_given = matches.try_contains_id(id).unwrap_or(false)
                && matches.value_source(id) == Some(ValueSource::CommandLine);
            if !is_given {
                continue;
            }
            let values = matches
                .get_raw(id)
                .into_iter()
                .flatten()
                .map(OsString::from);
            let short = argument.get_short().map(String::from);
            match argument.get_long().map(String::from).or(short) {
                None => this.positional.extend(values),
                Some(name) => this.add_as_given(&name, argument, matches),
            }
        }
        this
    }

    /// Adds a flag as often as it was given, each time with the same values.
    fn add_as_given(&mut self, flag: &str, argument: &Arg, matches: &ArgMatches) {
        let id = argument.get_id().as_str();
        match argument.get_action() {
            ArgAction::Count => (0..matches.get_count(id)).for_each(|_| self.add(flag, None)),
            action if !action.takes_values() => self.add(flag, None),
            _ => {
                for values in matches.get_raw_occurrences(id).into_iter().flatten() {
                    self.add_values(flag, argument, values.map(OsString::from).collect());
                }
            }
        }
    }

    /// Adds a flag once, with all these values.
    pub(crate) fn add_values(&mut self, flag: &str, argument: &Arg, mut values: Vec<OsString>) {
        let takes_one = argument
            .get_num_args()
            .is_none_or(|range| range.max_values() == 1);
        if let Some(delimiter) = argument.get_value_delimiter().filter(|_| takes_one)
            && values.len() > 1
        {
            values = vec![values.join(&OsString::from(delimiter.to_string()))];
        }
        self.flags.push((flag.to_owned(), values));
    }

    pub(crate) fn add(&mut self, flag: &str, value: Option<OsString>) {
        self.flags
            .push((flag.to_owned(), value.into_iter().collect()));
    }

    /// Replaces the last word that is no flag.
    pub(crate) fn replace_last(&mut self, word: &str) {
        self.positional.pop();
        self.positional.push(word.into());
    }

    pub(crate) fn remove(&mut self, flag: &str) {
        self.flags.retain(|(name, _)| name != flag);
    }

    fn all(&self) -> Vec<OsString> {
        let flags = self.flags.iter().flat_map(|(name, values)| {
            let dashes = if name.chars().count() == 1 { "-" } else { "--" };
            let mut word = OsString::from(format!("{dashes}{name}"));
            if let [value] = &values[..] {
                word.push("=");
                word.push(value);
                return vec![word];
            }
            [&[word], &values[..]].concat()
        });
        let mut all = vec![self.command.clone().into()];
        all.extend(flags);
        all.push("--".into());
        all.extend(self.positional.iter().cloned());
        all
    }

    /// Returns them as texts. Only paths can be none, and the host opens no path.
    pub(crate) fn texts(&self) -> Vec<String> {
        let all = self.all().into_iter();
        all.map(|word| word.to_string_lossy().into_owned())
            .collect()
    }
}
