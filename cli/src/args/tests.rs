use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use clap::CommandFactory as _;
use clap::error::ErrorKind;

use super::*;
use crate::workload::CoreWorkload;
use crate::workload::values::ValueSize;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::parse_strictly(std::iter::once("kvadmin").chain(line.split_whitespace()).map(OsString::from))
}

fn command(line: &str) -> Command {
    parse(line).unwrap_or_else(|error| panic!("{line}: {error}")).command
}

#[test]
fn the_definitions_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn global_options_work_before_and_after_the_command() {
    let cli = parse("bench --timeout 0.5 -o json --endpoints a:1,[::1]:2 --ops 5").expect("parses");
    assert_eq!(cli.global.timeout, Some(Duration::from_millis(500)));
    assert_eq!(cli.global.output, Format::Json);
    assert_eq!(cli.global.endpoints, ["a:1", "[::1]:2"]);
    assert!(parse("-o json cluster status").is_ok());
    let quoted = parse("--endpoints \"a:1,b:2\" cluster status").expect("parses");
    assert_eq!(quoted.global.endpoints, ["a:1", "b:2"]);
    assert_eq!(parse("scan --json").expect("parses").global.output, Format::Json);
}

#[test]
fn keys_have_escapes_and_values_have_none() {
    let Command::Put(put) = command(r"put a\x00\\b C:\dir") else { panic!("put") };
    assert_eq!(put.key.0, b"a\0\\b");
    assert_eq!(put.value.map(literal), Some(br"C:\dir".to_vec()));
    let not_utf8 = OsString::from_vec(b"\xff\xfe".to_vec());
    let cli = Cli::try_parse_from([OsString::from("kvadmin"), "get".into(), not_utf8]).expect("parses");
    assert!(matches!(cli.command, Command::Get(Get { key: Key(key), .. }) if key == b"\xff\xfe"));
    assert!(matches!(command("put k -"), Command::Put(Put { value: Some(value), .. }) if value == "-"));
}

#[test]
fn an_invalid_command_line_fails_with_a_hint() {
    // An empty hint allows any message.
    for (line, hint) in [
        (r"get a\n", "\\xNN"),
        ("put k", "--file"),
        ("put k v --file f", "cannot be used"),
        ("delete", "--prefix"),
        ("delete k --prefix p", "cannot be used"),
        ("--timeout 0 cluster status", "above 0"),
        ("--timeout -1 cluster status", ""),
        ("--timeout nan cluster status", "above 0"),
        ("--timeout 1e300 cluster status", "above 0"),
        ("--endpoints host cluster status", "HOST:PORT"),
        ("--endpoints :7400 cluster status", "HOST:PORT"),
        ("--endpoints h:0 cluster status", "HOST:PORT"),
        ("--endpoints a:1;b:2 cluster status", "commas between several"),
        ("--endpoints a:1, cluster status", "HOST:PORT"),
        ("--endpoints https://a:1 cluster status", "TLS"),
        ("--tls-ca a --tls-cert c get k", "belong together"),
        ("--tls-cert c --tls-key k get k", "need --tls-ca"),
        ("certs create d", "--node"),
        ("certs create d --node 1", "ID=HOST"),
        ("certs create d --node 0=a", "number of a node"),
        ("certs create d --node 1=a:7400", "without a port"),
        ("certs create d --node 1=a,", "without a port"),
        ("certs create d --node 1=kvnode-2", "name of another node"),
        ("certs create d --node 1=KVNODE-2", "name of another node"),
        ("get k -o file", "--out FILE"),
        ("-h 127.0.0.1:7400 get k", "--endpoints HOST:PORT"),
        ("--json -o table get k", "cannot be used"),
        ("put k -f=/etc/hostname", "two hyphens"),
        ("bench --workload x", "fill, overwrite, read, a, b"),
        ("bench --value-size uniform:1KiB", "uniform:1KiB-64KiB"),
        ("bench --value-size uniform:2KiB-1KiB", "larger than the second"),
        ("bench --rate 0", "1..="),
        ("bench --warm-up 0", "a time above 0"),
        ("bench --seconds 1 --ops 1", "cannot be used"),
        ("bench --clients 0", "1..=4096"),
        ("manifest rewrite", "<DIR>"),
        ("recover collect", "<DIR>"),
        ("vlog inspect x --data-dir d", "not a number"),
        ("sst inspect 1 --limit 5 --data-dir d", "--keys"),
        ("vlog inspect 1 --kind x --data-dir d", "entry, blank"),
        ("vlog inspect 1 --remap --dump-value 5 --data-dir d", "cannot be used"),
        ("vlog inspect 1 --out f --data-dir d", "--dump-value"),
        ("repair d", "--into"),
        ("cluster", ""),
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
        assert!(error.to_string().contains(hint), "{line}: {error}");
    }
    assert!(
        parse("put k v --content-type a\x07").expect_err("bell").to_string().contains("control characters")
    );
    assert_eq!(parse("--help").expect_err("help").kind(), ErrorKind::DisplayHelp);
    assert_eq!(parse("--help").expect_err("help").exit_code(), 0);
}

#[test]
fn options_of_a_benchmark_are_parsed() {
    let line = "bench --workload d --value-size uniform:1KiB-64KiB --rate 500 --warm-up 2s";
    let Command::Bench(bench) = command(line) else { panic!("bench") };
    assert_eq!(bench.workload, Workload::Core(CoreWorkload::D));
    assert_eq!(bench.value_size, ValueSize::Uniform { min: 1024, max: 65_536 });
    assert_eq!((bench.rate, bench.warm_up), (Some(500), Some(Duration::from_secs(2))));
    let Command::Bench(bench) = command("bench") else { panic!("bench") };
    assert_eq!((bench.workload, bench.value_size), (Workload::Fill, ValueSize::Fixed(4096)));
}

#[test]
fn a_certificate_has_the_names_and_addresses_of_its_node() {
    let line = "certs create d --node 1=db1.example.org,10.0.0.1 --node 2=[::1]";
    let Command::Certs(Certs::Create(CreateCerts { nodes, .. })) = command(line) else { panic!("certs") };
    let node = |id, hosts: &[&str]| CertifiedNode { id, hosts: hosts.iter().map(|h| (*h).into()).collect() };
    assert_eq!(nodes, [node(1, &["db1.example.org", "10.0.0.1"]), node(2, &["::1"])]);
}

/// Catches: a unit that is parsed as another one.
#[test]
fn times_and_sizes_have_units() {
    for (text, bytes) in
        [("0", 0), ("100", 100), ("64KiB", 65_536), ("1.5MiB", 1_572_864), ("64MB", 64_000_000)]
    {
        assert_eq!(keys::value_size(text), Ok(bytes), "{text}");
    }
    // The length of a value has 32 bits, so 4 GiB is too long.
    for text in ["", "5 parsecs", "-1", "4GiB", "1.2.3"] {
        assert!(keys::value_size(text).is_err(), "{text}");
    }
    for (text, ms) in [("30", 30_000), ("0.5", 500), ("5m", 300_000), ("1m30s", 90_000)] {
        assert_eq!(keys::duration(text), Ok(Duration::from_millis(ms)), "{text}");
    }
    for text in ["-1", "5M", "nan", "soon"] {
        assert!(keys::duration(text).is_err(), "{text}");
    }
}
