//! The settings of a host: flags, variables and a file, in this order of precedence.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args};
use quorate::archive::Archive;
use quorate::{ClusterConfig, NodeId, TlsFiles};
use toml::{Table, Value};

use crate::arguments::Words;
use crate::failure::{Failure, SETTINGS};
use crate::{Console, Result, paths, store};

const PREFIX: &str = "QUORATE_";
/// The keys of the file that other commands than `run` use.
const SHARED: [&str; 2] = ["dir", "socket-dir"];
/// Flags of `run` that are no settings.
const NO_SETTINGS: [&str; 4] = ["config", "help", "json", "yes"];

// A group would have the name of the type, which may also be that of the program's own settings.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Settings {
    /// Number of this host, from 1. Required
    #[arg(long, env = "QUORATE_ID")]
    pub(crate) id: u64,
    /// Hosts that found the cluster, or any present ones, such as 1=a:7000,2=b:7000,3=c:7000. Required
    #[arg(long, env = "QUORATE_SEEDS", required = true, value_delimiter = ',', value_parser = parse_seed, value_name = "ID=HOST:PORT")]
    seeds: Vec<(u64, String)>,
    /// Address at which other hosts reach this one [default: its address among the seeds]
    #[arg(long, env = "QUORATE_ADDRESS", value_name = "HOST:PORT")]
    address: Option<String>,
    /// Address for programs with a `ClusterClient` [default: a free port]
    #[arg(long, env = "QUORATE_CLIENT_ADDRESS", value_name = "HOST:PORT")]
    client_address: Option<String>,
    /// Listens on this IP address, such as 0.0.0.0, with the ports of both addresses
    #[arg(long, env = "QUORATE_LISTEN_ON", value_name = "IP")]
    listen_on: Option<IpAddr>,
    /// Group of hosts that can fail together. Copies go to as many zones as possible
    #[arg(long, env = "QUORATE_ZONE")]
    zone: Option<String>,
    /// Lets empty hosts with the same name join. It is no secret
    #[arg(long, env = "QUORATE_CLUSTER_NAME", value_name = "NAME")]
    cluster_name: Option<String>,
    /// Founds a cluster only at the command `init`, also on loopback without a secret
    #[arg(long, env = "QUORATE_JOIN_ONLY")]
    join_only: bool,
    /// Joins on an empty directory although this id was removed
    #[arg(long, env = "QUORATE_REUSE_ID")]
    reuse_id: bool,
    /// File with the secret of all hosts, from the command `secret`. It encrypts and guards the ports for hosts and clients. Needed off loopback
    #[arg(long, env = "QUORATE_SECRET", value_name = "FILE")]
    pub(crate) secret: Option<PathBuf>,
    /// Admits hosts and clients without a secret: whoever reaches a port can read and change all data. With --secret, it lets a running cluster get one
    #[arg(long, env = "QUORATE_INSECURE")]
    pub(crate) insecure: bool,
    /// This host's certificate, in place of --secret, which then only guards --api
    #[arg(long, env = "QUORATE_TLS_CERT", value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(
        long,
        env = "QUORATE_TLS_KEY",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    tls_key: Option<PathBuf>,
    /// Authorities that have to have signed the certificates of hosts and clients
    #[arg(
        long,
        env = "QUORATE_TLS_CA",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    tls_ca: Option<PathBuf>,
    /// Address for the page, the metrics and the probes. It has no password [default: none]
    #[arg(long, env = "QUORATE_PAGE", value_name = "HOST:PORT")]
    pub(crate) page: Option<String>,
    /// Address that serves all objects and typed logs as JSON over HTTP. With --secret, callers need its token [default: none]
    #[arg(long, env = "QUORATE_API", value_name = "HOST:PORT")]
    pub(crate) api: Option<String>,
    /// Directory that all hosts share, or a URL such as `s3://shop`, to which all logs are uploaded
    #[arg(long, env = "QUORATE_ARCHIVE")]
    archive: Option<String>,
    /// How far back the archive can restore [default: 7days]
    #[arg(long, env = "QUORATE_ARCHIVE_KEEP", value_parser = crate::durations::parse_long, value_name = "TIME", requires = "archive")]
    archive_keep: Option<Duration>,
    /// Longest time for which a write waits for its upload [default: 10s]
    #[arg(long, env = "QUORATE_ARCHIVE_EVERY", value_parser = crate::durations::parse, value_name = "TIME", requires = "archive")]
    archive_every: Option<Duration>,
    /// Time after which the copies of a silent host are replaced [default: 5m]
    #[arg(long, env = "QUORATE_REPLACE_AFTER", value_parser = crate::durations::parse, value_name = "TIME")]
    replace_after: Option<Duration>,
    /// Time without a leader after which a voter stands for election [default: 300ms]
    #[arg(long, env = "QUORATE_ELECTION_TIMEOUT", value_parser = crate::durations::parse, value_name = "TIME")]
    election_timeout: Option<Duration>,
    /// Memory for entries and queues of all logs, in bytes. States take theirs beside it [default: 1 GiB]
    #[arg(long, env = "QUORATE_BUDGET_BYTES", value_name = "BYTES")]
    budget_bytes: Option<u64>,
    /// Memory that each collection may use for the objects that were used last, in bytes [default: 96 MiB]
    #[arg(long, env = "QUORATE_OBJECT_CACHE_BYTES", value_name = "BYTES")]
    object_cache_bytes: Option<usize>,
    /// Lets copies serve that have run old commands again with this build. The status names it
    #[arg(long, env = "QUORATE_ACCEPT_BUILD", value_name = "BUILD")]
    accept_build: Vec<String>,
    /// What the log output shows, such as `warn` or `info,quorate_raft=debug`
    #[arg(
        long,
        env = "QUORATE_LOG",
        default_value = "info",
        value_name = "FILTER"
    )]
    pub(crate) log: String,
}

