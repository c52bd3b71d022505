//! Values that are kept in pages, so that a small change to a large value costs little.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Size of a page, in bytes. Digests depend on it, so it must never change.
pub(crate) const PAGE_BYTES: usize = 16 << 10;

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// Value that is longer than a page. A clone shares all bytes.
#[derive(Clone, Default)]
pub(super) struct Pages {
    len: usize,
    /// The value in one piece. It is set until the first change.
    whole: OnceLock<Bytes>,
    /// Empty until the first change. Each page but the last is full.
    parts: Arc<Vec<Bytes>>,
    /// Wrapping sum of the hashes of the pages.
    hash: u64,
}

fn page_hash(index: usize, page: &[u8]) -> u64 {
    xxh3_64_with_seed(page, index as u64)
}

impl Pages {
    pub(super) fn new(value: Bytes) -> Self {
        let pages = value.chunks(PAGE_BYTES).enumerate();
        let hashes = pages.map(|(index, page)| page_hash(index, page));
        Self {
            len: value.len(),
            hash: hashes.fold(0, u64::wrapping_add),
            whole: value.into(),
            parts: Arc::default(),
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns a hash that depends only on the bytes, not on the changes that led to them.
    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }

    #[cfg(feature = "server")]
    pub(super) fn is_split(&self) -> bool {
        self.whole.get().is_none()
    }

    /// Returns a page. It is empty behind the last one.
    pub(super) fn page(&self, index: usize) -> &[u8] {
        match self.whole.get() {
            Some(whole) if self.parts.is_empty() => {
                whole.chunks(PAGE_BYTES).nth(index).unwrap_or_default()
            }
            _ => self.parts.get(index).map_or(&[], |page| page),
        }
    }

    /// Returns the value in one piece, and keeps that copy until the next change.
    pub(super) fn contiguous(&self) -> &Bytes {
        self.whole.get_or_init(|| self.parts.concat().into())
    }

    /// Returns a part of the value. It is copied if the value was ever changed.
    pub(super) fn slice(&self, range: Range<usize>) -> Bytes {
        if let Some(whole) = self.whole.get() {
            return whole.slice(range);
        }
        let mut copy = Vec::with_capacity(range.len());
        while copy.len() < range.len() {
            let at = range.start + copy.len();
            let rest = &self.parts[at / PAGE_BYTES][at % PAGE_BYTES..];
            copy.extend_from_slice(&rest[..rest.len().min(range.end - at)]);
        }
        copy.into()
    }

    /// Overwrites the bytes from `offset` on. Zeros fill a gap behind the former end.
    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let (pages, end) = (Arc::make_mut(&mut self.parts), offset + bytes.len());
        if let Some(whole) = self.whole.take() {
            *pages = (whole.chunks(PAGE_BYTES).map(|page| whole.slice_ref(page))).collect();
        }
        let first = offset.min(self.len) / PAGE_BYTES;
        self.len = self.len.max(end);
        for index in first..end.div_ceil(PAGE_BYTES) {
            let start = index * PAGE_BYTES;
            let len = PAGE_BYTES.min(self.len - start);
            match pages.get(index) {
                Some(former) => self.hash = self.hash.wrapping_sub(page_hash(index, former)),
                None => pages.push(Bytes::new()),
            }
            let (from, to) = (offset.max(start), end.min(start + len));
            pages[index] = if from >= to && pages[index].is_empty() {
                Bytes::from_static(&ZEROS[..len])
            } else {
                let mut page = Vec::with_capacity(len);
                page.extend_from_slice(&pages[index]);
                page.resize(len, 0);
                if from < to {
                    page[from - start..to - start]
                        .copy_from_slice(&bytes[from - offset..to - offset]);
                }
                page.into()
            };
            self.hash = self.hash.wrapping_add(page_hash(index, &pages[index]));
        }
    }

    /// Returns the writes that turn `base`, filled up with zeros, into this value: at most one for
    /// each page. `base` must not be longer.
    #[cfg(feature = "server")]
    pub(super) fn differences(&self, base: &Self) -> Vec<(usize, &[u8])> {
        let difference = |index| {
            let (new, old) = (self.page(index), base.page(index));
            if std::ptr::eq(new, old) || (old.is_empty() && std::ptr::eq(new, ZEROS.as_slice())) {
                return None;
            }
            let differs = |at: &usize| new[*at] != old.get(*at).copied().unwrap_or(0);
            let first = (0..new.len()).find(differs)?;
            let last = (0..new.len()).rfind(differs)?;
            Some((index * PAGE_BYTES + first, &new[first..=last]))
        };
        let pages = 0..self.len.div_ceil(PAGE_BYTES);
        pages.filter_map(difference).collect()
    }
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use quorate_core::Rng;

    use super::*;

    #[test]
    fn writes_give_the_bytes_and_the_hash_of_a_value_that_was_set_whole() {
        let mut rng = Rng::new(1);
        let mut model = vec![1; PAGE_BYTES + 5];
        let mut pages = Pages::new(model.clone().into());
        for round in 0..200_u64 {
            let mut near_a_border = |pages: usize| {
                let border = rng.below(pages as u64) as usize * PAGE_BYTES;
                (border + rng.below(5) as usize).saturating_sub(2)
            };
            let offset = near_a_border(3 + round as usize / 20);
            let bytes = vec![round as u8; near_a_border(3)];
            let (former, end) = (pages.clone(), offset + bytes.len());
            pages.write(offset, &bytes);
            model.resize(model.len().max(end), 0);
            model[offset..end].copy_from_slice(&bytes);
            assert!(pages.slice(0..pages.len()) == model, "round {round}");
            assert!(pages.slice(offset..end) == bytes, "round {round}");
            assert_eq!(pages.hash(), Pages::new(model.clone().into()).hash());

            let mut rebuilt = former.clone();
            rebuilt.write(pages.len(), &[]);
            let differences = pages.differences(&former);
            let sent: usize = differences.iter().map(|(_, bytes)| bytes.len()).sum();
            assert!(sent <= bytes.len(), "{sent} bytes in round {round}");
            for (offset, bytes) in differences {
                rebuilt.write(offset, bytes);
            }
            assert_eq!(rebuilt.hash(), pages.hash(), "round {round}");
        }
    }
}
