//! The examples outside `console` blocks, run in shell scripts that add the steps of the prose.
//!
//! Three kinds of lines in a script stand for code of the page:
//!
//! - `@block TEXT` is the first code block that contains `TEXT`.
//! - `@line TEXT` is the first line of code that contains `TEXT`.
//! - `@start TEXT` is such a line, run in the background.

use std::{collections::HashMap, time::Duration};

use trandb_integration_tests::TEST_TIMEOUT;
use trandb_processes::{ChildProcess, free_address, read_log, redirect_output};

use super::{ADDRESS, bash, blocks, read_page};

const PRELUDE: &str = r#"
set -eux -o pipefail
shopt -s expand_aliases
alias trandb='trandb --timeout=1m --retries=20'
has() { grep -- "$1"; }
await() { until eval "$*"; do sleep 0.1; done; }
ready() { await curl -sf "${1:-$TRANDB_LISTEN}/readyz"; }
"#;

/// Runs a script, in which every command must succeed. `replacements` adapt the page to the test.
fn run(page: &str, replacements: &[(&str, &str)], script: &str) {
    let blocks = blocks(&read_page(format!("docs/{page}.md")));
    let lines: Vec<_> = script
        .lines()
        .map(|line| expand(line.trim(), &blocks))
        .collect();
    let script = replacements
        .iter()
        .fold(lines.join("\n"), |script, (from, to)| {
            assert!(script.contains(from), "{page} lacks {from}");
            script.replace(from, to)
        });
    let address = free_address().to_string();
    let script = format!("{PRELUDE}{}", with_free_addresses(&script, &address));
    let folder = tempfile::tempdir().expect("a folder");
    let (mut command, log) = (
        bash(&script, &address, folder.path()),
        folder.path().join("script.log"),
    );
    redirect_output(&mut command, &log).expect("a log");
    let mut shell = ChildProcess::spawn_group(&mut command, Duration::ZERO).expect("bash");
    let status = shell.wait_timeout(TEST_TIMEOUT).expect("our own child");
    let log = read_log(&log).expect("a log");
    assert!(
        status.is_some_and(|status| status.success()),
        "{log}\n{page}: {status:?}"
    );
}

/// Replaces a line that begins with `@` by the code that it stands for.
fn expand(line: &str, blocks: &[(String, String)]) -> String {
    let Some((kind, text)) = line.strip_prefix('@').and_then(|line| line.split_once(' ')) else {
        return line.to_owned();
    };
    let (_, block) = blocks
        .iter()
        .find(|(_, code)| code.contains(text))
        .expect(line);
    if kind == "block" {
        return block.lines().map(to_command).collect::<Vec<_>>().join("\n");
    }
    let found = block.lines().find(|line| line.contains(text)).expect(line);
    to_command(found) + if kind == "start" { " &" } else { "" }
}

/// Removes the prompt and the comment. A comment such as `# prints "ok"` becomes an assertion.
fn to_command(line: &str) -> String {
    let line = line.trim_start_matches("$ ");
    let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
    let Some(output) = comment.strip_prefix("prints ") else {
        return command.to_owned();
    };
    let output = output.split('"').nth(1).unwrap_or(output);
    format!("{command} | has '^{}$'", output.replace("TIME", ".*"))
}

/// Replaces each `HOST:PORT` by a free loopback address, and the default address by `default`.
fn with_free_addresses(script: &str, default: &str) -> String {
    let mut addresses = HashMap::from([(ADDRESS, default.to_owned())]);
    let is_separator = |c: char| !c.is_alphanumeric() && !".:-".contains(c);
    let mut result = String::new();
    for part in script.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let (host, port) = word.split_once(':').unwrap_or_default();
        if host.contains(|c: char| !c.is_ascii_digit()) && port.parse::<u16>().is_ok() {
            result.push_str(
                addresses
                    .entry(word)
                    .or_insert_with(|| free_address().to_string()),
            );
            result += &part[word.len()..];
        } else {
            assert!(
                !result.ends_with("://"),
                "the URL of {word} has no port to replace"
            );
            result += part;
        }
    }
    result
}

