use super::*;
use clap::{Args as _, FromArgMatches as _};

fn command() -> clap::Command {
    PeerOptions::augment_args(clap::Command::new("serve"))
}

fn global() -> GlobalArgs {
    GlobalArgs {
        peer: Vec::new(),
        secret_file: None,
        token_file: None,
        tls_ca: None,
        tls_cert: None,
        tls_key: None,
        in_zone: None,
        json: false,
    }
}

fn resolve(line: &[&str], file: Option<&Path>) -> Result<EffectiveOptions, Exit> {
    let matches = command().try_get_matches_from(std::iter::once("serve").chain(line.iter().copied())).expect("valid arguments");
    let options = PeerOptions::from_arg_matches(&matches).expect("valid matches");
    EffectiveOptions::resolve(options, &global(), &matches, file)
}

fn write_config(text: &str) -> tempfile::TempPath {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&file, text).unwrap();
    file
}

fn source_of(effective: &EffectiveOptions, name: &str) -> Source {
    effective.sources.iter().find(|(option, _)| option == name).unwrap_or_else(|| panic!("{name} is an option")).1
}

#[test]
fn flags_override_the_file_which_overrides_defaults() {
    let file = write_config(
        "listen = '127.0.0.1:1'\nzone = 'rack'\nweight = 3\nsync = 'interval:250'\nsecret-file = '/s'\nno-hedge = true",
    );
    let effective = resolve(&["--listen", "127.0.0.1:2", "--insecure"], Some(&file)).unwrap();
    let options = &effective.options;
    assert_eq!(options.listen.as_deref(), Some("127.0.0.1:2"));
    assert_eq!((options.zone.as_deref(), options.weight, options.sync), (Some("rack"), Some(3), Some(SyncMode::Interval(250))));
    assert_eq!((options.insecure, options.no_hedge, options.found), (Some(true), Some(true), Some(false)));
    assert_eq!((options.secret_file.as_deref(), options.dir.as_deref()), (Some(Path::new("/s")), None));
    let sources = ["listen", "insecure", "zone", "secret-file", "found", "dir"].map(|name| source_of(&effective, name));
    assert_eq!(sources, [Source::Flag, Source::Flag, Source::File, Source::File, Source::Default, Source::Default]);
    let rows = effective.rows().unwrap();
    assert!(rows.contains(&("sync".to_string(), Some("interval:250".to_string()), Source::File)), "{rows:?}");
    assert!(rows.contains(&("dir".to_string(), None, Source::Default)), "{rows:?}");
}

#[test]
fn every_option_has_a_flag_and_an_environment_variable() {
    let command = command();
    for name in PeerOptions::default()
        .map()
        .unwrap()
        .keys()
        .filter(|name| !["secret-file", "tls-ca", "tls-cert", "tls-key"].contains(&name.as_str()))
    {
        let argument =
            command.get_arguments().find(|argument| argument.get_long() == Some(name)).unwrap_or_else(|| panic!("--{name}"));
        let variable = argument.get_env().and_then(|variable| variable.to_str()).unwrap_or_default();
        assert!(variable.starts_with("HENGE_"), "--{name} has the variable {variable:?}");
        assert_eq!(argument.get_id().as_str(), name.replace('-', "_"), "sources are looked up by argument ID");
    }
}

#[test]
fn file_errors_report_location_and_valid_values() {
    let invalid = [
        ("lisen = 'x'", &["lisen", "listen", "line 1"][..]),
        ("dir = '/x'\nweight = 0", &["line 2", "from 1 to"]),
        ("sync = 'often'", &["always, interval:MS"]),
        ("memory = '5MiB'", &["at least 128MiB"]),
        ("memory = 'much'", &["512MiB or 4GiB"]),
        ("found = 'yes'", &["found", "boolean"]),
        ("listen = [1", &["line 1"]),
        ("quarantine = true", &["quarantine"]),
    ];
    for (text, parts) in invalid {
        let file = write_config(text);
        let error = resolve(&[], Some(&file)).expect_err(text);
        let message = error.message.unwrap();
        assert_eq!(error.code, Exit::USAGE);
        assert!(parts.iter().all(|part| message.contains(part)), "{text}: {message}");
    }
    let missing = resolve(&[], Some(Path::new("/nowhere/henge.toml"))).expect_err("missing file");
    assert!(missing.message.unwrap().contains("/nowhere/henge.toml"));
}

#[test]
fn no_path_in_a_file_begins_with_a_tilde() {
    let command = GlobalArgs::augment_args(command());
    let is_path = |argument: &&clap::Arg| argument.get_value_parser().type_id() == clap::builder::ValueParser::path_buf().type_id();
    let names = command.get_arguments().filter(is_path).filter_map(clap::Arg::get_long);
    let names = Vec::from_iter(names.filter(|name| *name != "token-file"));
    assert!(names.contains(&"dir") && names.contains(&"tls-key"), "{names:?}");

    for name in names {
        let message = PeerOptions::from_file(&write_config(&format!("{name} = '~/x'"))).expect_err(name).message.unwrap();
        assert!(message.contains(&format!("{name}: ~/x begins with ~")), "{message}");
        assert!(PeerOptions::from_file(&write_config(&format!("{name} = './~/x'"))).is_ok(), "{name}");
    }
    assert!(PeerOptions::from_file(&write_config("s3-secret-key = '~secret'\nname = '~'")).is_ok());
}

#[test]
fn sync_modes_round_trip_and_invalid_ones_are_rejected() {
    for mode in [SyncMode::Always, SyncMode::Interval(250), SyncMode::Never] {
        assert_eq!(parse_sync(&format_sync(mode)), Ok(mode));
    }
    for invalid in ["", "sometimes", "interval", "interval:0", "interval:x", "interval:99999999999", "always:1"] {
        assert!(parse_sync(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn file_errors_do_not_show_secrets() {
    let s3 = ["s3-secret-key = top31415926", "s3-secret-key = 31415926", "s3_secret_key = '31415926'"];
    let token = ["client-token = top31415926", "client-token = 31415926", "HENGE_CLIENT_TOKEN='31415926'"];
    for line in s3.into_iter().chain(token) {
        let file = write_config(line);
        let message = PeerOptions::from_file(&file).expect_err("the line is invalid").message.unwrap();
        assert!(message.contains("line 1") && !message.contains("31415926"), "{message}");
    }
}
