//! Every setting of the server and the command, in the forms that environment files and people give it.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use trandb_config::CommandLine;
use trandb_security::Secret;

/// Plain values. Each setting must accept at least one of them.
const VALUES: [&str; 18] = [
    "false",
    "true",
    "3",
    "5m",
    "64MiB",
    "127.0.0.1:8081",
    "a.example:1,b.example:2",
    "db.example",
    "http://db.example",
    "http://db.example/v1/traces",
    "never",
    "any",
    "auto",
    "warn",
    "key=value",
    "user/*/",
    "cut=1%",
    "folder/file",
];

/// The settings that others require.
const REQUIRED: [&str; 7] = [
    "--backup-dir=d",
    "--tls-cert=f",
    "--tls-key=f",
    "--peer-tls-cert=f",
    "--peer-tls-key=f",
    "--peer-tls-ca=f",
    "--otlp-endpoint=http://c",
];

/// Returns forms of `value`, each with a word of the refusal that would name its cause.
fn forms(value: &str, is_list: bool) -> [(String, &'static str); 9] {
    [
        (format!("\"{value}\""), "quotes"),
        (format!("'{value}'"), "quotes"),
        (format!("{value}\r"), "CRLF"),
        (format!("\"{value}\"\r"), "remove the quotes|CRLF"),
        (format!("{value} "), "space"),
        (format!(" {value}"), "space"),
        (
            value.replace(',', if is_list { ", " } else { "," }),
            "space",
        ),
        (format!("{value} # in CI"), "comment"),
        (format!("{value}\t#off"), "comment"),
    ]
}

struct Program {
    command: Command,
    /// The further arguments that make a whole command line.
    rest: &'static [&'static str],
    meaning: fn(&ArgMatches, &Arg) -> String,
}

impl Program {
    /// Returns the meaning of `value`, or its refusal. A flag has the parser of its variable, and a test cannot set
    /// variables in its own process.
    fn read(&self, setting: &Arg, value: &str) -> Result<String, String> {
        let flag = format!("--{}=", setting.get_long().expect("a flag"));
        let command = self.command.clone().mut_args(|it| match it.get_action() {
            ArgAction::SetTrue if it.get_id() == setting.get_id() => it.action(ArgAction::Set),
            _ => it,
        });
        let given = format!("{flag}{value}");
        let is_excluded =
            |it: &str| flag.starts_with("--peer-secret") && it.starts_with("--peer-tls");
        let rest = self.rest.iter();
        let rest = rest.filter(|it| !it.starts_with(&flag) && !is_excluded(it));
        let arguments = ["program", &given].into_iter().chain(rest.copied());
        let matches = trandb_settings::parse(command, arguments.map(OsString::from));
        let matches = matches.map_err(|error| error.to_string())?;
        Ok((self.meaning)(&matches, setting))
    }
}

fn programs() -> [Program; 2] {
    let server = Program {
        command: CommandLine::command(),
        rest: &REQUIRED,
        meaning: |matches, _| {
            let config = CommandLine::from_arg_matches(matches)
                .expect("parsed")
                .config;
            // The debug form hides these values.
            let headers = config.telemetry.otlp_headers.iter();
            let mut secrets: Vec<_> = headers.map(|(_, value)| value.as_bytes()).collect();
            for secret in [&config.access.admin_token, &config.access.peer_secret] {
                if let Some(Secret::Text(text)) = secret {
                    secrets.push(text.as_bytes());
                }
            }
            format!("{config:?} {secrets:?}")
        },
    };
    let command = Program {
        command: trandb_cli::command(),
        rest: &["status"],
        meaning: |matches, setting| {
            let id = setting.get_id().as_str();
            match matches.try_get_many::<String>(id) {
                Ok(texts) => format!("{:?}", texts.expect("given").collect::<Vec<_>>()),
                Err(_) => format!("{:?}", matches.get_one::<std::path::PathBuf>(id)),
            }
        },
    };
    [server, command]
}

#[test]
fn each_form_of_each_setting_means_its_plain_value_or_is_refused_with_its_cause() {
    let mut faults = Vec::new();
    for program in programs() {
        let settings = program.command.get_arguments();
        // The flag `--name` has its own test.
        for setting in settings.filter(|it| it.get_env().is_some() && it.get_id() != "name") {
            let read = |value: &str| program.read(setting, value);
            let accepted = VALUES.map(|value| Some((value, read(value).ok()?)));
            let accepted: Vec<_> = accepted.into_iter().flatten().collect();
            assert!(!accepted.is_empty(), "add a value for {setting:?}");
            // Letter case has a meaning only in paths, in names, and in the words of other programs.
            let has_case = read("Some/Text").is_ok() || read("Db.Example").is_ok();
            let flag = setting.get_long().expect("a flag");
            let has_case =
                has_case || ["otlp-endpoint", "otlp-headers", "backup-follow"].contains(&flag);
            for (value, meaning) in accepted {
                let upper = (!has_case).then(|| (value.to_uppercase(), flag));
                for (form, causes) in forms(value, setting.get_value_delimiter().is_some())
                    .into_iter()
                    .chain(upper)
                {
                    match read(&form) {
                        Ok(other) if other == meaning => {}
                        Err(refusal) if causes.split('|').any(|it| refusal.contains(it)) => {}
                        Ok(_) => faults.push(format!("--{flag} {form:?} is misread")),
                        Err(refusal) => faults.push(format!("--{flag} {form:?}: {refusal}")),
                    }
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn existing_folder_may_have_any_name() {
    let root = tempfile::tempdir().expect("a folder");
    let (data, [server, _]) = (root.path().join("disk #a/data"), programs());
    let mut settings = server.command.get_arguments();
    let setting = settings
        .find(|it| it.get_id() == "data_dir")
        .expect("a flag");
    let read = || server.read(setting, data.to_str().expect("UTF-8"));
    assert!(read().expect_err("a comment").contains("comment"));
    std::fs::create_dir(root.path().join("disk #a")).expect("created");
    read().expect("a path");
}

/// An earlier release has stored such names.
#[test]
fn flag_gives_any_name_and_a_variable_does_not() {
    let arguments = ["server", "--name=\"n1\"", "--zone=Rack #3"].map(OsString::from);
    let line = CommandLine::try_from_args(arguments).expect("accepted");
    assert_eq!(line.config.cluster.name.as_deref(), Some("\"n1\""));

    // A test cannot set a variable, so this parser adds the quotes to one that exists.
    let name = Arg::new("name").long("name").env("PATH");
    let command = Command::new("server")
        .arg(name.value_parser(|it: &str| Ok::<_, String>(format!("'{it}'"))));
    let refusal = trandb_settings::parse(command, ["server".into()]).expect_err("quotes");
    assert!(refusal.to_string().contains("quotes"), "{refusal}");
}
