use super::*;
use crate::format::Message;
use crate::{Former, Id};

/// Version 2. It refuses to convert a diary that begins with "odd".
#[derive(Default, Serialize, Deserialize)]
struct Book<const HAS_FORMER: bool>(String);

#[derive(Serialize, Deserialize)]
enum BookCommand {
    Tear,
    Write(String),
}

impl<const HAS_FORMER: bool> From<Diary> for Book<HAS_FORMER> {
    fn from(diary: Diary) -> Self {
        assert!(diary.lines[0] != "odd");
        Self(diary.lines.join("+"))
    }
}

impl<const HAS_FORMER: bool> Object for Book<HAS_FORMER> {
    const NAME: &str = "diaries";
    const VERSION: u16 = 2;
    const FORMER: Option<Former<Self>> = if HAS_FORMER {
        Some(Former::converted::<Diary>())
    } else {
        None
    };

    type Command = BookCommand;
    type Reply = usize;
    type Query = ();
    type Answer = String;

    fn apply(&mut self, _: &mut Context<Self>, command: BookCommand) -> usize {
        match command {
            BookCommand::Tear => self.0.clear(),
            BookCommand::Write(line) => self.0 = format!("{}+{line}", self.0),
        }
        self.0.len()
    }

    fn query(&self, (): ()) -> String {
        self.0.clone()
    }
}

/// `Diary` after an edit without a new version.
#[derive(Default, Serialize, Deserialize)]
struct Edited {
    rows: Vec<String>,
    timer: Option<Timer>,
}

impl Object for Edited {
    const NAME: &str = "diaries";

    type Command = BookCommand;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<Self>, _: BookCommand) {}

    fn query(&self, (): ()) {}
}

fn tear(version: u16) -> Bytes {
    let call = Call {
        key: "0",
        version,
        command: Some(&encode(&BookCommand::Tear)),
        once: None,
    };
    Entry::Call(call).encode()
}

fn refusal<O: Object>(log: &Log) -> String {
    log.copy::<O>().err().expect("it is refused").to_string()
}

#[test]
fn objects_are_converted_when_they_are_used_and_the_others_in_steps() -> io::Result<()> {
    let mut log = Log::new();
    for key in 0..300 {
        log.call(&key.to_string(), &write("one"));
    }
    assert!(refusal::<Book<false>>(&log).contains("`FORMER`"));
    let mut log = log.copy::<Book<true>>()?;
    log.call("0", &write("two"));
    assert_eq!(log.lines("0"), "one two");
    assert!(matches!(
        log.apply_bytes(&tear(2)),
        Reply::Failed(Failure::Unfit(_))
    ));

    log.machine.switch(log.at, 2);
    assert_eq!(log.lines("0"), "one+two");
    assert_eq!(log.call("0", &write("old caller")), value(18));
    assert_eq!(log.counts().unconverted, 299);
    assert!(refusal::<Book<false>>(&log).contains("`FORMER`"));
    assert!(refusal::<Diary>(&log).contains("install that version"));
    for is_done in [false, true] {
        log.apply(&Entry::Convert);
        assert_eq!(log.counts().unconverted == 0, is_done);
    }
    let mut log = log.copy::<Book<false>>()?;
    assert_eq!(log.apply_bytes(&tear(2)), value(0));
    assert_eq!(log.lines("299"), "one");
    Ok(())
}

#[test]
fn an_object_that_cannot_be_converted_fails_alone() -> io::Result<()> {
    let mut log = Log::new();
    log.call("a", &write("odd"));
    log.call("b", &write("even"));
    let trial = log.machine.answer(Query::TryConversion(2, String::new()));
    assert!(matches!(trial, Answer::Failed(Failure::Invalid(why)) if why.contains("update")));
    let mut log = log.copy::<Book<true>>()?;
    let trial = log.machine.answer(Query::TryConversion(2, String::new()));
    assert!(matches!(trial, Answer::Failed(Failure::Invalid(why)) if why.contains("\"a\"")));
    log.machine.switch(log.at, 2);
    log.apply(&Entry::Convert);
    assert!(!log.work().has_objects_to_convert);
    assert_eq!(log.counts().unconverted, 1);
    assert!(matches!(
        log.call("a", &write("x")),
        Reply::Failed(Failure::Unconverted(_))
    ));
    assert_eq!(log.call("b", &write("x")), value(6));
    Ok(())
}

#[test]
fn an_edit_without_a_new_version_is_refused_and_never_skipped() {
    let mut log = Log::new();
    log.call("0", &write("one"));
    assert!(refusal::<Edited>(&log).contains("differs from the type that wrote"));
    assert_eq!(log.machine.check(&tear(1)), Err(RequestError::OTHER_TYPE));
    // An edited host may have acknowledged it.
    log.apply_bytes(&tear(1));
    assert!(
        log.machine
            .halted()
            .is_some_and(|why| why.contains("same version"))
    );
}

#[test]
fn a_message_that_only_the_next_version_knows_waits_for_the_switch() -> io::Result<()> {
    let mut log = Log::new();
    log.call("ada", &write("one"));
    let mut log = log.copy::<Book<true>>()?;
    let tear = Message {
        from: "bob",
        key: "ada",
        command: &encode(&BookCommand::Tear),
    };
    log.machine.enqueue(LOG, Id { index: 1, part: 0 }, tear)?;
    let entry = log.queue().remove(0);
    assert!(matches!(log.apply_bytes(&entry), Reply::Unreadable(1, _)));
    log.machine.switch(log.at, 2);
    log.apply_bytes(&entry);
    assert_eq!((&*log.lines("ada"), log.counts().set_aside), ("", 0));
    Ok(())
}