fn parse_seed(text: &str) -> Result<(u64, String), &'static str> {
    let parts = text.split_once('=');
    let seed =
        parts.and_then(|(id, address)| Some((id.trim().parse().ok()?, address.trim().to_owned())));
    seed.filter(|(_, address)| !address.contains([' ', '\t', '\n', '=']))
        .ok_or("write each seed as ID=HOST:PORT, with commas between them")
}

impl Settings {
    pub(crate) fn config(&self, console: &Console, dir: &Path) -> Result<ClusterConfig> {
        let mut ids: Vec<_> = self.seeds.iter().map(|(id, _)| id).collect();
        ids.sort_unstable();
        if let Some([id, _]) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(invalid(format_args!("--seeds names host {id} twice")));
        }
        let seeds = self
            .seeds
            .iter()
            .map(|(id, address)| (NodeId(*id), address));
        let console = set(
            console.clone(),
            self.object_cache_bytes,
            Console::object_cache_bytes,
        );
        let mut config = console.apply_to(ClusterConfig::new(NodeId(self.id), dir, seeds));
        config = set(config, self.address.clone(), ClusterConfig::address);
        config = set(
            config,
            self.client_address.clone(),
            ClusterConfig::client_address,
        );
        config = set(config, self.listen_on, ClusterConfig::listen_on);
        config = set(config, self.zone.clone(), ClusterConfig::zone);
        config = set(
            config,
            self.cluster_name.clone(),
            ClusterConfig::cluster_name,
        );
        config = set(
            config,
            self.join_only.then_some(true),
            ClusterConfig::join_only,
        );
        config = set(
            config,
            self.reuse_id.then_some(true),
            ClusterConfig::reuse_id,
        );
        config = set(config, self.replace_after, ClusterConfig::replace_after);
        config = set(
            config,
            self.election_timeout,
            ClusterConfig::election_timeout,
        );
        config = set(config, self.budget_bytes, ClusterConfig::budget);
        config = set(config, &self.accept_build, ClusterConfig::accept_build);
        config = self.add_access(config)?;
        if let Some(place) = &self.archive {
            let mut archive = store::create(place)?;
            archive = set(archive, self.archive_keep, Archive::keep);
            archive = set(archive, self.archive_every, Archive::upload_every);
            config = config.archive(archive);
        }
        Ok(config)
    }

    /// Adds the settings that decide who may connect.
    fn add_access(&self, mut config: ClusterConfig) -> Result<ClusterConfig> {
        // The config refuses a secret beside certificates, which only `--api` has a use for.
        let is_for_hosts = self.tls_cert.is_none() || self.api.is_none();
        let secret = self.secret.as_deref().filter(|_| is_for_hosts);
        let secret = secret.map(crate::secret::open);
        config = set(config, secret.transpose()?, ClusterConfig::secret);
        config = set(
            config,
            self.insecure.then_some(true),
            ClusterConfig::insecure,
        );
        if let (Some(cert), Some(key), Some(authorities)) =
            (&self.tls_cert, &self.tls_key, &self.tls_ca)
        {
            let files = TlsFiles {
                cert: cert.clone(),
                key: key.clone(),
            };
            config = config.tls(files, authorities).map_err(invalid)?;
        }
        Ok(config)
    }
}

