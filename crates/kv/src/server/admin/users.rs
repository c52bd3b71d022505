//! Users of the server, their passwords and their rights.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use argon2::password_hash::phc::PasswordHash;
use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use bytes::Bytes;
use quorate_node::tasks::spawn_blocking;
use tokio::sync::{OnceCell, Semaphore};

use crate::server::support::lock;

/// Maximum number of simultaneous password checks. Each takes about 20 ms and 19 MiB.
const CHECKS_MAX: usize = 2;

/// User of `AUTH` without a name.
const DEFAULT_USER: &str = "default";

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

/// Users of a server: lines with a name, `read`, `write` or `admin`, and the hashes of one or two
/// passwords. Clones share the list, so [`Users::replace`] also reaches a running server.
#[derive(Clone, Debug)]
pub struct Users {
    by_name: Arc<Mutex<BTreeMap<String, Arc<User>>>>,
    permits: Arc<Semaphore>,
    /// `true` if a client that has not logged in counts as the default user.
    is_optional: bool,
    /// Takes the place of the hashes.
    of_secret: Option<SecretPasswords>,
}

/// Source of the passwords that follow from a secret, whose file may change at any time.
#[derive(Clone)]
struct SecretPasswords(Arc<dyn Fn() -> Vec<String> + Send + Sync>);

impl fmt::Debug for SecretPasswords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretPasswords")
    }
}

#[derive(Debug)]
struct User {
    right: Right,
    hashes: Vec<String>,
    /// Checks that run, and those that have succeeded, by a keyed hash of their password. So any
    /// number of logins with the same password calculate the slow hash once.
    checks: Mutex<HashMap<u64, Arc<OnceCell<bool>>>>,
    key: RandomState,
}

impl User {
    fn new(right: Right, hashes: &[&str]) -> Self {
        Self {
            right,
            hashes: hashes.iter().map(ToString::to_string).collect(),
            checks: Mutex::default(),
            key: RandomState::new(),
        }
    }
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
    /// Reads a list of users. Lines end in LF, CR or both. Empty lines and those that begin with `#` are skipped.
    ///
    /// # Errors
    /// [`InvalidUsers`] with the first invalid line.
    pub fn parse(text: &str) -> Result<Self, InvalidUsers> {
        let mut users = BTreeMap::new();
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        for (index, line) in text.split(['\n', '\r']).enumerate() {
            let invalid = |why| InvalidUsers {
                line: index + 1,
                why,
            };
            let words: Vec<_> = line.split_whitespace().collect();
            let (name, right, hashes) = match words[..] {
                [] => continue,
                [first, ..] if first.starts_with('#') => continue,
                [name, right, _] | [name, right, _, _] => (name, right, &words[2..]),
                _ => return Err(invalid("it needs a name, a right, and one hash or two")),
            };
            let right = match right {
                "read" => Right::Read,
                "write" => Right::Write,
                "admin" => Right::Admin,
                _ => return Err(invalid("the right is read, write or admin")),
            };
            if hashes.iter().any(|hash| PasswordHash::new(hash).is_err()) {
                return Err(invalid("the hash is none of `quorate-kv password`"));
            }
            let user = User::new(right, hashes);
            if users.insert(name.to_owned(), Arc::new(user)).is_some() {
                return Err(invalid("this name comes twice"));
            }
        }
        Ok(Self::new(users))
    }

    fn new(by_name: BTreeMap<String, Arc<User>>) -> Self {
        Self {
            by_name: Arc::new(Mutex::new(by_name)),
            permits: Arc::new(Semaphore::new(CHECKS_MAX)),
            is_optional: false,
            of_secret: None,
        }
    }

    /// Returns the default user with all rights. Each login asks for the present `passwords`.
    #[doc(hidden)]
    pub fn of_secret(passwords: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Self {
        let user = Arc::new(User::new(Right::Admin, &[]));
        Self {
            of_secret: Some(SecretPasswords(Arc::new(passwords))),
            ..Self::new([(DEFAULT_USER.to_owned(), user)].into())
        }
    }

    /// Lets clients that have not logged in count as the default user.
    #[doc(hidden)]
    pub fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    /// Returns the user as which a client counts, after this `login` or without one.
    pub(crate) fn name_of<'a>(&self, login: Option<&'a str>) -> Option<&'a str> {
        login.or(self.is_optional.then_some(DEFAULT_USER))
    }

    /// Replaces the list by that of `new`. Clients that are logged in get the new right of their
    /// user, or have to log in again if it is gone.
    pub fn replace(&self, new: &Self) {
        let new = lock(&new.by_name).clone();
        *lock(&self.by_name) = new;
    }

    /// Returns `true` if there is no user, so that nobody can log in.
    pub fn is_empty(&self) -> bool {
        lock(&self.by_name).is_empty()
    }

    /// Returns the right of a user, or `None` if there is no such user.
    pub(crate) fn right(&self, name: &str) -> Option<Right> {
        lock(&self.by_name).get(name).map(|user| user.right)
    }

    /// Returns `true` if there is such a user, and this is one of its passwords.
    pub(crate) async fn check(&self, name: &str, password: &Bytes) -> bool {
        let Some(user) = lock(&self.by_name).get(name).cloned() else {
            return false;
        };
        let seen = user.key.hash_one(&password[..]);
        if let Some(SecretPasswords(passwords)) = &self.of_secret {
            // Nobody guesses 256 random bits, so they need no slow hash. The keyed one comes first,
            // so that the time of a refusal tells nothing about the right bytes.
            let matches = |right: &[u8]| user.key.hash_one(right) == seen && right == &password[..];
            return passwords().iter().any(|right| matches(right.as_bytes()));
        }
        let check = Arc::clone(lock(&user.checks).entry(seen).or_default());
        let verify = async || {
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            let (user, password) = (Arc::clone(&user), password.clone());
            let matches = spawn_blocking(move || {
                let _permit = permit;
                let mut hashes = user.hashes.iter().flat_map(|hash| PasswordHash::new(hash));
                hashes.any(|hash| Argon2::default().verify_password(&password, &hash).is_ok())
            });
            matches.await.unwrap_or(false)
        };
        let is_right = *check.get_or_init(verify).await;
        if !is_right {
            lock(&user.checks).remove(&seen);
        }
        is_right
    }
}

