//! The flags that say which cluster a command talks to.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

use crate::credentials::CredentialArgs;

/// The nodes to ask. A command that flattens this takes its flags anywhere on the line.
#[derive(Clone, Debug)]
pub struct Target {
    /// Client addresses or URLs: those of `--endpoints`, or the one that `--host` and `--port` name.
    pub endpoints: Vec<String>,
    /// Time limit for a request.
    pub timeout_ms: u64,
    /// The login and TLS flags.
    pub credentials: CredentialArgs,
}

#[derive(Args)]
struct TargetArgs {
    /// Client addresses of one or more nodes, HOST:PORT or redis[s]://… URLs, separated by commas; one that answers is enough
    #[arg(
        long,
        global = true,
        help_heading = "Connection",
        env = "QUORATE_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        default_value = "127.0.0.1:7001",
        value_name = "ADDRS"
    )]
    #[allow(rustdoc::broken_intra_doc_links, reason = "a text of the help")]
    endpoints: Vec<String>,
    /// Host of one node, instead of --endpoints [default: 127.0.0.1]
    #[arg(
        long = "host",
        global = true,
        help_heading = "Connection",
        value_name = "HOST"
    )]
    #[arg(value_parser = parse_host, value_hint = clap::ValueHint::Hostname)]
    node_host: Option<String>,
    /// Client port of one node, instead of --endpoints [default: 7001]
    #[arg(
        long = "port",
        short = 'p',
        global = true,
        help_heading = "Connection",
        value_name = "PORT"
    )]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    node_port: Option<u16>,
    /// Time limit for a request, in milliseconds; it fails sooner if the shard has lost its majority
    #[arg(
        long,
        global = true,
        help_heading = "Connection",
        default_value_t = 6000,
        value_name = "MS"
    )]
    timeout_ms: u64,
    #[command(flatten)]
    credentials: CredentialArgs,
}

/// Validates a host, and puts an IPv6 address in brackets.
fn parse_host(text: &str) -> Result<String, &'static str> {
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<std::net::Ipv6Addr>().is_ok() {
        Ok(format!("[{bare}]"))
    } else if text.is_empty() || text.contains([':', ',', '/']) {
        Err("it must be a name or an IP address; HOST:PORT and URLs go to --endpoints")
    } else {
        Ok(text.to_owned())
    }
}

impl FromArgMatches for Target {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let args = TargetArgs::from_arg_matches(matches)?;
        let endpoints = if args.node_host.is_none() && args.node_port.is_none() {
            args.endpoints
        } else if matches.value_source("endpoints") == Some(ValueSource::CommandLine) {
            // With `conflicts_with`, the variable would count as a conflict, too.
            let conflict = "--endpoints cannot be used with --host or --port";
            return Err(Error::raw(ErrorKind::ArgumentConflict, conflict));
        } else {
            let host = args.node_host.as_deref().unwrap_or("127.0.0.1");
            vec![format!("{host}:{}", args.node_port.unwrap_or(7001))]
        };
        Ok(Self {
            endpoints,
            timeout_ms: args.timeout_ms,
            credentials: args.credentials,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Target {
    fn augment_args(command: Command) -> Command {
        TargetArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        TargetArgs::augment_args_for_update(command)
    }
}
