//! Commands that clients draw from the table of the server.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::Bytes;
use quorate_core::{NodeId, Rng};
use quorate_kv::server::SimulatedCall;
use quorate_kv::store::Slots;

use crate::world::World;

/// Names of the keys of each data set. Two neighbours share a hash tag.
pub(crate) static KEYS: LazyLock<[Bytes; 20]> =
    LazyLock::new(|| std::array::from_fn(|at| format!("{{tag-{}}}{at}", at / 2).into()));

/// Arguments for each command of the table. [`World::draw_word`] replaces the capital words.
///
/// A command has to use each `KEY` and `OTHER`, whatever it finds. It may ignore a `TWIN`.
const FORMS: &str = "append KEY VALUE; bitcount KEY; copy KEY TWIN; copy KEY TWIN replace; dbsize; \
    decr KEY; decrby KEY 3; del KEY KEY; delex KEY ifne 1; digest KEY; exists KEY KEY; \
    eval return(redis.call('set',KEYS[1],redis.call('get',ARGV[1])or'0')) 1 KEY OTHER; \
    eval_ro return(redis.call('mget',KEYS[1],ARGV[1])) 1 KEY OTHER; \
    expire KEY SECONDS; expireat KEY AT_SECONDS; expiretime KEY; flushall; flushdb; get KEY; \
    getbit KEY 3; getdel KEY; getex KEY persist; getex KEY px MILLIS; getrange KEY 1 5; \
    getset KEY VALUE; incr KEY; incrby KEY 7; incrbyfloat KEY 2; keys *; lcs KEY KEY; \
    mget KEY KEY; mset KEY VALUE KEY VALUE; msetnx KEY VALUE KEY VALUE; object encoding KEY; \
    persist KEY; pexpire KEY MILLIS; pexpire KEY MILLIS xx lt; pexpireat KEY AT_MILLIS; \
    pexpiretime KEY; psetex KEY MILLIS VALUE; pttl KEY; randomkey; rename KEY TWIN; \
    renamenx KEY TWIN; scan 0 count 100; set KEY VALUE nx; set KEY VALUE xx keepttl; \
    set KEY VALUE get px MILLIS; set KEY VALUE ifne 1; setbit KEY 5 1; setex KEY SECONDS VALUE; \
    setnx KEY VALUE; setrange KEY OFFSET VALUE; strlen KEY; substr KEY 0 2; touch KEY; ttl KEY; \
    type KEY; unlink KEY";
/// Commands without a form. Clients watch by themselves, and keep no scripts or subscriptions.
const FORMLESS: [&str; 5] = ["watch", "evalsha", "evalsha_ro", "psubscribe", "subscribe"];
/// Forms that every run draws often, so that each copy has keys to lose.
const COMMON: [&str; 3] = ["set KEY VALUE", "set KEY VALUE", "get KEY"];

/// One command, or a transaction.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    pub(crate) words: Vec<Vec<Bytes>>,
    pub(crate) is_multi: bool,
    /// Key by which the client finds the shard, as an index into [`KEYS`].
    pub(crate) first: usize,
    /// Key that was drawn last.
    last: usize,
    /// All keys that it names or watches.
    pub(crate) keys: BTreeSet<usize>,
    /// `true` if a command concerns all keys of the shard.
    pub(crate) has_all_keys: bool,
}

/// Chooses the forms of a run. It omits half of them, because some undo the work of others.
///
/// # Panics
/// If a command of the table has no form.
pub(crate) fn draw_forms(rng: &mut Rng) -> Vec<&'static str> {
    let forms = FORMS.split("; ");
    for name in SimulatedCall::names().filter(|it| !FORMLESS.contains(it)) {
        let has_form = forms.clone().any(|it| it.split(' ').next() == Some(name));
        assert!(has_form, "{name} has no arguments: add them to FORMS");
    }
    forms.filter(|_| rng.one_in(2)).collect()
}

impl World {
    pub(crate) fn draw_commands(&mut self) -> Commands {
        // During a split, a shard holds more keys than it serves. Chance seldom counts them then.
        let is_splitting = self.logs.values().any(|log| {
            let own = log.head.store.ownership();
            own.purge_from.is_some() || ![Slots::NONE, own.owned].contains(&own.frozen)
        });
        let mut commands = Commands {
            is_multi: self.rng.one_in(if is_splitting { 2 } else { 4 }),
            first: self.rng.below(KEYS.len() as u64) as usize,
            ..Commands::default()
        };
        for _ in 0..=self.rng.below(if commands.is_multi { 3 } else { 1 }) {
            let counts = is_splitting && !self.plan.has_many_keys && self.rng.one_in(4);
            let form = if counts { "dbsize" } else { self.draw_form() };
            commands.has_all_keys |= !form.contains("KEY");
            let words = form.split(' ').map(|it| self.draw_word(it, &mut commands));
            let words = words.collect();
            commands.words.push(words);
        }
        commands
    }

    fn draw_form(&mut self) -> &'static str {
        let (at, plan) = (self.rng.below(self.plan.forms.len() as u64), &self.plan);
        let fits = |form: &&str| {
            let expires = form.contains("MILLIS") || form.contains("SECONDS");
            // A flush would leave nothing to purge, and `LCS` takes quadratic time.
            (plan.has_expiries || !expires)
                && (!plan.has_many_keys || form.contains("KEY"))
                && (plan.value_bytes < 100 || !form.starts_with("lcs"))
        };
        let form = plan.forms.get(at as usize).copied().filter(fits);
        let form = form.filter(|_| self.rng.one_in(2));
        form.or_else(|| self.pick(&COMMON)).unwrap_or_default()
    }

    fn draw_word(&mut self, word: &'static str, commands: &mut Commands) -> Bytes {
        let (millis, now) = (1 + self.rng.below(600), self.wall_clock(NodeId(1)).0);
        let number = match word {
            "KEY" | "OTHER" | "TWIN" => {
                commands.last = match (word, self.rng.below(KEYS.len() as u64) as usize) {
                    // It fails in another shard, which the reference cannot repeat in a transaction.
                    ("OTHER", any) if !commands.is_multi => any,
                    // The client may have begun before its data set spoke Redis Cluster.
                    ("KEY", any) if self.rng.one_in(12) => any,
                    ("KEY", any) => commands.first ^ (any % 2),
                    // `COPY` to the same key fails before it uses it, so a transaction would not depend on it.
                    _ if commands.is_multi => commands.last ^ 1,
                    (_, any) => commands.last ^ (any % 2),
                };
                commands.keys.insert(commands.last);
                return KEYS[commands.last].clone();
            }
            "VALUE" => {
                // Without padding, it can be counted up.
                let padding = self.plan.value_bytes * usize::from(!self.rng.one_in(3));
                let number = self.rng.below(1 << 40).to_string();
                return (number + &".".repeat(padding)).into();
            }
            // Large values grow beyond a page, so that updates hold only their differences.
            "OFFSET" => self.rng.below(3 * self.plan.value_bytes as u64),
            "MILLIS" => millis,
            "SECONDS" => 1,
            "AT_MILLIS" => now + millis,
            "AT_SECONDS" => (now + millis) / 1000,
            _ => return word.into(),
        };
        number.to_string().into()
    }
}
