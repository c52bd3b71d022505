//! Table with the results of all mutants.

use std::collections::BTreeMap;

use super::{Fate, Mutant};

const BEGINS: &str = "<!-- scoreboard: written by `cargo xtask mutants --write` -->\n";
const ENDS: &str = "<!-- end of the scoreboard -->";
const HEAD: &str = "| mutant | log | bug | reference | expected | killed by | after seeds | in CI | commit |\n\
                    |---|---|---|---|---|---|---|---|---|\n";

/// Returns `document` with a renewed table of `all` mutants. `None` if it has no marks for the table.
///
/// Mutants without an entry in `fates` keep their rows.
pub fn renewed(document: &str, all: &[Mutant], fates: &BTreeMap<String, Fate>) -> Option<String> {
    renewed_with_ci(document, all, fates, &BTreeMap::new())
}

/// Does the same as [`renewed`]. `ci` has the number of fixed seeds that CI runs for each line `Log`.
pub fn renewed_with_ci(
    document: &str,
    all: &[Mutant],
    fates: &BTreeMap<String, Fate>,
    ci: &BTreeMap<String, u64>,
) -> Option<String> {
    renewed_at_commit(document, all, fates, ci, "")
}

/// Does the same as [`renewed_with_ci`], and names the commit at which the mutants have run.
#[doc(hidden)]
pub fn renewed_at_commit(
    document: &str,
    all: &[Mutant],
    fates: &BTreeMap<String, Fate>,
    ci: &BTreeMap<String, u64>,
    commit: &str,
) -> Option<String> {
    let (before, rest) = document.split_once(BEGINS)?;
    let (old, after) = rest.split_once(ENDS)?;
    let rows = all.iter().map(|mutant| {
        let known = || old.lines().find(|row| name(row) == Some(&*mutant.name));
        match fates.get(&mutant.name) {
            Some(fate) => row(mutant, Some(fate), ci, commit),
            None => known().map_or_else(|| row(mutant, None, ci, ""), |row| format!("{row}\n")),
        }
    });
    let table: String = rows.collect();
    Some(format!("{before}{BEGINS}{HEAD}{table}{ENDS}{after}"))
}

/// Returns the mutant's name in a row.
fn name(row: &str) -> Option<&str> {
    row.strip_prefix("| ")?.split(" |").next()
}

fn row(mutant: &Mutant, fate: Option<&Fate>, ci: &BTreeMap<String, u64>, commit: &str) -> String {
    let in_ci = match (fate, mutant.log.split(' ').next(), ci.get(&mutant.log)) {
        (Some(Fate::Killed { .. }), Some("test"), _) => "by a test",
        (Some(Fate::Killed { .. }), Some("explore"), _) => "with `--release`",
        (Some(Fate::Killed { after, .. }), _, Some(seeds)) if after <= seeds => "yes",
        (Some(_), ..) => "no",
        (None, ..) => "",
    };
    let (by, after) = match fate {
        Some(Fate::Killed {
            after, invariant, ..
        }) => (invariant.clone(), after.to_string()),
        Some(Fate::Survived) => ("**survived**".to_owned(), String::new()),
        Some(Fate::FailsAnyway(seed)) => (format!("**seed {seed} fails anyway**"), String::new()),
        Some(Fate::DoesNotApply(why) | Fate::DoesNotBuild(why)) => {
            (format!("**{}**", why.replace('\n', " ")), String::new())
        }
        None => ("**not run**".to_owned(), String::new()),
    };
    let Mutant {
        name,
        bug,
        reference,
        caught_by,
        log,
        ..
    } = mutant;
    let log = log.split(" -p ").next().unwrap_or_default();
    format!(
        "| {name} | {log} | {bug} | {reference} | {caught_by} | {by} | {after} | {in_ci} | {commit} |\n"
    )
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn mutant(name: &str) -> Mutant {
        Mutant {
            name: name.to_owned(),
            bug: "B1".to_owned(),
            reference: "none".to_owned(),
            caught_by: "R5".to_owned(),
            log: "raft".to_owned(),
            patch: PathBuf::new(),
        }
    }

    #[test]
    fn new_rows_replace_old_ones_and_the_others_stay() {
        let all = ["judged", "known", "new"].map(mutant);
        let document = format!(
            "before\n{BEGINS}{HEAD}| gone | 1 |\n| judged | 2 |\n| known | 3 |\n{ENDS}\nafter\n"
        );
        let fates = BTreeMap::from([("judged".to_owned(), Fate::Survived)]);
        let renewed = renewed(&document, &all, &fates).expect("it has its marks");
        let expected = "| judged | raft | B1 | none | R5 | **survived** |  | no |  |\n\
                        | known | 3 |\n\
                        | new | raft | B1 | none | R5 | **not run** |  |  |  |\n";
        assert_eq!(
            renewed,
            format!("before\n{BEGINS}{HEAD}{expected}{ENDS}\nafter\n")
        );
        assert_eq!(super::renewed("no marks", &all, &fates), None);
    }

    #[test]
    fn ci_finds_a_mutant_if_it_runs_enough_seeds() {
        let ci = BTreeMap::from([("raft".to_owned(), 8)]);
        for (after, end) in [(8, "| 8 | yes | abc |\n"), (9, "| 9 | no | abc |\n")] {
            let (seed, invariant) = (after - 1, String::new());
            let fate = Fate::Killed {
                seed,
                after,
                invariant,
            };
            assert!(row(&mutant("one"), Some(&fate), &ci, "abc").ends_with(end));
        }
    }
}
