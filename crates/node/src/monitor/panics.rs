//! The message of a panic may quote a user's data, and the HTTP port has no password. So its answers
//! tell that a state machine has panicked, and leave the message out.
//!
//! The reasons in the health are plain texts, which also come from other hosts and earlier releases.
//! So a message is known only by the words before it.

/// Words before a message, in a [`Halted`](quorate_core::Halted) and in a
/// [`StartError`](crate::StartError).
const INTRODUCTIONS: [&str; 2] = ["panicked: ", "recovery did not finish: "];
const LEFT_OUT: &str = "the log output of its host has the message";

/// Leaves the message out of a text, with all that follows it.
pub(super) fn hide_in_text(text: &str) -> String {
    match message_start(text) {
        Some(start) => format!("{}{LEFT_OUT}", &text[..start]),
        None => text.to_owned(),
    }
}

/// Does the same for each string in a JSON document.
pub(super) fn hide_in_json(mut json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    while let Some(opening) = json.find('"') {
        let (before, rest) = json.split_at(opening + 1);
        let (string, rest) = rest.split_at(string_end(rest));
        shown.push_str(before);
        shown.push_str(&hide_in_text(string));
        shown.push('"');
        json = rest.get(1..).unwrap_or_default();
    }
    shown + json
}

fn message_start(text: &str) -> Option<usize> {
    let end_of = |words: &&str| Some(text.find(*words)? + words.len());
    INTRODUCTIONS.iter().filter_map(end_of).min()
}

/// Returns the place of the first quote that is not escaped.
fn string_end(json: &str) -> usize {
    let mut is_escaped = false;
    let is_end = |byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    };
    json.bytes().position(is_end).unwrap_or(json.len())
}

#[test]
fn no_answer_has_the_message_of_a_panic() {
    let message = r#"left: "ada@example.org" \"#;
    let texts = [
        format!("log \"a\" has failed: the state machine panicked: {message}"),
        crate::StartError::Panicked(message.to_owned()).to_string(),
        "log \"b\" serves".to_owned(),
    ];
    let json = serde_json::to_string(&texts).expect("they are texts");
    let shown: Vec<String> = serde_json::from_str(&hide_in_json(&json)).expect("it is JSON");
    assert_eq!(shown, texts.each_ref().map(|text| hide_in_text(text)));
    assert!(shown[0].starts_with("log \"a\" has failed: the state machine panicked"));
    assert!(!shown.concat().contains("ada"), "{shown:?}");
    assert_eq!(shown[2], texts[2]);
}
