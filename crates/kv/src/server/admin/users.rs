//! Users of the server, their passwords and their rights.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, PoisonError};

use argon2::password_hash::rand_core::OsRng;
use argon2::password_hash::{PasswordHash, SaltString};
use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// Maximum number of simultaneous password checks. Each takes about 20 ms and 19 MiB.
const CHECKS_MAX: usize = 2;

/// Permissions of a user. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// Reads keys and the status.
    Read,
    /// Writes keys.
    Write,
    /// Changes members and settings, takes backups, and ends connections.
    Admin,
}

/// Users of a server: lines with a name, `read`, `write` or `admin`, and the hash of a password.
#[derive(Debug)]
pub struct Users {
    by_name: BTreeMap<String, User>,
    checks: Arc<Semaphore>,
    key: RandomState,
}

#[derive(Debug)]
struct User {
    right: Right,
    hash: Arc<str>,
    /// Keyed hash of the right password, so that the slow hash is calculated only once.
    known: Mutex<Option<u64>>,
}

/// Error for an invalid list of users.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidUsers {
    line: usize,
    why: &'static str,
}

impl fmt::Display for InvalidUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.why)
    }
}

impl std::error::Error for InvalidUsers {}

impl Users {
    /// Reads a list of users. Empty lines and those that begin with `#` are skipped.
    ///
    /// # Errors
    /// [`InvalidUsers`] with the first invalid line.
    pub fn parse(text: &str) -> Result<Self, InvalidUsers> {
        let mut users = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let invalid = |why| InvalidUsers {
                line: index + 1,
                why,
            };
            let words: Vec<_> = line.split_whitespace().collect();
            let [name, right, hash] = match words[..] {
                [] => continue,
                [first, ..] if first.starts_with('#') => continue,
                [name, right, hash] => [name, right, hash],
                _ => return Err(invalid("it needs a name, a right and a hash")),
            };
            let right = match right {
                "read" => Right::Read,
                "write" => Right::Write,
                "admin" => Right::Admin,
                _ => return Err(invalid("the right is read, write or admin")),
            };
            if PasswordHash::new(hash).is_err() {
                return Err(invalid("the hash is none of `quorate-kv password`"));
            }
            let user = User {
                right,
                hash: hash.into(),
                known: Mutex::default(),
            };
            if users.insert(name.to_owned(), user).is_some() {
                return Err(invalid("this name comes twice"));
            }
        }
        Ok(Self {
            by_name: users,
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
            key: RandomState::new(),
        })
    }

    /// Returns the right of a user with this password, or `None` if there is no such user or it is wrong.
    pub(crate) async fn check(&self, name: &[u8], password: &Bytes) -> Option<Right> {
        let user = self.by_name.get(str::from_utf8(name).ok()?)?;
        let seen = self.key.hash_one(password);
        if *user.known.lock().unwrap_or_else(PoisonError::into_inner) == Some(seen) {
            return Some(user.right);
        }
        let permit = Arc::clone(&self.checks).acquire_owned().await.ok()?;
        let (hash, password) = (Arc::clone(&user.hash), password.clone());
        let matches = spawn_blocking(move || {
            let _permit = permit;
            let hash = PasswordHash::new(&hash);
            hash.is_ok_and(|hash| Argon2::default().verify_password(&password, &hash).is_ok())
        });
        if !matches.await.unwrap_or(false) {
            return None;
        }
        *user.known.lock().unwrap_or_else(PoisonError::into_inner) = Some(seen);
        Some(user.right)
    }
}

/// Hashes a password with a random salt, for a list of users.
pub fn hash_password(password: &[u8]) -> String {
    let salt = SaltString::generate(&mut OsRng);
    let hash = Argon2::default().hash_password(password, &salt);
    hash.expect("the default parameters are valid").to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
mod tests {
    use super::*;

    /// Hash of `secret`, with the smallest memory and time.
    const QUICK: &str = "$argon2id$v=19$m=8,t=1,p=1$c29tZXNhbHQ$";

    #[tokio::test]
    async fn only_the_right_password_gives_a_right() {
        let params = argon2::Params::new(8, 1, 1, None).unwrap();
        let quick = Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, params);
        let salt = SaltString::from_b64("c29tZXNhbHQ").unwrap();
        let hash = quick.hash_password(b"secret", &salt).unwrap().to_string();
        assert!(hash.starts_with(QUICK), "{hash}");
        let users =
            Users::parse(&format!("# people\n\nana read {hash}\nbob admin {hash}\n")).unwrap();
        let secret = Bytes::from_static(b"secret");
        for _ in 0..2 {
            assert_eq!(users.check(b"ana", &secret).await, Some(Right::Read));
            assert_eq!(users.check(b"bob", &secret).await, Some(Right::Admin));
            assert_eq!(
                users.check(b"ana", &Bytes::from_static(b"other")).await,
                None
            );
            assert_eq!(users.check(b"eve", &secret).await, None);
        }
        let refused = |text: &str| Users::parse(text).unwrap_err().to_string();
        assert!(refused("ana").contains("line 1"));
        assert!(refused(&format!("\nana all {hash}")).contains("line 2"));
        assert!(refused("ana read secret").contains("hash"));
        assert!(refused(&format!("a read {hash}\na read {hash}")).contains("twice"));
    }
}