#[test]
fn server_starts_and_is_examined() {
    // The findings of the doctor depend on the machine.
    let doctor = "(trandb doctor || true) | has '1 node examined'";
    let script = "
        @start --memory-limit
        ready
        @block /readyz";
    run("operating/operation", &[("trandb doctor", doctor)], script);
}

#[test]
fn backup_and_export_bring_keys_back() {
    let script = "
        @start trandb-server --data-dir
        ready; trandb put user/1 Ada; trandb put old/1 Bob
        @line delete --prefix
        @line trandb backup
        trandb delete user/1
        @line trandb restore
        @line trandb export
        trandb delete user/1
        @line trandb import
        kill $!; wait
        @start --backup-every
        ready; trandb get user/1 | has Ada";
    run("operating/durability", &[], script);
}

#[test]
fn archive_restores_an_earlier_moment() {
    let replacements = [
        ("sleep 90", "saved; moment=$(latest)"),
        ("'1m ago'", "$moment"),
        ("db.example:8080", ADDRESS),
    ];
    let script = "
        latest() { trandb backup verify backups | awk 'END { print $NF }'; }
        saved() { now=$(date -u +%FT%T.%3NZ); await '[[ $(latest) > $now ]]'; }
        @start --backup-follow
        ready; saved
        @block oops
        saved
        @block --replace
        @start --data-dir restored
        ready 127.0.0.1:9090
        @line 9090 restore
        trandb --endpoint 127.0.0.1:9090 get user/1 | has Ada
        mkdir elsewhere; cd elsewhere
        @start backup --follow
        saved";
    run("operating/any-moment", &replacements, script);

    let replacements = [("n1:8080", ADDRESS), ("--at 2030-01-31T12:00:00Z ", "")];
    let script = "
        trandb-server &
        ready
        trandb put user/1 Ada
        mkdir backups; trandb backup backups/monday.backup
        trandb delete user/1
        @line --replace --dry-run
        @line n1:8080 restore
        trandb get user/1 | has Ada";
    run("operating/restore", &replacements, script);
}

