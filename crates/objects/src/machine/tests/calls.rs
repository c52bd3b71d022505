use super::super::calls::REPLY_BYTES_MAX;
use super::super::objects::BACKLOG_BYTES_MAX;
use super::*;

const DAY: u64 = 24 * 3600 * 1000;

#[test]
fn a_bad_command_changes_nothing_and_sends_nothing() {
    let mut log = Log::new();
    log.call("ada", &write("one"));
    let before = log.digest();
    let panicked = Failure::Panicked("on purpose".to_owned());
    assert_eq!(log.call("ada", &Command::Panic), Reply::Failed(panicked));
    for key in ["ada", "new"] {
        let reply = log.call(key, &write(&"x".repeat(1000)));
        assert!(matches!(
            reply,
            Reply::Failed(Failure::TooLarge { limit: 1000, .. })
        ));
    }
    let reply = log.call("ada", &send("", write("to nobody")));
    assert!(matches!(reply, Reply::Failed(Failure::Invalid(_))));
    let reply = log.call("ada", &send("bob", write(&"x".repeat(600_000))));
    assert!(matches!(reply, Reply::Failed(Failure::TooLarge { .. })));
    assert_eq!(log.digest(), before);
    assert_eq!(log.call("ada", &write("two")), value(2));
}

#[test]
fn a_repeat_gets_the_first_reply_for_a_day() {
    let mut log = Log::new();
    assert_eq!(log.call_once("ada", Some("k"), &write("one")), value(1));
    log.call("ada", &write("two"));
    log.wait(DAY - 1);
    assert!(!log.work().has_expired_keys);
    log.apply(&Entry::Expire);
    assert_eq!(log.call_once("ada", Some("k"), &write("one")), value(1));
    let reused = log.call_once("ada", Some("k"), &write("other"));
    assert_eq!(reused, Reply::Failed(Failure::KeyReused));
    assert_eq!(log.call_once("bob", Some("k"), &write("own")), value(1));
    assert_eq!(log.lines("ada"), "one two");

    let due = log.machine.wakeup().expect("the keys expire");
    log.wait(due.0 - log.at.time.0);
    assert!(log.work().has_expired_keys);
    log.apply(&Entry::Expire);
    assert_eq!(log.call_once("ada", Some("k"), &write("one")), value(3));
    log.wait(2 * DAY);
    log.apply(&Entry::Expire);
    assert_eq!(log.machine.summary.reply_bytes, 0);
}

#[test]
fn a_full_table_refuses_only_new_idempotency_keys() {
    let mut log = Log::new();
    log.call_once("ada", Some("old"), &write("one"));
    log.machine.summary.reply_bytes = REPLY_BYTES_MAX;
    let refused = log.call_once("ada", Some("new"), &write("two"));
    assert!(matches!(refused, Reply::Failed(Failure::Full(_))));
    assert_eq!(log.call_once("ada", Some("old"), &write("one")), value(1));
    assert_eq!(log.call("ada", &write("two")), value(2));
}

#[test]
fn a_full_queue_refuses_only_the_calls_that_add_to_it() {
    let mut log = Log::new();
    log.call("ada", &send("bob", send("eve", write("hello"))));
    let queue = log.machine.summary.queues.get_mut(LOG).expect("a queue");
    queue.bytes += BACKLOG_BYTES_MAX;
    let refused = log.call_once("ada", Some("k"), &send("bob", write("more")));
    assert!(matches!(refused, Reply::Failed(Failure::Full(_))));
    assert_eq!(log.call("ada", &write("one")), value(1));
    for number in 0..2 {
        log.apply_bytes(&log.queue()[number]);
    }
    assert_eq!(log.lines("eve"), "hello");
    // The refusal was no first reply.
    let queue = log.machine.summary.queues.get_mut(LOG).expect("a queue");
    queue.bytes -= BACKLOG_BYTES_MAX;
    let repeat = log.call_once("ada", Some("k"), &send("bob", write("more")));
    assert_eq!(repeat, value(1));
}