fn set<C, T>(config: C, values: impl IntoIterator<Item = T>, setter: fn(C, T) -> C) -> C {
    values.into_iter().fold(config, setter)
}

fn invalid(why: impl std::fmt::Display) -> Failure {
    Failure::new(SETTINGS, why)
}

/// Adds the settings of the file that no flag or variable has, and refuses those that `run` does
/// not know. Returns the archive that the settings name.
pub(crate) fn complete(
    words: &mut Words,
    command: &clap::Command,
    matches: &ArgMatches,
) -> Result<Option<String>> {
    let is_run = command.get_name() == "run";
    if is_run {
        check_variables(command)?;
    }
    let of_variable = std::env::var("QUORATE_ARCHIVE").ok();
    let Some(path) = matches.get_one::<PathBuf>("config") else {
        return Ok(of_variable);
    };
    let in_file = |why: &dyn std::fmt::Display| invalid(format_args!("{}: {why}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| in_file(&error))?;
    let table = text.trim_start_matches('\u{feff}').parse::<Table>();
    let mut table = table.map_err(|error| in_file(&error))?;
    paths::anchor(&mut table, path, command, matches).map_err(|why| in_file(&why))?;
    for (key, value) in table
        .iter()
        .filter(|(key, _)| is_run || SHARED.contains(&key.as_str()))
    {
        let mut settings = command.get_arguments();
        let setting = settings
            .find(|setting| setting.get_long() == Some(key) && !NO_SETTINGS.contains(&key.as_str()))
            .ok_or_else(|| {
                in_file(&format_args!(
                    "{key:?} is no setting: `run --help` lists them"
                ))
            })?;
        let source = matches.value_source(setting.get_id().as_str());
        if source.is_none_or(|source| source == ValueSource::DefaultValue) {
            add(words, key, value, setting).map_err(|why| in_file(&format_args!("{key} {why}")))?;
        }
    }
    let of_file = table.get("archive").and_then(Value::as_str);
    Ok(of_variable.or(of_file.map(str::to_owned)))
}

fn add(words: &mut Words, key: &str, value: &Value, setting: &Arg) -> Result<(), &'static str> {
    let takes_several = setting
        .get_num_args()
        .is_some_and(|range| range.max_values() > 1);
    match (value, setting.get_action()) {
        (Value::Integer(count @ 0..=255), ArgAction::Count) => {
            (0..*count).for_each(|_| words.add(key, None));
        }
        (_, action) if !action.takes_values() => {
            if value.as_bool().ok_or("has to be true or false")? {
                words.add(key, None);
            }
        }
        (Value::Array(values), _) if takes_several => {
            let values = values.iter().map(word_of).collect::<Result<_, _>>()?;
            words.add_values(key, setting, values);
        }
        (Value::Array(values), _) => {
            for value in values {
                add(words, key, value, setting)?;
            }
        }
        _ => words.add(key, Some(word_of(value)?)),
    }
    Ok(())
}

fn word_of(value: &Value) -> Result<OsString, &'static str> {
    match value {
        Value::String(text) => Ok(text.into()),
        Value::Integer(number) => Ok(number.to_string().into()),
        Value::Float(number) => Ok(number.to_string().into()),
        Value::Boolean(truth) => Ok(truth.to_string().into()),
        _ => Err("has to be a text, a number or a list"),
    }
}

/// Returns `true` for a variable that Kubernetes gives every pod for some Service, such as
/// `QUORATE_KV_PORT_17001_TCP`. Each Service also has one for its host.
fn is_of_service(name: &str) -> bool {
    let mut ends = name
        .match_indices("_SERVICE_")
        .chain(name.match_indices("_PORT"));
    ends.any(|(end, _)| std::env::var_os(format!("{}_SERVICE_HOST", &name[..end])).is_some())
}

/// Refuses a variable that looks like a setting, because it may be a mistyped one.
fn check_variables(run: &clap::Command) -> Result {
    for (name, _) in std::env::vars_os() {
        let is_known = run
            .get_arguments()
            .any(|setting| setting.get_env() == Some(&name));
        let name = name.to_string_lossy();
        if name.starts_with(PREFIX) && !is_known && !is_of_service(&name) {
            let why = format!("the variable {name} is no setting: `run --help` lists them");
            return Err(invalid(why));
        }
    }
    Ok(())
}