/// Hashes a password with a random salt, for a list of users.
pub fn hash_password(password: &[u8]) -> String {
    let hash = Argon2::default().hash_password(password);
    hash.expect("the parameters are valid, and the system has random bytes")
        .to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
mod tests {
    use argon2::{Algorithm, Params, Version};

    use super::*;

    /// Returns a hash with the smallest memory and time.
    fn quick_hash(password: &str) -> String {
        let params = Params::new(8, 1, 1, None).expect("these are the smallest");
        let quick = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let hash = quick.hash_password(password.as_bytes());
        hash.expect("the system has random bytes").to_string()
    }

    #[tokio::test]
    async fn each_login_goes_by_the_present_passwords_of_the_secret() {
        let present = Arc::new(Mutex::new(vec!["old".to_owned(), "new".to_owned()]));
        let source = Arc::clone(&present);
        let users = Users::of_secret(move || lock(&source).clone());
        let admits = async |name: &str, password: &'static str| {
            users.check(name, &Bytes::from(password)).await
        };
        assert!(admits("default", "old").await && admits("default", "new").await);
        assert!(!admits("default", "").await && !admits("ana", "new").await);
        lock(&present).remove(0);
        assert!(!admits("default", "old").await && admits("default", "new").await);
    }

    #[tokio::test]
    async fn a_hash_of_an_earlier_release_still_lets_its_user_in() {
        // From argon2 0.5, with the settings of 0.1.4.
        let hash = "$argon2id$v=19$m=19456,t=2,p=1$rpvXhYVNvqLXj+UyAkVqWA$pW/hTdUEYziLn1F5edZhhDaOkpJp9KD6+hWXGHBCchY";
        let users = Users::parse(&format!("ana read {hash}")).unwrap();
        assert!(users.check("ana", &Bytes::from("secret")).await);
        assert!(!users.check("ana", &Bytes::from("other")).await);
    }

    #[tokio::test]
    async fn logins_with_the_same_password_take_one_hash() {
        let users = Users::parse(&format!("ana read {}", quick_hash("secret"))).unwrap();
        let held = users.permits.acquire_many(CHECKS_MAX as u32).await.unwrap();
        let mut logins = tokio::task::JoinSet::new();
        for _ in 0..50 {
            let users = users.clone();
            logins.spawn(async move { users.check("ana", &"secret".into()).await });
        }
        tokio::task::yield_now().await;
        // Each login that hashes waits for a permit by now, and takes one.
        drop(held);
        assert_eq!(users.permits.available_permits(), CHECKS_MAX - 1);
        assert_eq!(logins.join_all().await, [true; 50]);
        let _held = users.permits.try_acquire_many(CHECKS_MAX as u32).unwrap();
        assert!(users.check("ana", &"secret".into()).await);
    }

    #[tokio::test]
    async fn only_the_right_passwords_are_accepted() {
        let (hash, second) = (quick_hash("secret"), quick_hash("second"));
        let text = format!("\u{feff}ana read {hash}\r\n\n# people\rbob admin {hash} {second}\n");
        let users = Users::parse(&text).unwrap();
        assert_eq!(
            ["ana", "bob", "eve"].map(|name| users.right(name)),
            [Some(Right::Read), Some(Right::Admin), None]
        );
        for _ in 0..2 {
            for (name, password, is_right) in [
                ("ana", "secret", true),
                ("ana", "second", false),
                ("bob", "secret", true),
                ("bob", "second", true),
                ("eve", "secret", false),
            ] {
                assert_eq!(
                    users.check(name, &password.into()).await,
                    is_right,
                    "{name} {password}"
                );
            }
        }
        let refused = |text: &str| Users::parse(text).unwrap_err().to_string();
        assert!(refused("ana").contains("line 1"));
        assert!(refused(&format!("\r\nana all {hash}")).contains("line 2"));
        assert!(refused("ana read secret").contains("hash"));
        assert!(refused(&format!("a read {hash}\na read {hash}")).contains("twice"));
    }
}