#[test]
fn a_vacuum_erases_a_deleted_object_and_its_replies_but_no_idempotency_key() -> io::Result<()> {
    let mut log = Log::made::<Diary>(1 << 10, open)?;
    let has_secret = |log: &Log| {
        let file = std::fs::read(log.machine.store.folder().join("objects.redb"))?;
        io::Result::Ok(file.windows(6).any(|bytes| bytes == b"secret"))
    };
    log.call_once("ada", Some("k"), &write(&"secret".repeat(100)));
    log.call_once("bob", Some("k"), &write("kept"));
    log.call("ada", &Command::Delete);
    assert!(has_secret(&log)?);
    log.apply(&Entry::Vacuum);
    assert!(!has_secret(&log)?);
    let repeat = log.call_once("ada", Some("k"), &write(&"secret".repeat(100)));
    assert_eq!(repeat, Reply::Erased);
    assert_eq!(log.call_once("bob", Some("k"), &write("kept")), value(1));
    assert_eq!(log.counts().objects, 1);

    log.call_once("secret key", Some("secret order"), &write("one"));
    log.call("secret key", &Command::Delete);
    log.call_once("eve", Some("k"), &write("first life"));
    log.call("eve", &Command::Delete);
    log.call("eve", &write("second life"));
    log.apply(&Entry::Vacuum);
    let snapshot = log.chunks().concat();
    assert!(!snapshot.windows(6).any(|bytes| bytes == b"secret"));
    let repeat = log.call_once("eve", Some("k"), &write("first life"));
    assert_eq!(repeat, Reply::Erased);
    Ok(())
}

#[test]
fn only_what_waits_for_deleted_objects_is_left_over_by_an_erasure() {
    let mut log = Log::new();
    let leftovers = |log: &Log| match log.machine.answer(Query::Leftovers) {
        Answer::Leftovers(effects, set_aside) => (effects, set_aside),
        other => panic!("{other:?}"),
    };
    log.call("ada", &Command::Mail);
    log.call("bob", &Command::Mail);
    log.call("bob", &send("ada", Command::Panic));
    log.apply_bytes(&log.queue()[0]);
    assert_eq!((log.counts().effects, log.counts().set_aside), (2, 1));
    assert_eq!(leftovers(&log), (0, 0));
    log.call("ada", &Command::Delete);
    assert_eq!(leftovers(&log), (1, 1));
    log.call("ada", &write("second life"));
    assert_eq!(leftovers(&log), (1, 1));
}

#[test]
fn an_effect_that_fails_comes_later_and_holds_up_no_other() {
    let mut log = Log::new();
    let end = |log: &mut Log, is_done| {
        let (name, slot, effect) = log.work().effects.remove(0);
        let name = &name;
        log.apply(&Entry::EndEffect {
            name,
            slot,
            is_done,
        });
        (slot.id, effect.key)
    };
    log.call("ada", &Command::Mail);
    log.call("bob", &Command::Mail);
    let first = end(&mut log, false);
    assert_eq!(end(&mut log, true).1, "bob");
    for pause in [1000, 2000] {
        log.wait(pause - 1);
        assert!(log.work().effects.is_empty());
        log.wait(1);
        assert_eq!(end(&mut log, false), first);
    }
    assert_eq!(log.counts().failing_effects, 1);
    log.wait(4000);
    end(&mut log, true);
    assert_eq!((log.counts().effects, log.counts().failing_effects), (0, 0));
}

#[test]
fn a_slow_handler_does_not_delay_the_next_attempt_at_another_effect() {
    let mut log = Log::new();
    log.call("slow", &Command::Mail);
    assert_eq!(log.machine.wakeup(), None);
    log.call("failing", &Command::Mail);
    let (name, slot, _) = log.work().effects.remove(1);
    log.apply(&Entry::EndEffect {
        name: &name,
        slot,
        is_done: false,
    });
    assert_eq!(log.machine.wakeup(), Some(log.at.time.plus_millis(1000)));
    log.wait(1000);
    assert_eq!(log.work().effects.len(), 2);
}

#[test]
fn a_command_with_its_values_swapped_is_no_repeat() {
    let of = |version, from: &str, to: &str| {
        Fingerprint::of(
            version,
            &(from, to),
            &encode(&[from, to].map(str::to_owned)),
        )
    };
    let first = of(1, "ada", "bob");
    assert!(of(1, "ada", "bob").is_repeat_of(first) && of(2, "ada", "bob").is_repeat_of(first));
    assert!(!of(1, "bob", "ada").is_repeat_of(first) && !of(2, "ada", "eve").is_repeat_of(first));

    let of_list = |list: Vec<u8>| Fingerprint::of(1, &list, &encode(&list));
    assert!(!of_list(vec![1, 2]).is_repeat_of(of_list(vec![2, 1])));
}

#[test]
fn a_call_to_an_invalid_key_is_refused() {
    let reply = Log::new().call("", &write("one"));
    assert!(matches!(reply, Reply::Failed(Failure::Invalid(_))));
}

#[test]
fn a_failure_is_a_first_reply() {
    let mut log = Log::new();
    for bad in [Command::Panic, write(&"x".repeat(1000))] {
        log.call_once("ada", Some("k"), &bad);
        let reused = log.call_once("ada", Some("k"), &write("one"));
        assert_eq!(reused, Reply::Failed(Failure::KeyReused));
        log.wait(2 * DAY);
        log.apply(&Entry::Expire);
    }
}
