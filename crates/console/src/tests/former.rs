//! The commands of a release that has two versions of a machine.

use std::collections::BTreeMap;

use quorate::archive::Archive;
use quorate::{ApplyContext, LogSpec, Queryable, TestCluster, TypedStateMachine};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Seats, Site};
use crate::Console;

/// Version 2 of the seats, which counts each guest twice.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hall {
    seats: BTreeMap<(u8, u8), String>,
}

impl TypedStateMachine for Hall {
    type Command = ((u8, u8), Option<String>);
    type Reply = usize;

    const VERSION: u16 = 2;

    fn apply(&mut self, _: ApplyContext, (seat, guest): Self::Command) -> usize {
        self.seats.insert(seat, guest.unwrap_or_default());
        self.query(())
    }
}

impl Queryable for Hall {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        2 * self.seats.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_console_reads_both_sides_of_a_switch() {
    let files = tempfile::tempdir().unwrap();
    let archive = Archive::directory(files.path().join("archive")).unwrap();
    let with_archive = |console: Console| {
        let archive = archive.clone();
        move |config| console.apply_to(config).archive(archive.clone())
    };
    let former = Console::new("1").machine("seats", Seats::default);
    let mut cluster = TestCluster::start(1, with_archive(former)).await.unwrap();
    let created = cluster.host(1).create::<Seats>("a", LogSpec::default());
    created.await.unwrap();

    let console = Console::new("2").machine("seats", Hall::default);
    let console = console.after::<Seats>();
    let console = console.converted_by(|Seats(seats)| Hall { seats });
    cluster.set_program(with_archive(console.clone()));
    let host = cluster.restart(1).await.unwrap().clone();
    let (served, dir) = (console.clone(), cluster.dir(1));
    tokio::spawn(async move { served.serve(&host, dir).await });
    let site = Site {
        cluster,
        console,
        files,
    };
    site.ok(&["wait"]).await;

    site.seat("a", 0..1).await;
    assert_eq!(site.json(&["query", "a"]).await, 1);
    assert!(site.ok(&["show", "a"]).await.contains("ada"));
    site.fails(&["execute", "a", "[[1,1],null]"], 1, "former version")
        .await;
    site.ok(&["switch", "--wait", "--yes"]).await;
    assert_eq!(site.json(&["execute", "a", "[[1,1],null]"]).await, 4);
    assert!(site.ok(&["show", "a"]).await.contains("seats"));

    let commands = site.json(&["commands", "a"]).await;
    assert_eq!(commands[0]["command"], json!([[1, 0], "ada"]));
    assert_eq!(commands[1]["command"], json!([[1, 1], null]));
    let index = commands[0]["index"].to_string();
    assert_eq!(site.json(&["query", "a", "--at", &index]).await, 2);
    site.ok(&["verify"]).await;
}
