//! Random numbers of a write, which are the same on every copy.

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng, SeedableRng};
use quorate::ApplyContext;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::SqlError;
use crate::rules::{self, Rules};

/// Secret from which the random numbers of one command follow.
pub(crate) type Key = [u8; 32];

/// Draws a key from the operating system, or from the seed of a simulation.
pub(crate) fn draw_key() -> Option<Key> {
    let mut key = Key::default();
    if quorate::is_simulated() {
        key.fill_with(|| quorate::random() as u8);
    } else if let Err(error) = getrandom::fill(&mut key) {
        tracing::error!(%error, "the system gives no random numbers, so `random()` fails");
        return None;
    }
    Some(key)
}

/// Source of the numbers of the command that is being applied.
#[derive(Default)]
pub(crate) enum Generator {
    /// Before the fourth rules: a hash of the log index and the time, which two logs can share.
    Hashed {
        at: ApplyContext,
        drawn: u64,
    },
    /// Most commands draw nothing, and need no cipher.
    Unused(Key),
    Keyed(Box<ChaCha20Rng>),
    #[default]
    WithoutKey,
}

impl Generator {
    pub(crate) fn new(rules: Rules, at: ApplyContext, key: Option<Key>) -> Self {
        if rules < Rules::Fourth {
            return Self::Hashed { at, drawn: 0 };
        }
        key.map_or(Self::WithoutKey, Self::Unused)
    }

    pub(crate) fn draw(&mut self) -> Result<[u8; 8], SqlError> {
        match self {
            Self::Hashed { at, drawn } => {
                *drawn += 1;
                let counter = [at.position.get(), *drawn].map(u64::to_le_bytes);
                Ok(xxh3_64_with_seed(counter.as_flattened(), at.time.as_millis()).to_le_bytes())
            }
            Self::Unused(key) => {
                *self = Self::Keyed(Box::new(ChaCha20Rng::from_seed(*key)));
                self.draw()
            }
            Self::Keyed(rng) => Ok(rng.next_u64().to_le_bytes()),
            Self::WithoutKey => Err(rules::refused(
                "the command has no key for its random numbers: send it again",
            )),
        }
    }
}
