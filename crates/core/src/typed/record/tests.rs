use std::collections::HashSet;

use serde::Deserialize;

use super::*;

/// Defines a release of a machine, and the function `check` that runs its test against a record.
macro_rules! release {
    (
        $module:ident, $encoding:ident,
        state { $($field:tt)* }
        commands { $($variant:ident)* } listed [$($listed:expr),*]
        |$this:ident, $amount:ident| $pay_in:expr
    ) => {
        mod $module {
            use super::*;

            #[derive(Clone, Default, Serialize, Deserialize)]
            struct Account { $($field)* }

            #[derive(Serialize, Deserialize)]
            enum Command { $($variant(u32)),* }

            impl TypedStateMachine for Account {
                type Command = Command;
                type Reply = u32;

                const ENCODING: Encoding = Encoding::$encoding;

                fn apply(&mut self, _: ApplyContext, command: Command) -> u32 {
                    let Command::PayIn($amount) = command else {
                        return 0;
                    };
                    let $this = self;
                    $pay_in
                }
            }

            pub(super) fn check(record: &str) -> Result<String, String> {
                use Command::*;
                check_record(record, &Account::default(), 1, &[$($listed),*])
            }
        }
    };
}

/// Does the same for a release that keeps each payment, and replies with its amount.
macro_rules! keeping {
    ($module:ident, $encoding:ident, $state:tt, $commands:tt, $listed:tt) => {
        release!($module, $encoding, state $state commands $commands listed $listed
            |this, amount| { this.paid.push(amount); amount });
    };
}

