//! Scripts: what they may use, their limits, and how they share commands of the log.

use super::{Client, UNLIMITED, updated};

const INCR: &str = "EVAL \"return redis.call('incr', KEYS[1])\" 1";

#[tokio::test]
async fn scripts_for_redis_get_the_answers_of_redis() {
    let (_member, _server, mut client) = updated(3, UNLIMITED).await;
    let cases = include_str!("scripts.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    for (script, expected) in cases.filter_map(|line| line.split_once(" --> ")) {
        let said = client.call(&["EVAL", script, "0"]).await;
        let is_right =
            said == expected || (expected.starts_with('-') && said.starts_with(expected));
        assert!(is_right, "{script}: {said}");
    }
    let many = [
        vec![
            "EVAL",
            "return redis.call('exists', unpack(ARGV, 1, 7990)) + #ARGV",
            "0",
        ],
        vec!["x"; 9000],
    ];
    assert_eq!(client.call(&many.concat()).await, ":9000");
    let said = client.call(&["SCRIPT", "LOAD", "return ("]).await;
    assert!(said.starts_with("-ERR Error compiling script"), "{said}");
}

#[tokio::test]
async fn a_script_leaves_nothing_for_the_next_one() {
    let (_member, _server, mut client) = updated(3, UNLIMITED).await;
    let look = "return {pcall(function() return x end), #string, redis.call('get', 'none') == false, ('a'):upper()}";
    for script in [
        "rawset(_G, 'x', 1)",
        "table.insert(string, 1)",
        "redis.setresp(3)",
        "getmetatable('').__index.upper = nil",
        "rawset(getmetatable('').__index, 'upper', 1)",
        "setmetatable(_G, nil)",
    ] {
        // Both run in one batch, and so on one thread.
        let said = client
            .ask(&format!("EVAL \"{script}\" 0\nEVAL \"{look}\" 0"))
            .await;
        assert!(said.ends_with("*4 $-1 :0 :1 $1 A"), "{script}: {said}");
    }
}

#[tokio::test]
async fn a_script_that_takes_minutes_to_compile_ends_in_time() {
    let (_member, _server, mut client) = updated(3, UNLIMITED).await;
    let slow = format!(
        "local a {}",
        format!("if {} a then end ", "a or ".repeat(50_000)).repeat(30)
    );
    let said = client.call(&["SCRIPT", "LOAD", &slow]).await;
    assert!(said.starts_with("-BUSY"), "{said}");
}

#[tokio::test]
async fn every_slow_script_ends_and_frees_its_thread() {
    let (_member, server, mut client) = updated(3, UNLIMITED).await;
    let slow = [
        "local s = ('x'):rep(1e6) while true do pcall(s.upper, s) end",
        "return ('x'):rep(1e6):match('(.*),(.*)')",
        "local s, t = ('x'):rep(1e7), {} for i = 1, 1e5 do t[i] = s end table.sort(t)",
        "while true do string.rep('', 2e9) end",
    ];
    let mut clients = Vec::new();
    for script in slow {
        let mut client = Client::connect(&server).await;
        client
            .send(format!("EVAL \"redis.call('set', 'a', 1) {script}\" 0\n"))
            .await;
        clients.push(client);
    }
    for mut client in clients {
        let said = client.until("\r\n").await;
        assert!(said.starts_with("-BUSY"), "{said}");
    }
    // This one takes too much memory for the common lane, so it needs one of their threads.
    let large = "return #('x'):rep(5e6) + redis.call('exists', 'a')";
    assert_eq!(client.call(&["EVAL", large, "0"]).await, ":5000000");
}

