//! Redis's glob patterns over bytes.

/// Matcher that gives up on patterns which take far longer than reading the texts.
#[derive(Debug)]
pub(crate) struct Matcher {
    /// Steps left. Zero once it has given up.
    steps: u64,
}

impl Matcher {
    /// Steps that each byte of a text adds.
    const STEPS_PER_BYTE: u64 = 32;

    /// Creates a matcher that may take `steps` more than the lengths of its texts allow.
    pub(crate) const fn new(steps: u64) -> Self {
        Self { steps }
    }

    /// Returns `true` if `text` matches `pattern`, and `false` once the matcher has given up.
    pub(crate) fn matches(&mut self, pattern: &[u8], text: &[u8]) -> bool {
        if self.has_given_up() {
            return false;
        }
        let more = Self::STEPS_PER_BYTE * (text.len() as u64 + 16);
        self.steps = self.steps.saturating_add(more);
        matches(pattern, text, &mut self.steps)
    }

    /// Returns the steps that are left.
    #[cfg(feature = "server")]
    pub(crate) const fn steps(&self) -> u64 {
        self.steps
    }

    pub(crate) const fn has_given_up(&self) -> bool {
        self.steps == 0
    }
}

/// Returns `true` if the whole of `text` matches `pattern`: `*` any bytes, `?` any one, `[a-z]` and `[^a]` one of a set,
/// `\x` the byte `x` itself. Returns `false` if it uses up the `steps`.
///
/// Takes at most `pattern.len() * text.len()` steps, because only the last `*` ever needs another try.
fn matches(pattern: &[u8], text: &[u8], steps: &mut u64) -> bool {
    let (mut p, mut t) = (0, 0);
    // Positions to continue from if the rest after the last star does not match: behind the star, and one byte further in
    // the text.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        *steps = steps.saturating_sub(1);
        if *steps == 0 {
            return false;
        }
        if pattern.get(p) == Some(&b'*') {
            p += 1;
            retry = Some((p, t));
            continue;
        }
        let step = match text.get(t) {
            None if p == pattern.len() => return true,
            None => return false,
            Some(byte) => match_one(&pattern[p..], *byte, steps),
        };
        match (step, retry) {
            (Some(length), _) => {
                p += length;
                t += 1;
            }
            (None, Some((behind, start))) => {
                p = behind;
                t = start + 1;
                retry = Some((behind, t));
            }
            (None, None) => return false,
        }
    }
}

/// Returns the number of pattern bytes that match this byte, or `None` if they do not.
fn match_one(pattern: &[u8], byte: u8, steps: &mut u64) -> Option<usize> {
    let (wanted, length) = match pattern {
        [] => return None,
        [b'?', ..] => return Some(1),
        [b'[', set @ ..] => {
            let (member, length) = match_set(set, byte);
            *steps = steps.saturating_sub(length as u64);
            return member.then_some(length + 1);
        }
        [b'\\', escaped, ..] => (*escaped, 2),
        [literal, ..] => (*literal, 1),
    };
    (wanted == byte).then_some(length)
}

/// Returns `true` if the byte is in the set that begins here, after its `[`, and the length of the set. An unclosed set
/// ends with the pattern.
fn match_set(set: &[u8], byte: u8) -> (bool, usize) {
    let negated = set.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut member = false;
    loop {
        match &set[at..] {
            [] => break,
            [b'\\', escaped, ..] => {
                member |= *escaped == byte;
                at += 2;
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [from, b'-', to, ..] => {
                member |= (*from.min(to)..=*from.max(to)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                member |= *literal == byte;
                at += 1;
            }
        }
    }
    (member != negated, at)
}

#[cfg(test)]
mod tests {
    use super::Matcher;

    #[test]
    fn patterns_match_as_redis_matches_them() {
        let cases: &[(&str, &str, bool)] = &[
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "anything", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hbllo", true),
            ("h[^e]llo", "hello", false),
            ("h[b-d]llo", "hcllo", true),
            ("h[d-b]llo", "hcllo", true),
            ("h[b-d]llo", "hello", false),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("[\\]]", "]", true),
            ("[a", "a", true),
            ("[", "a", false),
            ("a\\", "a\\", true),
            ("*a*b*c*", "xxaxxbxxcxx", true),
            ("*a*b*c", "xxaxxbxxcxx", false),
            ("a**", "a", true),
            ("*ab", "aab", true),
            ("k?*", "k", false),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(
                Matcher::new(1).matches(pattern.as_bytes(), text.as_bytes()),
                *expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn many_stars_cost_no_more_than_their_product() {
        let pattern = "a*".repeat(1_000) + "b";
        let mut matcher = Matcher::new(1);
        assert!(!matcher.matches(pattern.as_bytes(), "a".repeat(20_000).as_bytes()));
        assert!(!matcher.has_given_up());
    }

    #[test]
    fn a_matcher_gives_up_on_a_pattern_that_reads_the_text_again_and_again() {
        let text = "a".repeat(20_000) + "b";
        for pattern in [
            format!("*{}b", &text[..9_000]),
            format!("*[{}]", "b".repeat(9_000)),
        ] {
            let mut matcher = Matcher::new(1000);
            assert!(!matcher.matches(pattern.as_bytes(), text.as_bytes()));
            assert!(matcher.has_given_up());
        }
    }
}