keeping!(first, Postcard, { paid: Vec<u32>, owed: Vec<u32> }, { PayOut PayIn }, [PayIn(7), PayIn(500)]);
keeping!(longer, Postcard, { paid: Vec<u32>, owed: Vec<u32> }, { PayOut PayIn Fee }, [PayIn(7), PayIn(500), Fee(1)]);
keeping!(sorted_fields, Postcard, { owed: Vec<u32>, paid: Vec<u32> }, { PayOut PayIn }, [PayIn(7), PayIn(500)]);
keeping!(sorted_variants, Postcard, { paid: Vec<u32>, owed: Vec<u32> }, { PayIn PayOut }, [PayIn(7), PayIn(500)]);
keeping!(other_list, Postcard, { paid: Vec<u32>, owed: Vec<u32> }, { PayOut PayIn }, [PayIn(8), PayIn(500)]);
keeping!(cbor, Cbor, { owed: Vec<u32>, paid: Vec<u32> }, { PayIn PayOut }, [PayIn(7), PayIn(500)]);
keeping!(new_field, Cbor, { paid: Vec<u32>, owed: Vec<u32>, #[serde(default)] fees: u32 }, { PayIn Fee }, [PayIn(7), PayIn(500)]);

release!(capped, Postcard, state { paid: Vec<u32>, owed: Vec<u32> }
    commands { PayOut PayIn } listed [PayIn(7), PayIn(500)]
    |this, amount| { this.paid.push(amount); amount.min(100) });
release!(reversed, Postcard, state { paid: Vec<u32>, owed: Vec<u32> }
    commands { PayOut PayIn } listed [PayIn(7), PayIn(500)]
    |this, amount| { this.paid.insert(0, amount); amount });
release!(renamed, Cbor, state { #[serde(default)] payments: Vec<u32>, owed: Vec<u32> }
    commands { PayOut PayIn } listed [PayIn(7), PayIn(500)]
    |this, amount| { this.payments.push(amount); amount });
release!(table, Postcard, state { seats: HashSet<u32> }
    commands { PayOut PayIn } listed [PayIn(2), PayIn(50)]
    |this, amount| { this.seats.extend(0..amount); amount });

fn record() -> String {
    first::check("").expect("nothing is recorded")
}

fn failure(check: fn(&str) -> Result<String, String>, record: &str) -> String {
    check(record).expect_err("the edit shows")
}

/// Programs keep such files in their sources.
#[test]
fn a_record_has_this_text() {
    let golden = r#"
command {"PayIn": 7}
reply   7
state   {"owed": [], "paid": [7]}
bytes   ffffffffff5152485a8c90050107 ffffffffff5152481b73e0d907 0100ffffffffff515254acfb60dd74c55b62010700
"#;
    assert!(record().starts_with(golden), "{}", record());
}

#[test]
fn an_unchanged_machine_passes_and_only_new_commands_are_appended() {
    assert_eq!(first::check(&record()), Ok(String::new()));
    assert_eq!(
        first::check(&record().replace('\n', "\r\n")),
        Ok(String::new())
    );
    let additions = longer::check(&record()).expect("the variant is the last");
    assert!(
        additions.starts_with("\ncommand {\"Fee\": 1}\n"),
        "{additions}"
    );
    let whole = record() + &additions;
    assert_eq!(longer::check(&whole), Ok(String::new()));
    assert!(failure(first::check, &whole).contains("has 3 commands, and the test lists only 2"));
}

#[test]
fn changed_types_fail_with_the_value() {
    let variants = failure(sorted_variants::check, &record());
    assert!(
        variants.contains(r#"read the recorded command {"PayIn": 7}"#),
        "{variants}"
    );
    assert!(variants.contains("Command` differs"), "{variants}");
    let fields = failure(sorted_fields::check, &record());
    assert!(
        fields.contains("cannot read the recorded state"),
        "{fields}"
    );
    let list = failure(other_list::check, &record());
    assert!(
        list.ends_with(r#"was {"PayIn": 7}, and is now {"PayIn": 8}"#),
        "{list}"
    );
}

#[test]
fn another_reply_or_another_effect_fails() {
    let reply = r#"command 2, {"PayIn": 500}: the reply was 500, and is now 100"#;
    assert_eq!(failure(capped::check, &record()), reply);
    let effect = failure(reversed::check, &record());
    assert!(
        effect.ends_with(r#"is now {"owed": [], "paid": [500, 7]}"#),
        "{effect}"
    );
}

#[test]
fn with_cbor_a_new_or_renamed_field_of_the_state_fails() {
    let record = cbor::check("").expect("nothing is recorded");
    assert_eq!(cbor::check(&record), Ok(String::new()));
    for check in [new_field::check, renamed::check] {
        let error = failure(check, &record);
        assert!(error.contains("cannot read the recorded state"), "{error}");
    }
}

#[test]
fn the_order_of_a_hash_table_is_no_difference() {
    for _ in 0..20 {
        let record = table::check("").expect("nothing is recorded");
        assert_eq!(table::check(&record), Ok(String::new()));
    }
}

#[test]
fn a_damaged_record_fails() {
    let record = record();
    let cut = |bytes| record[..record.len() - bytes].to_string();
    for damaged in [
        cut(2),
        cut(3),
        record.replace("reply", "<<<<<"),
        record.clone() + "x",
    ] {
        first::check(&damaged).expect_err("it is damaged");
    }
}

#[test]
fn each_version_is_checked_with_the_commands_that_it_knows() {
    /// Version in force. A command is the version that it needs.
    #[derive(Clone, Serialize, Deserialize)]
    struct Release(u16);

    impl TypedStateMachine for Release {
        type Command = u16;
        type Reply = u16;

        const VERSION: u16 = 2;
        const ENCODING: Encoding = Encoding::Cbor;

        fn apply(&mut self, _: ApplyContext, _: u16) -> u16 {
            self.0 * 10
        }

        fn version_in_force(&self) -> u16 {
            self.0
        }

        fn on_switch(&mut self, _: ApplyContext, version: u16) {
            self.0 = version;
        }

        fn version_of(command: &u16) -> u16 {
            *command
        }
    }
    let replies = |version| {
        let record = check_record("", &Release(1), version, &[2, 1]).expect("it is new");
        let steps = parse(&record, LABELS).expect("it is whole");
        Vec::from_iter(steps.into_iter().map(|[_, reply, _]| reply.text))
    };
    assert_eq!(replies(1), ["10"]);
    assert_eq!(replies(2), ["20", "20"]);
}