#[tokio::test]
async fn copies_of_one_string_count_each_time_and_no_script_catches_that() {
    let (_member, _server, mut client) = updated(3, UNLIMITED).await;
    for (script, expected) in [
        ("return t", "-ERR the values take more"),
        (
            "pcall(redis.call, 'mset', unpack(t))",
            "-ERR not enough memory",
        ),
        ("pcall(cmsgpack.pack, t)", "-ERR not enough memory"),
        (
            "pcall(struct.pack, ('c0'):rep(300), unpack(t))",
            "-ERR not enough memory",
        ),
        ("pcall(table.concat, t)", "-ERR not enough memory"),
        (
            "return s:match(('x?'):rep(1e5))",
            "-ERR pattern too complex",
        ),
    ] {
        let script =
            format!("local s, t = ('x'):rep(1e6), {{}} for i = 1, 300 do t[i] = s end {script}");
        let said = client.call(&["EVAL", &script, "0"]).await;
        assert!(said.starts_with(expected), "{script}: {said:.200}");
    }
}

#[tokio::test]
async fn a_pipeline_of_scripts_reads_and_writes_shares_few_commands_and_keeps_its_order() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    let slow = "EVAL \"return redis.call('incrby', 'n', #('x'):rep(5e6) / 5e6)\" 0\n";
    let quick = format!("{INCR} n\nINCR n\nINCRBYFLOAT m 1\nEXISTS n\n").repeat(50);
    let said = client.ask(&format!("{quick}{slow}{quick}")).await;
    let counts = said
        .split(' ')
        .filter_map(|word| word.strip_prefix(':')?.parse::<u32>().ok());
    assert!(counts.filter(|count| *count > 1).eq(2..=201), "{said}");
    // A batch also ends by time, so a slow machine needs some more than three.
    let writes = member.state.lock().unwrap().writes;
    assert!(writes < 100, "{writes}");
}

#[tokio::test]
async fn scripts_of_many_clients_on_one_key_never_conflict() {
    let (member, server, _client) = updated(3, 1).await;
    let mut clients = Vec::new();
    for _ in 0..50 {
        clients.push(Client::connect(&server).await);
        clients
            .last_mut()
            .unwrap()
            .send(format!("{INCR} n\n"))
            .await;
    }
    member.saw("wr").await;
    member.allowed.add_permits(UNLIMITED);
    let mut counts = Vec::new();
    for client in &mut clients {
        counts.push(client.until("\r\n").await[1..].parse::<u32>().unwrap());
    }
    counts.sort_unstable();
    assert!(counts.into_iter().eq(1..=50));
    let writes = member.state.lock().unwrap().writes;
    assert!(writes < 30, "{writes}");
}

#[tokio::test]
async fn patterns_match_as_those_of_lua_do() {
    let script = r#"
        local seed, out = 7, {}
        local function any(list, count)
            local text = ""
            for _ = 1, count do
                seed = (seed * 16807) % 2147483647
                text = text .. list[seed % #list + 1]
            end
            return text
        end
        local function note(...)
            for index = 1, select('#', ...) do out[#out + 1] = tostring((select(index, ...))) end
        end
        local items = { "a", "b*", ".-", "%d+", "[ab]?", "[^%s,]*", "(a*)", "(.-)", "()", "%b()", "%f[%w]",
            "[%]a-b]", "%W", "%(", " ", "([a-]+)" }
        for round = 1, 100 do
            local text = any({ "a", "b", "1", " ", ",", "(", ")", "]", "-", "aa" }, round % 9)
            local pattern = any({ "", "", "^", "(.)%1" }, 1) .. any(items, round % 4) .. any({ "", "", "$" }, 1)
            note(pattern, text, text:find(pattern, round % 13 - 5))
            note(text:match(pattern))
            note(text:find(pattern, 1, true))
            note(text:gsub(pattern, "<%1%%%0>"))
            note(text:gsub(pattern, { a = "A", [1] = 5 }, 2))
            note(text:gsub(pattern, function(_, second) return second end))
            for first, second in text:gmatch(pattern) do note(first, second) end
        end
        return table.concat(out, "|")"#;
    let (_member, _server, mut client) = updated(3, UNLIMITED).await;
    let lua = mlua::Lua::new();
    for seed in 1..=10 {
        let script = script.replace("= 7,", &format!("= {seed},"));
        let expected: String = lua.load(&script).eval().unwrap();
        let said = client.call(&["EVAL", &script, "0"]).await;
        assert_eq!(said, format!("${} {expected}", expected.len()).trim_end());
    }
}
