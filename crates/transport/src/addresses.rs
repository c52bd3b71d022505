//! Addresses of one peer. They are dialled in turn, until one of them answers.

/// Addresses that were set for a peer, and the one that it announces.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// Never without an entry. An empty one stands for `told` and `former`.
    set: Vec<String>,
    told: String,
    /// Address that was first until it was withdrawn. It counts until the peer announces one.
    former: String,
}

impl Addresses {
    pub(crate) fn new() -> Self {
        Self {
            set: vec![String::new()],
            told: String::new(),
            former: String::new(),
        }
    }

    /// Replaces the first address.
    pub(crate) fn set_first(&mut self, address: String) {
        self.set_all([&[address], &self.set[1..]].concat());
    }

    /// Replaces all addresses but the first by this one, or by none if it is empty.
    pub(crate) fn set_second(&mut self, address: String) {
        self.set.truncate(1);
        self.set.extend(Some(address).filter(|it| !it.is_empty()));
    }

    pub(crate) fn set_all(&mut self, mut addresses: Vec<String>) {
        if addresses.is_empty() {
            addresses.push(String::new());
        }
        let first = std::mem::replace(&mut self.set, addresses).swap_remove(0);
        if self.set[0].is_empty() && !first.is_empty() {
            self.former = first;
        }
    }

    pub(crate) fn on_told(&mut self, address: &str) {
        if !address.is_empty() {
            address.clone_into(&mut self.told);
            self.former.clear();
        }
    }

    /// Returns the addresses to dial.
    pub(crate) fn all(&self) -> Vec<String> {
        let resolved = self.set.iter().flat_map(|address| {
            if address.is_empty() {
                [&self.former, &self.told]
            } else {
                [address, address]
            }
        });
        let mut all = Vec::new();
        for address in resolved {
            if !address.is_empty() && !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// Returns the address to dial after this number of failures.
    pub(crate) fn get(&self, failures: usize) -> Option<String> {
        let mut all = self.all();
        Some(all.swap_remove(failures.checked_rem(all.len())?))
    }

    /// Returns `true` if a connection to `target`, one of the addresses `before`, has to end.
    ///
    /// A new first address says that the peer has moved. Further ones are only tried after a failure, because they may be wrong.
    pub(crate) fn outdates(&self, target: &String, before: &[String]) -> bool {
        let all = self.all();
        !all.contains(target) || !before.contains(&all[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list<const N: usize>(all: [&str; N]) -> Vec<String> {
        all.map(str::to_owned).into()
    }

    #[test]
    fn an_empty_address_stands_for_the_announced_one() {
        let mut addresses = Addresses::new();
        assert_eq!(addresses.get(0), None);
        addresses.set_all(list(["wrong", ""]));
        addresses.on_told("told");
        assert_eq!(addresses.all(), ["wrong", "told"]);
        assert_eq!(addresses.get(3).as_deref(), Some("told"));
        addresses.set_all(list(["set"]));
        assert_eq!(addresses.all(), ["set"]);
        addresses.set_first(String::new());
        assert_eq!(addresses.all(), ["set", "told"]);
        addresses.on_told("moved");
        assert_eq!(addresses.all(), ["moved"]);
    }

    #[test]
    fn a_connection_ends_only_without_its_address_or_for_a_new_first_one() {
        let ends = |before: Vec<String>, after| {
            let mut addresses = Addresses::new();
            addresses.set_all(after);
            addresses.outdates(&"a".to_owned(), &before)
        };
        assert!(!ends(list(["a"]), list(["a", "b"])));
        assert!(!ends(list(["b", "c", "a"]), list(["c", "a"])));
        assert!(ends(list(["a", "b"]), list(["b"])));
        assert!(ends(list(["a"]), list(["b", "a"])));
    }
}