#[test]
fn mirror_starts_over_and_is_promoted() {
    let script = "
        for address in main:8080 standby:8080; do trandb-server --in-memory --listen $address & ready $address; done
        mirrored() { for step in \"get $1\" 'mirror status'; do await trandb --endpoint standby:8080 $step; done; }
        trandb --endpoint main:8080 put first 1
        @start mirror --to
        mirrored first
        @line mirror status
        @line status --source
        kill $!; wait $! || [ $? = 143 ]
        trandb --endpoint main:8080 put second 2
        @line --dry-run
        @start --start-over
        mirrored second
        @line mirror promote";
    run("operating/mirror", &[], script);
}

#[test]
fn three_nodes_form_a_cluster() {
    let replacements = [
        ("127.0.0.1:800$n", "${clients[n-1]}"),
        ("127.0.0.1:900$n", "${peers[n-1]}"),
    ];
    let script = "
        clients=(127.0.0.1:8001 127.0.0.1:8002 127.0.0.1:8003)
        peers=(127.0.0.1:9001 127.0.0.1:9002 127.0.0.1:9003)
        @block for n in
        {
        @block /readyz
        } > output
        has Ada < output
        status() {
        @line cluster status
        }
        await 'status | has \"3 members, 2 groups, all of them well\"'";
    run("operating/cluster", &replacements, script);
}

#[test]
fn single_server_becomes_a_cluster_and_changes() {
    let replacements = [
        ("/var/lib/trandb", "data"),
        ("0.0.0.0:", "127.0.0.1:"),
        ("n1:", "127.0.0.1:"),
    ];
    let script = "
        trandb-server --data-dir data --shards 4 &
        ready; trandb put name Ada; kill $!; wait
        export TRANDB_ZONE=east TRANDB_REPLICAS=1
        @start --bootstrap-expect 1
        ready
        @line cluster leader-zone
        @line cluster reshard
        trandb get name | has Ada
        trandb-server --name n4 --zone west --data-dir n4 --listen n4:8080 --peer-listen n4:8081 --peers n1:8081 &
        ready n4:8080
        @line cluster remove
        wait $!";
    run("operating/cluster", &replacements, script);
}

#[test]
fn cluster_accepts_the_partitions() {
    let script = "
        trandb-server --shards 1 & ready; kill $!; wait
        trandb-server --name n1 --data-dir trandb-data --peer-listen n1:8081 --bootstrap-expect 1 &
        ready
        @line cluster reshard
        trandb cluster status --json > status || [ $? = 5 ]
        has 'tenant/[*]/' < status";
    run(
        "operating/partitions",
        &[("reshard", "reshard --detach")],
        script,
    );
}

#[test]
fn survivor_recovers() {
    let script = "
        export TRANDB_ENDPOINT=n1:8080
        peers=n1:8081,n2:8081,n3:8081
        start() { trandb-server --name $1 --listen $2 --peer-listen $3 --peers $peers --bootstrap-expect 3 & }
        start n1 n1:8080 n1:8081
        start n2 n2:8080 n2:8081; n2=$!
        start n3 n3:8080 n3:8081; n3=$!
        ready n1:8080; ready n2:8080; ready n3:8080
        kill -9 $n2 $n3
        await '[ $(trandb cluster status | grep -c \"NO LEADER\") = 2 ]'
        @line cluster recover n2 n3 --yes
        ready n1:8080; trandb put name Ada
        trandb get name | has Ada";
    run("operating/recovery", &[], script);
}

#[test]
fn secure_cluster_accepts_its_token() {
    let replacements = [
        // The first node can be ready before the third node is up.
        ("trandb cluster status", "await trandb cluster status"),
    ];
    let script = "
        @block umask
        @block start()
        @block /readyz
        mkdir elsewhere; cd elsewhere
        @line --host n1.example";
    run("operating/security", &replacements, script);
}

#[test]
fn test_double_starts_with_data_and_faults() {
    let script = "
        cat > keys <<END
        @block icon/1
        END
        export TRANDB_LOAD=keys
        @start trandb-server --testing
        ready; trandb get user/1 | has Ada; kill $!; wait
        @start --testing-faults
        ready";
    run("building/test-double", &[], script);
}

#[test]
fn reference_commands_print_what_they_say() {
    let start = "trandb-server & ready; trandb backup monday.backup";
    run(
        "reference/api",
        &[],
        &format!("{start}\n@block curl -X PUT"),
    );
    run("reference/formats", &[], &format!("{start}\n@line head -n"));
}

/// The pages invent their versions, so a transaction that checks a version conflicts.
#[test]
fn server_understands_the_transactions() {
    for (page, text, outcome) in [
        ("building/keys", "\"exists\"", "committed"),
        ("building/ranges", "day/3/bob", "conflict"),
        ("reference/api", "timeout_ms", "conflict"),
        ("reference/api", "receipts", "committed"),
    ] {
        let script = format!(
            "trandb-server & ready; trandb put k 1
            curl -s -H 'Content-Type: application/json' -d @- {ADDRESS}/transactions <<END | has '\"{outcome}\"'
            @block {text}
            END"
        );
        run(page, &[], &script);
    }
}

#[test]
fn checker_finds_the_anomalies() {
    let script = "
        cat > history.jsonl <<END
        @block \"cas\"
        END
        {
        @line trandb-check
        } > report || [ $? = 1 ]
        has ^illegal < report
        trandb-check --model range-register > report <<END || [ $? = 1 ]
        @block \"day/ann\"
        END
        diff - <(grep -A 4 ^phantom report) <<END
        @block phantom:
        END";
    run("reference/histories", &[], script);
}
